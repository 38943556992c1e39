"""Runs one server process on a simulated disk."""

import asyncio
import itertools
import os
import re
import signal
import subprocess
from pathlib import Path

from .clients import fetch
from .disk import Disk

# All ports are free in the private network namespace. These ports are below the range for outgoing connections.
PORTS = itertools.count(18100)


class Server:
    def __init__(self, name: str, *, tools: Path, data: Path, log: Path) -> None:
        self.name = name
        self.log = log
        self.directory = data / name
        self.directory.mkdir(0o700)
        self.disk = Disk(tools, data / f"{name}.disk")
        self.port = next(PORTS)
        # Quorate's proxy port, Valkey's TLS port, or etcd's peer port.
        self.second_port = next(PORTS)
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, command: list[object]) -> None:
        words = ["setpriv", "--pdeathsig", "KILL", *map(str, command)]
        variables = self.disk.variables | {"PATH": os.environ["PATH"]}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(words, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def running_process(self) -> subprocess.Popen[bytes]:
        if self.process is None or self.process.poll() is not None:
            raise ProcessLookupError(f"{self.name} is not running: see {self.log}")
        return self.process

    async def pause(self, seconds: float) -> None:
        process = self.running_process()
        process.send_signal(signal.SIGSTOP)
        try:
            await asyncio.sleep(seconds)
        finally:
            process.send_signal(signal.SIGCONT)

    def peak_memory(self) -> int:
        status = Path(f"/proc/{self.running_process().pid}/status").read_text()
        return 1024 * int(status.split("VmHWM:")[1].split()[0])

    async def metric(self, name: str) -> float:
        """The sum of a metric over all its labels."""
        return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)$", await fetch(self.port, "/metrics"), re.M)))
