"""A row of the benchmark, and the limits of its ratio."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import NamedTuple, Self

from .servers import Servers

# The measured values for Quorate and for the server that it is compared with.
Pair = tuple[float, float]
Measurement = Callable[[Servers, Servers], Pair]


class Limit(NamedTuple):
    """The highest permitted ratio, and the reason if it is not the default."""

    ratio: float
    reason: str = ""


DEFAULT = Limit(1.5)
NO_REGRESSION = Limit(1.1, "the peer is an older binary")
AHEAD = Limit(0.5, "etcd gives the same guarantees, and the goal is half its cost")
ROUND_TRIP = Limit(2.5, "a linearizable read needs three messages instead of one, and few reads share them")
NEAREST = Limit(3, "the peer lacks the command, and does the nearest thing with plain types")
HTTP = Limit(2, "the peer serves the same keys over RESP, which is cheaper to parse")
EMBEDDED = Limit(2, "the figure includes the calling application, whereas the peer's client is not counted")
ON_DISK = Limit(3, "the peer keeps everything in memory")
UNCACHED = Limit(8, "the peer keeps everything in memory, and most of these keys are not cached")
HEARTBEATS = Limit(3, "failover within a second needs heartbeats, and the peer runs without Sentinel")
FIXED = Limit(4, "about 10 MiB per node is harmless, so this limit only prevents growth")
OWN_LOGS = Limit(3, "each shard has its own log, so this limit only prevents growth")
LOGGED = Limit(3, "every key passes through the replicated log, whereas the peer only reads the file")


@dataclass(frozen=True)
class Row:
    """`ours` and `peer` are names in `sides.SIDES`."""

    name: str
    measure: Measurement
    ours: str = "memory"
    peer: str = "Valkey"
    unit: str = "us"
    limit: Limit = DEFAULT
    needs_new_servers: bool = False
    is_core: bool = False
    # For a benchmark generated from a command table: the measured command, and the size of its value (`small` or `large`).
    covers: tuple[str, str] | None = None

    def against_older_binary(self) -> Self:
        return replace(self, peer="before", limit=NO_REGRESSION)
