"""Runs the cases of a check concurrently."""

import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

JOBS = int(os.environ.get("RELEASED_JOBS", "4"))
Result = TypeVar("Result")


def concurrently(task: Callable[[str], Result], names: list[str]) -> Iterator[tuple[str, Result]]:
    """Runs `task` for each name, JOBS at a time, and yields the results in the order of the names."""
    with ThreadPoolExecutor(JOBS) as pool:
        yield from zip(names, pool.map(task, names), strict=True)
