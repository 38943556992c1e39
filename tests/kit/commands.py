"""Finds programs, and runs commands to completion."""

import os
import select
import shutil
import subprocess
import time
from collections.abc import Callable
from typing import Any

from .errors import Failed, Missing
from .polling import PATIENCE


def program(name: str, source: str) -> str:
    variable = "QUORATE_TEST_" + name.upper().replace("-", "_")
    if found := shutil.which(os.environ.get(variable, name)):
        return found
    raise Missing(f"{name} is neither on the PATH nor in {variable}; it is in {source}")


def run(*command: str, limit: float = 120, **options: Any) -> tuple[int, bytes, bytes]:
    """Runs a command to completion, and returns its exit code, standard output and standard error."""
    done = subprocess.run(command, capture_output=True, timeout=limit,
                          stdin=options.pop("stdin", subprocess.DEVNULL), **options)
    return done.returncode, done.stdout, done.stderr


def output_of(*command: str) -> bytes:
    """Returns the standard output of a command that must succeed."""
    code, text, trouble = run(*command, limit=600)
    if code:
        raise Failed(f"{' '.join(command)}: {trouble.decode().strip()}")
    return text


def first_bytes(command: list[str], is_enough: Callable[[bytes], bool]) -> bytes:
    """Reads the output of a command that may never exit, until `is_enough` accepts the output."""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdout
        text, end = b"", time.time() + PATIENCE
        try:
            while not is_enough(text):
                is_readable = select.select([process.stdout], [], [], max(0, end - time.time()))[0]
                if not is_readable or not (piece := process.stdout.read(1 << 16)):
                    raise Failed(f"{' '.join(command)} has printed only {text!r}")
                text += piece
        finally:
            process.kill()
    return text
