"""All rows, in the order in which they run."""

from collections import Counter
from dataclasses import replace

from . import commands, core, interfaces

ROWS = [*(replace(row, is_core=True) for row in core.ROWS), *interfaces.ROWS, *commands.ROWS]

[(NAME, COUNT)] = Counter(row.name for row in ROWS).most_common(1)
assert COUNT == 1, f"several rows are named {NAME}"
