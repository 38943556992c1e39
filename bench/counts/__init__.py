"""Costs that hardly depend on the speed of the machine."""

# What was counted, how many there were, and the most that there may be. Without a limit it is only shown.
Row = tuple[str, float, float | None]
