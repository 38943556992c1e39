"""Runs a program in its own network and PID namespaces: the program reaches only loopback, and no process outlives it."""

import os
import subprocess
from collections.abc import Sequence
from typing import Any

ISOLATED = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", *(["--map-root-user"] if os.getuid() else [])]


def can_isolate() -> bool:
    return subprocess.run([*ISOLATED, "ip", "link", "set", "lo", "up"], capture_output=True).returncode == 0


def run_isolated(command: Sequence[str], **options: Any) -> subprocess.CompletedProcess[Any]:
    # The shell stays as the first process of the namespace, to reap the processes that are killed.
    return subprocess.run([*ISOLATED, "sh", "-c", 'ip link set lo up && "$@"; exit $?', "-", *command], **options)
