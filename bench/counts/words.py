"""The instructions of selective searches in a large index relative to a tenth of its size, and what indexing adds to a write."""

import random
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from kit.node import Node
from kit.resp import Resp

from . import Row, callgrind
from .instructions import SLOWDOWN
from .nodes import DEADLINE_SECONDS, pipeline, running
from .search import BATCH, FLAGS, LIMIT, PREPARATION_SECONDS, RUNS, await_index, force_snapshot

DOCUMENTS, SIZE_RATIO = 100_000, 10
SEED, VOCABULARY = 1, 3000
# Short texts keep the restart under callgrind fast. The cost of a write is measured with longer texts.
SEARCHED_WORDS, WRITTEN_WORDS, WRITTEN_DOCUMENTS = 10, 100, 10_000
CREATE = "FT.CREATE texts PREFIX 1 text: SCHEMA text TEXT tag TAG number NUMERIC".split()
# Every text ends with `green tea`, and only the first text also has `tea green` and `sapphire`.
SEARCHES = {
    "a rare word": ["sapphire"],
    "a rare phrase of common words": ['"tea green"'],
    "a selective Chinese tag": ["@tag:{一一}"],
    "a count of *": ["*", "LIMIT", "0", "0"],
    "the first page by a number": ["*", "SORTBY", "number", "DESC"],
}


def writes(documents: int, words: int) -> list[list[object]]:
    draw = random.Random(SEED)
    vocabulary = ["".join(draw.choices("abcdefghilmnoprstu", k=7)) for _ in range(VOCABULARY)]
    commands: list[list[object]] = []
    for number in range(documents):
        text = " ".join(draw.choices(vocabulary, k=words - 2)) + " green tea" + (" green sapphire" if number == 0 else "")
        tag = "".join(chr(ord("一") + digit) for digit in divmod(number, 1000))
        commands.append(["HSET", f"text:{number:06}", "text", text, "tag", tag.encode(), "number", number])
    return commands


def load(link: Any, commands: list[list[object]]) -> None:
    for first in range(0, len(commands), BATCH):
        pipeline(link, commands[first:first + BATCH], BATCH)


def search(link: Any, arguments: list[str], documents: int) -> None:
    total, *_ = link.must("FT.SEARCH", "texts", *(argument.encode() for argument in arguments), "DIALECT", 2)
    assert total == (documents if arguments[0] == "*" else 1), f"{arguments} found {total} documents"


def instructions(binary: str, work: Path, documents: int) -> dict[str, float]:
    data = Path(tempfile.mkdtemp(dir=work), "data")
    node = Node(binary, "n1", str(data), *FLAGS, "--snapshot-log-size=16mb").start("--bootstrap=true")
    try:
        link = node.ready().resp()
        load(link, writes(documents, SEARCHED_WORDS))
        link.must(*CREATE)
        await_index(link, "texts")
        force_snapshot(node, link)
    finally:
        node.kill()
    with callgrind.running(binary, work, "--tick-ms=5", *FLAGS, slowdown=SLOWDOWN, data=data, ready_seconds=PREPARATION_SECONDS) as counted:
        link = Resp(counted.port, DEADLINE_SECONDS)
        runs = {name: partial(search, link, arguments, documents) for name, arguments in SEARCHES.items()}
        for run in runs.values():
            run()
        counted.control("instrumentation", "on")
        return {name: min(sum(counted.instructions(1, run)) for _ in range(RUNS)) for name, run in runs.items()}


def used_memory(link: Any) -> int:
    return int(link.must("INFO", "memory").split(b"used_memory:")[1].split()[0])


def write_cost(binary: str, work: Path, is_indexed: bool) -> tuple[float, float]:
    """Returns the microseconds of processor time and the bytes of memory per document, once indexing has caught up."""
    with running(binary, work, *FLAGS, "--snapshot-log-size=8gb", size=1) as [node]:
        link, commands = node.resp(), writes(WRITTEN_DOCUMENTS, WRITTEN_WORDS)
        if is_indexed:
            link.must(*CREATE)
        process_clock = ~node.process.pid << 3 | 2
        began, before = time.clock_gettime(process_clock), used_memory(link)
        load(link, commands)
        # Wait until indexing ends. FT.INFO does not show a short indexing queue, but the memory stops growing when that queue is
        # empty.
        previous = 0
        while previous != (used := used_memory(link)):
            previous = used
            time.sleep(0.5)
        return (time.clock_gettime(process_clock) - began) * 1e6 / WRITTEN_DOCUMENTS, (used - before) / WRITTEN_DOCUMENTS


def count(binary: str, work: Path, size: int = DOCUMENTS) -> Iterator[Row]:
    small, large = (instructions(binary, work, documents) for documents in (size // SIZE_RATIO, size))
    for name in SEARCHES:
        yield f"{name} among {size:,}: thousand instructions", large[name] / 1000, None
        yield f"{name}: instructions, large index to small index", large[name] / small[name], LIMIT
    for name, is_indexed in ("without an index", False), ("with an index", True):
        microseconds, memory = write_cost(binary, work, is_indexed)
        yield f"a text of {WRITTEN_WORDS} words {name}: microseconds of processor time", microseconds, None
        yield f"a text of {WRITTEN_WORDS} words {name}: bytes of memory", memory, None
