"""The programs that a run compares, and how much time it spends on each row."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Effort:
    rounds: int
    # The target CPU time of one round, for the more expensive of the two compared servers or for the client.
    round_seconds: float

    @property
    def measures(self) -> bool:
        """Whether the run needs figures. Otherwise it sends each workload once, and never waits for idle servers."""
        return self.rounds > 0

    def scaled(self, count: int) -> int:
        """Reduces a count that is large only to make a figure precise."""
        return count if self.measures else count // 100


FULL = Effort(5, 0.12)
QUICK = Effort(3, 0.04)
SMOKE = Effort(0, 0)


@dataclass(frozen=True)
class Options:
    binary: str
    before: str | None
    library: str
    flags: tuple[str, ...]
    effort: Effort
