"""Generates the values and arguments of commands."""

import base64
import functools
import itertools
import random
from collections.abc import Callable, Iterable, Iterator

pick = random.randrange
# Returns increasing numbers, above the IDs of the prepared stream `history` and the scores of the queue `due`.
serial = itertools.count(100_000).__next__


@functools.cache
def text(size: int) -> str:
    """Returns an incompressible value of letters and digits."""
    return base64.b64encode(random.Random(size).randbytes(size), b"ab")[:size].decode()


def spaced(item: Callable[[int], str], numbers: int | Iterable[int]) -> str:
    return " ".join(map(item, range(numbers) if isinstance(numbers, int) else numbers))


def filled(command: str, item: Callable[[int], str], count: int, start: int = 0) -> Iterator[str]:
    """Returns commands that add `count` items to a collection."""
    end = start + count
    return (f"{command} {spaced(item, range(first, min(first + 200, end)))}" for first in range(start, end, 200))


@functools.cache
def fields(count: int, size: int = 20) -> str:
    return spaced(lambda number: f"field{number} {text(size)}", count)


def position() -> str:
    return f"{13 + random.random():.6f} {52 + random.random():.6f}"
