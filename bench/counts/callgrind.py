"""Runs one node under callgrind, and counts the instructions of each of its threads."""

import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from kit.node import Node

from .nodes import DEADLINE_SECONDS

TOOLS = ["cc", "valgrind", "vgdb"]


class ProfiledNode(Node):
    # The directory of vgdb's pipes and of callgrind's dumps.
    folder: Path

    def control(self, *words: str) -> None:
        command = ["vgdb", f"--vgdb-prefix={self.folder}/pipe", f"--pid={self.process.pid}", "--max-invoke-ms=0", *words]
        subprocess.run(command, capture_output=True, check=True, timeout=DEADLINE_SECONDS)

    def instructions(self, times: int, work: Callable[[], object]) -> list[float]:
        """Each thread's instructions per call of `work`. Instrumentation must be on."""
        self.control("zero")
        for _ in range(times):
            work()
        self.control("dump")
        totals = []
        for dump in self.folder.glob("counts.*"):
            totals += re.findall(r"^totals: (\d+)", dump.read_text(errors="replace"), re.M)
            dump.unlink()
        assert totals, "callgrind has written no total"
        return [int(total) / times for total in totals]


@contextmanager
def running(binary: str, work: Path, *flags: str, slowdown: int, data: Path | None = None,
            ready_seconds: int = DEADLINE_SECONDS) -> Iterator[ProfiledNode]:
    """A node, new or restarted from `data`, whose clock is `slowdown` times slower than real time. Instrumentation is off for a fast warm-up."""
    folder = Path(tempfile.mkdtemp(dir=work))
    data = data or folder / "data"
    sources, compile_ = Path(__file__).parent, ["cc", "-O1", "-Wall", "-Wextra", "-Werror"]
    subprocess.run([*compile_, f"-DFACTOR={slowdown}", "-shared", "-fPIC", f"{sources}/slow.c", "-o", f"{folder}/slow.so"], check=True)
    subprocess.run([*compile_, f"{sources}/start.c", "-o", f"{folder}/start"], check=True)
    # slow.c divides a node's waits into short slices. With --vgdb-poll=1, an idle node executes a vgdb command when the current
    # slice ends.
    valgrind = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--trace-children=yes", "--separate-threads=yes",
                f"--callgrind-out-file={folder}/counts", f"--vgdb-prefix={folder}/pipe", "--vgdb-poll=1"]
    # Disable jemalloc's background thread: it computes deadlines from the clock that slow.c slows down but waits on the real
    # clock, so it would spin.
    variables = {"LD_PRELOAD": f"{folder}/slow.so", "_RJEM_MALLOC_CONF": "background_thread:false"}
    node = ProfiledNode(binary, "n1", data, "--bootstrap=true", "--log-level=error", *flags, prefix=[f"{folder}/start", *valgrind], env=variables)
    node.folder = folder
    node.start()
    try:
        yield node.ready(ready_seconds)
    finally:
        node.kill()
