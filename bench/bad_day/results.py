"""Collects the metrics and the errors of one scene on one system."""

from collections import Counter
from dataclasses import dataclass, field

WRITE_P99 = "victim: p99 of writes, ms"


@dataclass(frozen=True)
class Figure:
    value: float
    most: float | None = None
    least: float | None = None
    is_limit: bool = False

    @property
    def is_missed(self) -> bool:
        return (self.most is not None and self.value > self.most) or (self.least is not None and self.value < self.least)


@dataclass
class Results:
    system: str
    figures: dict[str, Figure] = field(default_factory=dict)
    noisy_errors: Counter[str] = field(default_factory=Counter)
    victim_errors: Counter[str] = field(default_factory=Counter)
    # The operator's commands with their output, and the exception that aborted the scene.
    transcript: list[str] = field(default_factory=list)

    def limit(self, name: str, value: float, *, most: float | None = None, least: float | None = None) -> None:
        """Records a metric that fails the scene if it is out of bounds."""
        self.figures[name] = Figure(value, most, least, is_limit=True)

    def aim(self, name: str, value: float, *, most: float | None = None, least: float | None = None) -> None:
        """Records a latency or a rate. These depend on the host, so a miss is only marked."""
        self.figures[name] = Figure(value, most, least)

    def note(self, name: str, value: float) -> None:
        self.figures[name] = Figure(value)

    def compare_latency(self, control: "Results", most: float) -> None:
        if WRITE_P99 in self.figures and WRITE_P99 in control.figures:
            self.aim("victim: p99 of writes / control's", self.figures[WRITE_P99].value / control.figures[WRITE_P99].value, most=most)

    @property
    def misses_a_limit(self) -> bool:
        return any(figure.is_limit and figure.is_missed for figure in self.figures.values())
