"""Measures the CPU time of a workload in paired rounds, in which both sides receive the same requests."""

import random
import time
from collections.abc import Sequence

from kit.errors import Failed

from .loads import Load, Turn
from .row import Measurement, Pair
from .servers import Servers

# The factor by which the sizes of the replies may differ before a row counts as comparing different work.
SIZE_RATIO_MAX = 1.5


def median_pair(pairs: Sequence[Pair]) -> Pair:
    """The median excludes occasional snapshots, just as the peer's configuration excludes AOF rewrites."""
    return sorted(pairs, key=lambda pair: pair[0] / pair[1])[len(pairs) // 2]


class Rounds:
    def __init__(self, sides: Sequence[Servers], loads: Sequence[Load], turns: Sequence[Turn]) -> None:
        self.sides = sides
        self.loads = loads
        self.turns = turns
        self.effort = sides[0].effort

    def run(self, count: int) -> Pair:
        """Runs `count` turns on each side, and returns the CPU seconds of both sides."""
        our_load, their_load = self.loads
        ours = [our_load.requests() for _ in range(count)]
        theirs = ours if their_load is our_load else [their_load.requests() for _ in range(count)]
        seconds: list[float] = []
        sizes = []
        for servers, turn, prepared in zip(self.sides, self.turns, (ours, theirs), strict=True):
            with servers.meter.working(seconds):
                sizes.append(sum(map(turn, prepared)))
        if their_load is our_load and max(sizes) > SIZE_RATIO_MAX * min(sizes):
            raise Failed(f"the sizes of the replies differ: {sizes}")
        return seconds[0], seconds[1]

    def turns_per_round(self) -> int:
        for count in 2, 8, 32, 128, 512:
            before = time.process_time()
            seconds = max(*self.run(count), (time.process_time() - before) / 2)
            if seconds > self.effort.round_seconds / 4:
                break
        return max(2, round(count * self.effort.round_seconds / seconds))

    def microseconds_per_operation(self) -> Pair:
        # The first run of the workload is a warm-up. A run that only checks the workload sends it twice, because the second time
        # fails if the first has consumed the data.
        count = 1 if self.effort.measures else 2
        ours, theirs = self.run(count)
        if self.effort.measures:
            count = self.turns_per_round()
            ours, theirs = median_pair([self.run(count) for _ in range(self.effort.rounds)])
        return ours / count / self.loads[0].operations * 1e6, theirs / count / self.loads[1].operations * 1e6


def cpu_per_operation(load: Load, equivalent: Load | None = None) -> Measurement:
    """If there is an `equivalent`, a peer other than Quorate runs it instead of `load`."""

    def measure(ours: Servers, theirs: Servers) -> Pair:
        their_load = equivalent if equivalent and not theirs.is_quorate else load
        with load.running(ours) as our_turn, their_load.running(theirs) as their_turn:
            random.seed(1)
            return Rounds((ours, theirs), (load, their_load), (our_turn, their_turn)).microseconds_per_operation()

    return measure
