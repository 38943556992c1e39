"""Defines limits, and how a test case declares the limit that it tests."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

KIB, MIB = 1024, 1024 * 1024
RESP, HTTP, GRPC, JSON = "resp", "http", "grpc", "json"
# How a case behaves with `--shards`: it runs unchanged, is skipped, or fills one shard's share of the limit.
SAME, NEVER, DIVIDED = "same", "never", "divided"
# CPU times below this floor are mostly ticks and noise.
FLOOR_SECONDS = 0.05
FIGURE = re.compile(r"(?<![\w.])(\d{1,3}(?:,\d{3})+|\d+)(?: (KiB|MiB))?(?!\w)")

# A function that takes a `Trial` and a size.
Request = Callable[[Any, int], None]


def figures(text: str) -> list[int]:
    """Returns the numbers in `text`, with sizes converted to bytes."""
    return [int(digits.replace(",", "")) * {"": 1, "KiB": KIB, "MiB": MIB}[unit] for digits, unit in FIGURE.findall(text)]


@dataclass(frozen=True)
class Place:
    """Where the manual states a limit: the table row whose first cell is `words`, or else the line that contains `words`."""

    page: str
    words: str
    # Other numbers in the row that describe this limit, such as the bytes that are counted for each key.
    terms: str = ""


@dataclass(frozen=True)
class Case:
    """A request with a variable size. It checks its result, and raises `Refusal` if the node rejects it."""

    request: Request
    protocols: Sequence[str]
    # A pattern for the expected error, or None if the request also succeeds beyond the limit.
    refusal: str | None
    # How far beyond the limit the rejected request is. Exceeds 1 if socket buffers make the exact size unknown.
    step: int
    # The part of the limit that is reserved for headers of unknown size.
    slack: int
    # The request is also tested at this multiple of the limit.
    far: int
    flags: Sequence[str]
    # The case runs once with the limit and checks both sides itself, as for a time limit or a cluster size.
    is_single: bool
    # The case is quick enough for a debug binary.
    is_short: bool
    shards: str


@dataclass
class Limit:
    name: str
    figure: str
    # The protocols to which the limit applies. Each protocol needs a case.
    protocols: Sequence[str]
    # The names of the limit's constants in limits.rs.
    constants: str = ""
    places: Sequence[Place] = ()
    # The `path::test` that covers the limit instead, and the reason why no client of a real node can test it.
    elsewhere: tuple[str, str] | None = None
    cases: list[Case] = field(default_factory=list)

    @property
    def size(self) -> int:
        return figures(self.figure)[0]

    def case(self, refusal: str | None, via: Sequence[str] = (), *, step: int = 1, slack: int = 0, far: int = 0, flags: Sequence[str] = (),
             single: bool = False, short: bool = False, shards: str = SAME) -> Callable[[Request], Request]:
        """A decorator that registers a case for this limit, for all of the limit's protocols unless `via` lists some."""
        def add(request: Request) -> Request:
            self.cases.append(Case(request, via or self.protocols, refusal, step, slack, far, flags, single, short, shards))
            return request
        return add


class Refusal(Exception):
    """The node has refused a request, or has done what the manual says happens beyond a limit."""


class Missing(Exception):
    """A requirement of a case is not available on this machine."""
