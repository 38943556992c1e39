"""Instructions of one node under callgrind, in all its threads."""

import itertools
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kit.resp import Resp

from . import Row, callgrind, loads
from .nodes import DEADLINE_SECONDS, pipeline

SLOWDOWN = 400


class Counted:
    """A node with the collections of `loads.step` at their full size."""

    def __init__(self, node: callgrind.ProfiledNode) -> None:
        self.node, self.numbers = node, itertools.count(1)
        self.link: Any = Resp(node.port, DEADLINE_SECONDS)
        self.link.must("XGROUP", "CREATE", "events", "g", 0, "MKSTREAM")
        for _ in range(30):
            self.steps()

    def steps(self) -> None:
        commands = [command for _ in range(20) for command in loads.step(next(self.numbers))]
        pipeline(self.link, commands, len(commands))

    def millions(self, times: int, work: Callable[[], object]) -> float:
        self.node.control("instrumentation", "on")
        work()
        return sum(self.node.instructions(times, work)) / 1e6


def count(binary: str, work: Path) -> list[Row]:
    with callgrind.running(binary, work, "--tick-ms=5", "--engine=disk", slowdown=SLOWDOWN) as started:
        node = Counted(started)
        on_disk = node.millions(5, node.steps)
    with callgrind.running(binary, work, "--tick-ms=5", "--engine=memory", slowdown=SLOWDOWN) as started:
        node = Counted(started)
        add, take, end, long = (node.link.must("SCRIPT", "LOAD", text) for text in (loads.ADD, loads.TAKE, loads.END, loads.LONG))

        def run(sha: bytes, last: bytes | str = "") -> Any:
            return node.link.must("EVALSHA", sha, len(loads.KEYS), *loads.KEYS, loads.OPTIONS, int(time.time() * 1000), last)

        def job() -> None:
            run(add, '{"number":5}')
            run(end, run(take)[1])

        for _ in range(20):
            job()
        in_memory = node.millions(5, node.steps)
        return [("a job of 3 scripts: million instructions of the leader", node.millions(20, job), 1.15),
                ("a large script with a loop: million instructions", node.millions(1, lambda: run(long)), 5),
                ("collections: instructions, disk engine to memory engine", on_disk / in_memory, None)]
