"""What a limit is, and how a case says which limit it tests."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

KIB, MIB = 1024, 1024 * 1024
RESP, HTTP, GRPC, JSON = "resp", "http", "grpc", "json"
# What a case does with `--shards`: the same; nothing; it fills one shard's part of the limit.
SAME, NEVER, DIVIDED = "same", "never", "divided"
# Less processor time than this is mostly ticks and noise.
FLOOR_SECONDS = 0.05
FIGURE = re.compile(r"(?<![\w.])(\d{1,3}(?:,\d{3})+|\d+)(?: (KiB|MiB))?(?!\w)")

# Its arguments are a `Trial` and a size.
Request = Callable[[Any, int], None]


def figures(text: str) -> list[int]:
    """The numbers in `text`, sizes in bytes."""
    return [int(digits.replace(",", "")) * {"": 1, "KiB": KIB, "MiB": MIB}[unit] for digits, unit in FIGURE.findall(text)]


@dataclass(frozen=True)
class Place:
    """The row of a table whose first cell is `words`, or else the line of a page that has them."""

    page: str
    words: str
    # Other figures of the row that describe this limit, such as the bytes that are counted for each key.
    terms: str = ""


@dataclass(frozen=True)
class Case:
    """A request that can be made in any size. It checks its result, and raises `Refusal` if the node says no."""

    request: Request
    protocols: Sequence[str]
    # What the refusal says. None: nothing is refused, and the request also works beyond the limit.
    refusal: str | None
    # So much beyond the limit is "just past" it. More than 1 where the request can't know what sockets hold.
    step: int
    # So much of the limit is left for headers whose size the request can't know.
    slack: int
    # The request is also made in so many times the size of the limit.
    far: int
    flags: Sequence[str]
    # It runs once, with the limit, and checks both sides itself: a time, or the size of a cluster.
    is_single: bool
    # It is quick enough for a debug binary.
    is_short: bool
    shards: str


@dataclass
class Limit:
    name: str
    figure: str
    # Each of them needs a case.
    protocols: Sequence[str]
    # Its names in limits.rs.
    constants: str = ""
    places: Sequence[Place] = ()
    # `path::test`, with the reason why no client of a real node can test it.
    elsewhere: tuple[str, str] | None = None
    cases: list[Case] = field(default_factory=list)

    @property
    def size(self) -> int:
        return figures(self.figure)[0]

    def case(self, refusal: str | None, via: Sequence[str] = (), *, step: int = 1, slack: int = 0, far: int = 0, flags: Sequence[str] = (),
             single: bool = False, short: bool = False, shards: str = SAME) -> Callable[[Request], Request]:
        """Makes the function below a case of this limit, through all its protocols unless `via` names some."""
        def add(request: Request) -> Request:
            self.cases.append(Case(request, via or self.protocols, refusal, step, slack, far, flags, single, short, shards))
            return request
        return add


class Refusal(Exception):
    """The node has refused a request, or has done what the manual says happens beyond a limit."""


class Missing(Exception):
    """This machine lacks something that a case needs."""
