"""The limits, aims and cluster configuration in which scenes differ."""

from dataclasses import dataclass

from . import MIB
from .network import Link


@dataclass(frozen=True)
class Settings:
    """If a limit or an aim is None, the metric is only printed."""

    # The maximum numbers of elections, and of errors for the clients that generate the disruptive load.
    elections: int | None = 0
    noisy_errors: int | None = 0
    # Targets for the p99 write latency of the well-behaved client: as a multiple of the control run's p99, and in milliseconds.
    p99_ratio: float = 3
    p99_ms: float | None = None
    # The configuration of the cluster.
    max_memory: int = 768 * MIB
    needs_memory_engine: bool = False
    tls: bool = False
    link: Link | None = None
    flags: tuple[str, ...] = ()
