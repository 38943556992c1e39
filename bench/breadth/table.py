"""Expands each line of a table of commands into two rows, one for a small value and one for a large value.

A line is `[OPTIONS] OPERATION`, or `[OPTIONS] OPERATION => EQUIVALENT` if the peer lacks the command. An operation consists of
commands that are separated by `;`. The row is named after the first command that does not start with `+`. The other commands
prepare or restore the data, and are measured too. The options may be omitted:

    linear    The cost grows with the value, so the large row sends few requests at once.
    changes   The operation does not restore the data, which is therefore loaded again for the next row.
    empty     The reply may always be nil, zero or empty. Otherwise, such a row fails, because it probably misses its data.
    redis     The peer is Redis, because Valkey lacks the command.
    lfu       Both sides use an LFU eviction policy.
    alone     The row has one connection and new servers. <count> then follows the revision of the versioned keys.
    as=WORD   The suffix of the name, if the table has several rows for the command.

`PLACEHOLDERS` lists the words in angle brackets. Within one operation, a placeholder always has the same value."""

import functools
import itertools
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, field

from kit.errors import Failed

from .clients import Command
from .loads import Binary, Commands, Turn
from .rounds import cpu_per_operation
from .row import DEFAULT, NEAREST, Pair, Row
from .servers import Data, Servers
from .values import pick, position, serial, spaced, text

SIZES = "small", "large"
KEYS = {"small": 1024, "large": 16}
OPTIONS = {"linear", "changes", "empty", "redis", "lfu", "alone", "as"}
WITH_SUBCOMMANDS = {"OBJECT", "XGROUP", "XINFO"}
EMPTY_REPLIES: tuple[object, ...] = (None, 0, -1, -2, b"", [], [None], [0], [-1], [-2])
# `SETBIT` returns a random bit, so a row needs several samples to find a reply that is not empty.
SAMPLES = 32


def member(index: int) -> str:
    return f"member:{index:05}"


@functools.cache
def members(count: int) -> str:
    return spaced(member, count)


class Values(dict[str, object]):
    """The placeholders of one operation, which are computed on first use."""

    def __init__(self, load: "Templated", count: int) -> None:
        self.load = load
        self.count = count
        self.size = load.size
        self.connection = count // load.depth % load.connections

    def __missing__(self, name: str) -> object:
        self[name] = PLACEHOLDERS[name](self)
        return self[name]

    def number(self, name: str) -> int:
        return int(str(self[name]))


PLACEHOLDERS: dict[str, Callable[[Values], object]] = {
    # A key that no other connection uses, so that operations do not interleave.
    "k": lambda it: f"k:{it.connection + it.load.connections * pick(it.load.keys // it.load.connections)}",
    # A second key that belongs to <k>. If the keys are collections, half of the second key's elements are also in <k>.
    "k2": lambda it: f"{it['k']}:twin",
    # A scratch key of this row and connection.
    "t": lambda it: f"scratch:{it.load.name}:{it.connection}",
    "size": lambda it: it.size,
    # A random index, and the end of a range of up to ten elements that starts there.
    "i": lambda it: pick(it.size),
    "j": lambda it: min(it.number("i") + 9, it.size - 1),
    # The elements at the indexes <i> and <j>, at both ends, and all elements.
    "m": lambda it: member(it.number("i")),
    "mj": lambda it: member(it.number("j")),
    "first": lambda it: member(0),
    "last": lambda it: member(it.size - 1),
    "all": lambda it: members(it.size),
    # The ID of the stream entry at <i>.
    "id": lambda it: f"{it['i']}-1",
    # A number that is greater than in all earlier operations, and the number of this operation in its row.
    "n": lambda it: serial(),
    "count": lambda it: it.count + 1,
    # A Unix time in seconds, after the year 2096.
    "future": lambda it: 4_000_000_000 + it.number("n"),
    # A short value, and a value of <size> bytes.
    "v": lambda it: text(20),
    "V": lambda it: text(it.size),
    "position": lambda it: position(),
}


@dataclass
class Templated(Commands):
    """Fills in the placeholders of `template` for each operation."""

    operation: Callable[[], str] = field(init=False)
    name: str = ""
    template: str = ""
    size: int = 0
    keys: int = 0
    may_be_empty: bool = False

    def __post_init__(self) -> None:
        commands = [command.strip() for command in self.template.split(";")]
        self.measured = next((index for index, command in enumerate(commands) if not command.startswith("+")), 0)
        self.words = commands[self.measured].split()
        escaped = ";".join(command.removeprefix("+") for command in commands).replace("{", "{{").replace("}", "}}")
        pattern = re.sub(r"<(\w+)>", r"{\1}", escaped)
        self.counts = itertools.count()
        self.operation = lambda: pattern.format_map(Values(self, next(self.counts)))

    @property
    def command(self) -> str:
        return " ".join(self.words[:2 if self.words[0] in WITH_SUBCOMMANDS else 1])

    def check_replies(self, servers: Servers) -> None:
        """Fails unless the measured command finds its data."""
        self.counts = itertools.count()
        with closing(servers.leader.resp()) as connection:
            for _ in range(SAMPLES):
                replies = [connection.must(*command.split()) for command in self.operation().split(";")]
                if self.may_be_empty or replies[self.measured] not in EMPTY_REPLIES:
                    break
            else:
                raise Failed(f"{self.command} always returns {replies[self.measured]}")
        # Reset the operation counter: <count> is used as a revision and must not exceed the server's revision, and each batch of
        # requests must start with the first connection.
        self.counts = itertools.count(1 if self.connections == 1 else 0)

    def open(self, servers: Servers) -> Iterator[Turn]:
        self.check_replies(servers)
        yield from super().open(servers)


@dataclass(frozen=True)
class Table:
    """`fill` returns the commands that create a key with a number of elements or bytes, which start at an index."""

    name: str
    # The size of the small and of the large value.
    sizes: tuple[int, int]
    fill: Callable[[str, int, int], Iterable[Command]]
    lines: str
    # Replaces `fill` for a compared server that runs equivalent commands instead of Quorate's commands.
    peer_fill: Callable[[str, int, int], Iterable[Command]] | None = None
    # Whether `fill` creates the whole data set, instead of one of many keys.
    is_whole: bool = False

    def data(self, fill: Callable[[str, int, int], Iterable[Command]], size: int, keys: int) -> Data:
        def commands() -> Iterator[Command]:
            for number in range(1 if self.is_whole else keys):
                yield from fill(f"k:{number}", size, 0)
                if "<k2>" in self.lines:
                    yield from fill(f"k:{number}:twin", size, size // 2)

        return commands

    def rows(self) -> Iterator[Row]:
        for label, size in zip(SIZES, self.sizes, strict=True):
            data = self.data(self.fill, size, KEYS[label])
            peer_data = self.data(self.peer_fill, size, KEYS[label]) if self.peer_fill else data
            for line in self.lines.strip().splitlines():
                yield self.row(line.strip(), label, size, (data, peer_data))

    def row(self, line: str, label: str, size: int, data: tuple[Data, Data]) -> Row:
        listed, _, templates = line[1:].partition("] ") if line.startswith("[") else ("", "", line)
        options = dict(option.partition("=")[::2] for option in listed.split())
        assert options.keys() <= OPTIONS, f"unknown option in: {line}"
        connections, depth = (1, 8) if "alone" in options else (4, 1) if "linear" in options and label == "large" else (16, 8)
        loads = [Templated(template=template, size=size, keys=KEYS[label], may_be_empty="empty" in options or is_equivalent,
                           connections=connections, depth=depth, data=data[is_equivalent])
                 for is_equivalent, template in zip((False, True), templates.split(" => "), strict=False)]
        command = loads[0].command
        words = [self.name, command.rpartition(".")[2], options.get("as"), label]
        name = "-".join(filter(None, words)).lower().replace(" ", "-")
        for load in loads:
            load.name = name
        if command in ("DUMP", "RESTORE"):
            paired = cpu_per_operation(Binary(loads[0].operation, dumped="k:0", connections=connections, depth=depth, data=data[0]))
        else:
            paired = cpu_per_operation(*loads)

        def measure(ours: Servers, theirs: Servers) -> Pair:
            figures = paired(ours, theirs)
            if "changes" in options:
                ours.data = theirs.data = None
            return figures

        sides = ("lfu", "Valkey, LFU") if "lfu" in options else ("memory", "Redis" if "redis" in options else "Valkey")
        return Row(name, measure, *sides, limit=NEAREST if loads[1:] else DEFAULT, needs_new_servers="alone" in options, covers=(command, label))
