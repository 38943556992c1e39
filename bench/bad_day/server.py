"""Runs one server process on a simulated disk."""

import asyncio
import itertools
import re
import signal
import subprocess
from pathlib import Path

from kit.node import Node

from .clients import fetch
from .disk import Disk

# All ports are free in the private network namespace. These ports are below the range for outgoing connections.
PORTS = itertools.count(18100)


class Server(Node):
    def __init__(self, program: str, name: str, *, is_control: bool, tools: Path, data: Path, log: Path) -> None:
        self.directory = data / name
        self.directory.mkdir(0o700)
        self.disk = Disk(tools, data / f"{name}.disk")
        super().__init__(program, name, self.directory, port_=next(PORTS), is_control=is_control, prefix=["setpriv", "--pdeathsig", "KILL"],
                         env=self.disk.variables, inherits_env=False)
        self.log = log
        # Quorate's proxy port, Valkey's TLS port, or etcd's peer port.
        self.second_port = next(PORTS)

    def running_process(self) -> subprocess.Popen[bytes]:
        if self.process.poll() is not None:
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
