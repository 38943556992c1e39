"""Instructions of one node under callgrind, in all its threads."""

import itertools
import os
import re
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import kit

from . import Row, loads

DEADLINE_SECONDS = 150


class Counted(ExitStack):
    """A node with the collections of `loads.step` at their full size."""

    def __init__(self, binary: str, work: Path, engine: str) -> None:
        super().__init__()
        self.dumps, self.numbers, port = work / f"dumps-{engine}", itertools.count(1), kit.port()
        self.dumps.mkdir()
        valgrind = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--trace-children=yes", f"--callgrind-out-file={self.dumps}/counts"]
        serve = ["serve", "--id=n1", f"--listen=127.0.0.1:{port}", f"--data-dir={work / engine}", "--bootstrap=true", "--tick-ms=5",
                 f"--engine={engine}", "--log-level=error"]
        # jemalloc's thread takes its deadlines from the slow clock and waits by the real one, so it would spin.
        variables = dict(os.environ, LD_PRELOAD=str(work / "slow.so"), _RJEM_MALLOC_CONF="background_thread:false")
        self.process = self.enter_context(subprocess.Popen([str(work / "start"), *valgrind, binary, *serve], env=variables))
        self.callback(self.process.kill)
        kit.until("the node is ready", lambda: kit.http_("GET", port, "/readyz").status == 200, DEADLINE_SECONDS)
        self.link: Any = kit.Resp(port, DEADLINE_SECONDS)
        self.link.must("XGROUP", "CREATE", "events", "g", 0, "MKSTREAM")
        for _ in range(30):
            self.steps()

    def steps(self) -> None:
        commands = [command for _ in range(20) for command in loads.step(next(self.numbers))]
        errors = [reply for reply in self.link.pipe(commands, len(commands)) if isinstance(reply, kit.ReplyError)]
        assert not errors, errors

    def say(self, *words: str) -> None:
        subprocess.run(["vgdb", f"--pid={self.process.pid}", "--max-invoke-ms=0", *words], capture_output=True, check=True, timeout=DEADLINE_SECONDS)

    def millions(self, times: int, work: Callable[[], object]) -> float:
        self.say("instrumentation", "on")
        work()
        self.say("zero")
        for _ in range(times):
            work()
        self.say("dump")
        total = re.search(r"^(?:summary|totals): (\d+)", max(self.dumps.glob("counts.*")).read_text(errors="replace"), re.M)
        assert total, "callgrind has written no total"
        return int(total[1]) / times / 1e6


def count(binary: str, work: Path) -> list[Row]:
    sources, compile_ = Path(__file__).parent, ["cc", "-O1", "-Wall", "-Wextra", "-Werror"]
    subprocess.run([*compile_, "-shared", "-fPIC", str(sources / "slow.c"), "-o", str(work / "slow.so")], check=True)
    subprocess.run([*compile_, str(sources / "start.c"), "-o", str(work / "start")], check=True)
    with Counted(binary, work, "disk") as node:
        on_disk = node.millions(5, node.steps)
    with Counted(binary, work, "memory") as node:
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
