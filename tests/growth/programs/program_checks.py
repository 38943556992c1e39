"""Assertions and main loops for the Python programs that `documents.py` runs."""

import select
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence

PAUSE_SECONDS = 0.01


def expect(found: object, expected: object) -> None:
    assert found == expected, f"found {found!r}, expected {expected!r}"


def run_cases(cases: Sequence[Callable[[], None]]) -> int:
    """Runs every case, even after a failure, and returns the exit status."""
    status = 0
    for case in cases:
        try:
            case()
            print(f"ok: {case.__name__}")
        except Exception:
            print(f"FAILED: {case.__name__}\n{traceback.format_exc(chain=False)}")
            status = 1
    return status


def turns() -> Iterator[int]:
    """Yields 1, 2, 3 and so on, until standard input closes."""
    turn = 0
    while not select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
        turn += 1
        yield turn
