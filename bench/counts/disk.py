"""File reads of the disk engine for keys that are not in its cache."""

import itertools
import random
from collections.abc import Iterator
from pathlib import Path

from . import Row
from .nodes import DEADLINE_SECONDS, during, pipeline, running
from .waves import key

KEYS, WARM_UP_KEYS, COMMANDS, DEPTH = 40_000, 12_000, 4000, 800


def count(binary: str, work: Path) -> Iterator[Row]:
    generator = random.Random(1)
    keys, value = [key(number) for number in generator.sample(range(10 ** 9), KEYS)], generator.randbytes(512)
    # 16 MB is the share of the default cache size that each shard gets on a node with 16 shards.
    with running(binary, work, "--engine=disk", "--cache-size=16mb", "--tick-ms=200", size=1) as [node]:
        pipeline(node.resp(), [("SET", name, value) for name in keys], DEPTH)
        # A restart empties the cache. Afterwards, no key is used twice.
        node.stop()
        link = node.start().ready(DEADLINE_SECONDS).resp()
        assert link.must("DBSIZE") == KEYS, "keys are missing after the restart"
        generator.shuffle(keys)
        unused = iter(keys)
        pipeline(link, [("GET", name) for name in itertools.islice(unused, WARM_UP_KEYS)], DEPTH)

        def reads(command: str, *arguments: bytes, depth: int) -> float:
            commands = [(command, name, *arguments) for name in itertools.islice(unused, COMMANDS)]
            return during([node], lambda: pipeline(link, commands, depth)).counts["reads"] / COMMANDS

        yield "cold keys: file reads per GET", reads("GET", depth=DEPTH), None
        for depth in (128, DEPTH):
            yield f"cold keys: file reads per SET, in pipelines of {depth}", reads("SET", value, depth=depth), 1.05
