"""Runs one node under callgrind, and counts the instructions of each of its threads."""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import kit

from .nodes import DEADLINE_SECONDS

TOOLS = ["cc", "valgrind", "vgdb"]


@dataclass
class Node:
    process: subprocess.Popen[bytes]
    port: int
    folder: Path

    def is_ready(self) -> bool:
        if self.process.poll() is not None:
            sys.exit(f"the node under valgrind exited with code {self.process.returncode}: see its output above")
        return kit.http_("GET", self.port, "/readyz").status == 200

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
def running(binary: str, work: Path, *flags: str, slowdown: int, data: Path | None = None, ready_seconds: int = DEADLINE_SECONDS) -> Iterator[Node]:
    """A node, new or restarted from `data`, whose clock is `slowdown` times slower than real time. Instrumentation is off for a fast warm-up."""
    folder, port = Path(tempfile.mkdtemp(dir=work)), kit.port()
    data = data or folder / "data"
    sources, compile_ = Path(__file__).parent, ["cc", "-O1", "-Wall", "-Wextra", "-Werror"]
    subprocess.run([*compile_, f"-DFACTOR={slowdown}", "-shared", "-fPIC", f"{sources}/slow.c", "-o", f"{folder}/slow.so"], check=True)
    subprocess.run([*compile_, f"{sources}/start.c", "-o", f"{folder}/start"], check=True)
    valgrind = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--trace-children=yes", "--separate-threads=yes",
                f"--callgrind-out-file={folder}/counts", f"--vgdb-prefix={folder}/pipe"]
    serve = ["serve", "--id=n1", f"--listen=127.0.0.1:{port}", f"--data-dir={data}", "--bootstrap=true", "--log-level=error", *flags]
    # jemalloc's thread takes its deadlines from the slow clock and waits by the real one, so it would spin.
    variables = dict(os.environ, LD_PRELOAD=f"{folder}/slow.so", _RJEM_MALLOC_CONF="background_thread:false")
    with subprocess.Popen([f"{folder}/start", *valgrind, binary, *serve], env=variables) as process:
        try:
            node = Node(process, port, folder)
            kit.until("the node is ready", node.is_ready, ready_seconds)
            yield node
        finally:
            process.kill()
