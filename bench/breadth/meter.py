"""Reads the CPU time and the memory of server processes."""

import contextlib
import re
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from kit.node import Node

from .options import Effort

SETTLE_CHECKS_MAX = 500


class Meter:
    def __init__(self, nodes: Sequence[Node], effort: Effort) -> None:
        self.nodes = nodes
        self.effort = effort
        # The CPU seconds per second of the idle servers.
        self.idle_rate = 0.0

    def pids(self) -> list[int]:
        return [node.process.pid for node in self.nodes]

    def cpu(self) -> float:
        """Reads each process's CPU clock. Unlike a sum of /proc/PID/task/*/schedstat, that clock includes threads that have exited."""
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids())

    def resident_bytes(self) -> int:
        """Returns the anonymous resident memory, which excludes the program's code."""
        statuses = "".join(Path(f"/proc/{pid}/status").read_text() for pid in self.pids())
        return sum(map(int, re.findall(r"RssAnon:\s*(\d+)", statuses))) * 1024

    def is_runnable(self) -> bool:
        threads = (path for pid in self.pids() for path in Path(f"/proc/{pid}/task").glob("*/stat"))
        try:
            return any(path.read_text().rpartition(") ")[2][0] in "RD" for path in threads)
        except OSError:
            return True  # A thread has just exited.

    def pause(self, seconds: float) -> None:
        if self.effort.measures:
            time.sleep(seconds)

    def settle(self, quiet_seconds: float = 0.025) -> tuple[float, float]:
        """Waits until deferred work has ended, and returns the CPU time and the clock at that moment."""
        for _ in range(SETTLE_CHECKS_MAX):
            cpu, now = self.cpu(), time.monotonic()
            self.pause(quiet_seconds)
            if not self.effort.measures or (self.cpu() - cpu < 0.1 * quiet_seconds and not self.is_runnable()):
                break
        return cpu, now

    def measure_idle_rate(self, seconds: float) -> float:
        self.settle(0.2)
        cpu, start = self.cpu(), time.monotonic()
        self.pause(seconds)
        return (self.cpu() - cpu) / (time.monotonic() - start)

    @contextlib.contextmanager
    def working(self, results: list[float]) -> Iterator[None]:
        """Appends the CPU time of the enclosed work. Idle activity is subtracted, because a busy host stretches the elapsed time."""
        cpu_before, start = self.cpu(), time.monotonic()
        yield
        cpu, end = self.settle()
        used = cpu - cpu_before
        results.append(used - min(self.idle_rate * (end - start), used / 2))
