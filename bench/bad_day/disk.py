"""Controls the simulated disk of one server, which slow_disk.c implements."""

import mmap
import struct
import subprocess
from pathlib import Path
from time import monotonic

LIBRARY = "slow_disk.so"
# The field offsets and the size of `struct disk` in slow_disk.c, in bytes.
STALLED_UNTIL_OFFSET = 24
WRITTEN_OFFSET = 32
SIZE = 48


def compile_library(tools: Path) -> None:
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", tools / LIBRARY, Path(__file__).with_name("slow_disk.c")], check=True)


class Disk:
    """A new disk has no latency and unlimited bandwidth."""

    def __init__(self, tools: Path, control: Path) -> None:
        self.variables = {"LD_PRELOAD": str(tools / LIBRARY), "SLOW_DISK": str(control)}
        control.write_bytes(bytes(SIZE))
        with control.open("r+b") as file:
            self.shared = mmap.mmap(file.fileno(), 0)

    def slow_down(self, bytes_per_second: int, *, least_ms: int = 5, most_ms: int = 20) -> None:
        self.shared[:STALLED_UNTIL_OFFSET] = struct.pack("3q", least_ms * 10**6, most_ms * 10**6, bytes_per_second)

    def stall(self, seconds: float) -> None:
        self.shared[STALLED_UNTIL_OFFSET:WRITTEN_OFFSET] = struct.pack("q", int((monotonic() + seconds) * 1e9))

    def written_bytes(self) -> int:
        return int(struct.unpack_from("q", self.shared, WRITTEN_OFFSET)[0])
