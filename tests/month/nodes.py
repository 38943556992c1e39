"""Three nodes with passwords, and a shared clock that can jump ahead."""

import ctypes
import mmap
import signal
import subprocess
import time
from pathlib import Path

from kit.http import b64, send
from kit.node import Node, bootstrap_flags
from kit.polling import DEADLINE_SECONDS, eventually
from kit.ports import QUORATE_PORTS

PASSWORD = "for-a-month"
MIB, HOUR, DAY = 1 << 20, 3600, 24 * 3600
BACKUPS_KEPT = 3
# The first node is never restarted, so its uptime covers the whole run.
ENGINES = ["memory", "memory", "disk"]


class Clock:
    """The simulated time of the nodes. Clients use the host's real time."""

    def __init__(self, work: Path) -> None:
        file, library = work / "clock", work / "clock.so"
        subprocess.run(["cc", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("clock.c"), "-ldl"], check=True)
        file.write_bytes(bytes(8))
        with open(file, "r+b") as opened:
            self.ahead = ctypes.c_int64.from_buffer(mmap.mmap(opened.fileno(), 8))
        self.variables = {"LD_PRELOAD": str(library), "MONTH_CLOCK": str(file)}

    def jump(self, seconds: int) -> None:
        self.ahead.value += seconds

    def now(self) -> float:
        return time.time() + self.ahead.value


class Member(Node):
    def __init__(self, nodes: "Nodes", at: int) -> None:
        work, name = nodes.work, f"n{at + 1}"
        self.engine, self.data = ENGINES[at], work / name
        # All intervals and timeouts keep their defaults. The size limits are small, so that each is reached early in the month.
        flags = [
            *bootstrap_flags([f"127.0.0.1:{port}" for port in QUORATE_PORTS]),
            f"--password-file={work}/password", f"--cluster-secret-file={work}/secret",
            f"--engine={self.engine}", *(["--cache-size=16mb"] if self.engine == "disk" else []), f"--max-memory={nodes.max_memory // MIB}mb",
            *([f"--shards={nodes.shards}"] if nodes.shards else []),
            "--max-memory-policy=volatile-lru", "--snapshot-log-size=64mb", f"--backup-to={nodes.backups}", f"--backup-keep={BACKUPS_KEPT}",
            # A phase with large values evicts most keys, which backup retention would treat as data loss.
            "--backup-keep-before-loss=0s"]
        super().__init__(nodes.binary, name, self.data, *flags, port_=QUORATE_PORTS[at], env=nodes.clock.variables, inherits_env=False)

    def metrics(self) -> dict[str, float]:
        text = send(self.port, "GET", "/metrics", headers={"Authorization": "Basic " + b64(f"default:{PASSWORD}")}).read().decode()
        pairs = (line.rsplit(" ", 1) for line in text.splitlines() if line.startswith("quorate_"))
        return {name.removeprefix("quorate_"): float(value) for name, value in pairs}

    def is_ready(self) -> bool:
        self.check()
        return send(self.port, "GET", "/readyz").status == 200

    def process_status(self, field: str) -> int:
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split(f"\n{field}:")[1].split()[0])

    def resident(self) -> int:
        """Returns the resident memory in bytes, excluding the pages of the executable, which is very large in a debug build."""
        return self.process_status("RssAnon") * 1024

    def open_files(self) -> int:
        return len(list(Path(f"/proc/{self.process.pid}/fd").iterdir()))

    def restart(self, how: signal.Signals) -> None:
        self.process.send_signal(how)
        code = self.process.wait(DEADLINE_SECONDS)
        assert code == (0 if how == signal.SIGTERM else -how), f"{self.name} has ended with {code}"
        self.start()


class Nodes:
    def __init__(self, work: Path, binary: str, max_memory: int, shards: int) -> None:
        self.work, self.binary, self.max_memory, self.shards = work, binary, max_memory, shards
        self.clock, self.backups = Clock(work), work / "backups"
        self.backups.mkdir()
        for name, text in [("password", PASSWORD), ("secret", "what all members know")]:
            (work / name).touch(0o600)
            (work / name).write_text(text)
        self.all = [Member(self, at).start() for at in range(len(ENGINES))]
        self.oldest, self.restarted = self.all[0], self.all[1:]
        self.wait()

    def wait(self) -> None:
        eventually("all nodes are ready", lambda: all(node.is_ready() for node in self.all))

    def tool(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.binary, *words], text=True, capture_output=True, timeout=DEADLINE_SECONDS)

    def transfer(self, to: Member) -> None:
        words = ["member", "transfer", to.name, f"--addr=127.0.0.1:{to.port}", f"--password-file={self.work}/password"]
        eventually(f"{to.name} leads", lambda: self.tool(*words).returncode == 0)
