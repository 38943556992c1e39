"""Installs client packages from their registries into `target/packages`. Versions are pinned, so that only Quorate changes between runs."""

import functools
import subprocess
import sys
from pathlib import Path

from . import TESTS

INSTALLED = TESTS.parent / "target" / "packages"
NODE_PACKAGES = [
    "@socket.io/redis-streams-adapter@0.3.1",
    "bee-queue@2.0.0",
    "bullmq@6.9.14",
    "ioredis@6.2.0",
    "socket.io@4.8.4",
    "socket.io-client@4.8.4",
]


@functools.cache
def run_once(*command: str | Path) -> None:
    subprocess.run(command, check=True)


def install_node_packages() -> None:
    run_once("npm", "install", "--silent", "--ignore-scripts", "--prefix", (INSTALLED / "node").resolve(), *NODE_PACKAGES)


def install_python_packages(environment: str = "python", requirements: Path = TESTS / "kit" / "requirements.txt", *flags: str) -> Path:
    """Returns the interpreter of a virtual environment that has the packages. `flags` are passed to pip."""
    python = INSTALLED / environment / "bin" / "python"
    if not python.exists():
        run_once(sys.executable, "-m", "venv", INSTALLED / environment)
    run_once(python, "-m", "pip", "install", "-q", *flags, "-r", requirements)
    return python
