"""Child processes that write to a log file, and that end with the suite."""

import atexit
import datetime
import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from .errors import Dead

LIVING: list[subprocess.Popen[bytes]] = []
# The environment of etcd's programs, apart from PATH.
ETCD_VARIABLES = {"ETCDCTL_API": "3"}


class Process:
    """A restartable child. `env` is added to the suite's environment, or only to PATH if `inherits_env` is false.

    `prefix` is a command that runs the child, such as `nsenter`. `options` are passed to `subprocess.Popen`."""

    # Set by `start`.
    process: subprocess.Popen[bytes]

    def __init__(self, name: str, log: Path, words: Sequence[str | Path] = (), *, prefix: Sequence[str] = (),
                 env: Mapping[str, str] | None = None, inherits_env: bool = True, **options: Any) -> None:
        self.name = name
        self.log = log
        self.words = words
        self.prefix = prefix
        self.env = env or {}
        self.inherits_env = inherits_env
        self.options = {"stdin": subprocess.DEVNULL, **options}

    def command(self) -> Sequence[str | Path]:
        return self.words

    def start(self, *more: str) -> Self:
        """The arguments in `more` apply only to this start."""
        inherited = os.environ if self.inherits_env else {"PATH": os.environ["PATH"]}
        with self.log.open("ab") as log:
            command = [*self.prefix, *self.command(), *more]
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env={**inherited, **self.env}, **self.options)
        LIVING.append(self.process)
        return self

    def said(self) -> str:
        return self.log.read_text(errors="replace")

    def tail(self) -> str:
        return " | ".join(self.said().splitlines()[-3:])

    def check(self) -> None:
        """Raises `Dead` if the process has exited."""
        if self.process.poll() is not None:
            raise Dead(f"{self.name} has ended with {self.process.returncode}: {self.tail()}")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def spawn(work: Path, name: str, command: Sequence[str | Path]) -> Process:
    """Starts a third-party program without the developer's environment. The program's output goes to NAME.log."""
    return Process(name, work / f"{name}.log", command, env=ETCD_VARIABLES, inherits_env=False).start()


@atexit.register
def end_children() -> None:
    for process in LIVING:
        if process.poll() is None:
            process.kill()
            process.wait()


def clock(seconds: float | None = None) -> str:
    """The time of day as in the logs of the nodes."""
    moment = datetime.datetime.now(datetime.UTC) if seconds is None else datetime.datetime.fromtimestamp(seconds, datetime.UTC)
    return moment.strftime("%H:%M:%S.%f")[:-3]
