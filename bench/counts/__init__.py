"""Measures costs that barely depend on the speed of the machine."""

# A name, a count, and the count's limit. A count without a limit is only printed.
Row = tuple[str, float, float | None]
