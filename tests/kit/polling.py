"""Waits for conditions with a deadline."""

import http.client
import os
import time
from collections.abc import Callable
from typing import TypeVar

from .errors import Failed

T = TypeVar("T")

PATIENCE = float(os.environ.get("RELEASED_PATIENCE", "60"))
# The deadline of `eventually`. Only a run that fails waits this long.
DEADLINE_SECONDS = 180
TRANSIENT = (OSError, http.client.HTTPException)


def until(what: str, question: Callable[[], T | None], limit: float | None = None, *,
          tolerated: tuple[type[Exception], ...] = (*TRANSIENT, ValueError, KeyError, Failed), pause: float = 0.05) -> T:
    """Returns the first true answer. A `tolerated` exception counts as a false answer, and a timeout reports the last exception."""
    limit = limit or PATIENCE
    end = time.monotonic() + limit
    trouble = "no"
    while time.monotonic() < end:
        try:
            if answer := question():
                return answer
        except tolerated as error:
            trouble = repr(error)
        time.sleep(pause)
    raise Failed(f"{what}: not within {limit} s ({trouble})")


def eventually(what: str, question: Callable[[], T | None]) -> T:
    """Waits for third-party programs, which may start slowly. Only network errors are tolerated."""
    return until(what, question, DEADLINE_SECONDS, tolerated=TRANSIENT, pause=0.1)


def holds_within(condition: Callable[[], object], seconds: float) -> bool:
    """Returns whether the condition becomes true in time, for callers that report a timeout themselves."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True
