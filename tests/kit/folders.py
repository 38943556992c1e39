"""Temporary directories for data and logs, which are deleted only after a success.

RELEASED_TMP selects their parent directory, and RELEASED_KEEP=1 keeps them after a success too."""

import os
import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn, Self

from .errors import SKIPPED
from .process import end_children

LOG_LINES = 25


class Folder:
    """The directory of one case. The `with` block keeps the directory if it raises an exception or sets `keep`."""

    def __init__(self, prefix: str, parent: str | None = None) -> None:
        self.path = Path(tempfile.mkdtemp(prefix=prefix, dir=parent or os.environ.get("RELEASED_TMP"))).absolute()
        self.keep = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        self.keep |= error is not None
        dispose([self])


HOMES: list[Folder] = []


def dispose(folders: list[Folder]) -> None:
    kept = []
    for folder in folders:
        if folder.keep or os.environ.get("RELEASED_KEEP"):
            kept.append(folder.path)
        else:
            shutil.rmtree(folder.path, ignore_errors=True)
    if kept:
        # Buffered results must precede this line if both streams go to one file.
        sys.stdout.flush()
        print("data and logs are kept in", *kept, file=sys.stderr)


def print_logs(folder: Path) -> None:
    """Prints the end of every log in `folder`."""
    for log in sorted(folder.glob("*.log")):
        print(f"--- {log.name}", *(line[:400] for line in log.read_text(errors="replace").splitlines()[-LOG_LINES:]), sep="\n")


def home() -> str:
    """Returns a new directory that lasts as long as the suite. `run_suite` deletes the directory."""
    folder = Folder("released-")
    HOMES.append(folder)
    return str(folder.path)


def run_suite(main: Callable[[], int | None]) -> NoReturn:
    """Exits with the code of `main`, and deletes the directories of `home` unless the suite has failed."""
    code: object = 1
    try:
        code = main()
    except SystemExit as request:
        code = request.code
        raise
    finally:
        end_children()
        for folder in HOMES:
            folder.keep = code not in (None, 0, SKIPPED)
        dispose(HOMES)
    sys.exit(code)
