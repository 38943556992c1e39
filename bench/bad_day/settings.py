"""The limits, aims and cluster configuration in which scenes differ."""

from dataclasses import dataclass

from . import MIB
from .network import Link


@dataclass(frozen=True)
class Settings:
    """If a limit or an aim is None, the metric is only printed."""

    # Limits.
    elections: int | None = 0
    noisy_errors: int | None = 0
    # Aims for the p99 of the victim's writes: relative to the control, and absolute.
    p99_ratio: float = 3
    p99_ms: float | None = None
    # The cluster.
    max_memory: int = 768 * MIB
    needs_memory_engine: bool = False
    tls: bool = False
    link: Link | None = None
    flags: tuple[str, ...] = ()
