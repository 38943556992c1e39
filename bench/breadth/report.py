"""Prints each row's result, and then the geometric means and the worst rows."""

from statistics import geometric_mean

from .options import Effort
from .row import Pair, Row

HEADER = f"{'row':40}{'Quorate':>10}{'peer':>10} {'unit':7}{'ratio':>6}{'limit':>7}  peer"


class Report:
    def __init__(self, effort: Effort) -> None:
        self.effort = effort
        self.figures: dict[Row, Pair] = {}
        self.failures: list[str] = []
        if effort.measures:
            print(HEADER)

    def add(self, row: Row, result: Pair | Exception) -> None:
        if isinstance(result, Exception):
            self.failures.append(row.name)
            print(f"{row.name:40}FAILED: {result}")
            return
        self.figures[row] = result
        print(self.line(row) if self.effort.measures else f"{row.name:40}ok")

    def ratio(self, row: Row) -> float:
        ours, theirs = self.figures[row]
        return ours / theirs

    def is_over(self, row: Row) -> bool:
        return self.ratio(row) > row.limit.ratio

    def line(self, row: Row) -> str:
        ours, theirs = self.figures[row]
        verdict = "  OVER" if self.is_over(row) else ""
        return f"{row.name:40}{ours:10.2f}{theirs:10.2f} {row.unit:7}{self.ratio(row):6.2f}{row.limit.ratio:7}  {row.peer}{verdict}"

    def finish(self, worst: int) -> int:
        """Returns the exit code."""
        if self.failures:
            print("failed:", *self.failures)
        if not self.effort.measures:
            print(f"{len(self.figures)} passed, {len(self.failures)} failed")
            return 1 if self.failures else 0
        rows = sorted(self.figures, key=lambda row: self.ratio(row) / row.limit.ratio, reverse=True)
        print("\nThe worst rows, relative to their limit:", HEADER, *map(self.line, rows[:worst]), "", sep="\n")
        for title, some in ("core rows", [row for row in rows if row.is_core]), ("all rows", rows):
            if some:
                mean = geometric_mean(map(self.ratio, some))
                print(f"{title}: geometric mean {mean:.2f}; {sum(map(self.is_over, some))} of {len(some)} exceed their limit")
        return 1 if self.failures or any(map(self.is_over, rows)) else 0
