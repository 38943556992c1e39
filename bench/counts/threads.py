"""How a node with eight shards and four front threads divides its instructions among its threads."""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from . import Row, callgrind
from .waves import CONNECTIONS, Waves


class Load(NamedTuple):
    name: str
    depth: int
    waves: int
    busiest_limit: float
    total_limit: float | None


class Cost(NamedTuple):
    """Instructions per command."""

    busiest: float
    total: float


LOADS = [Load("SET", 16, 2, 0.25, 2), Load("GET", 16, 2, 0.25, 2), Load("SET", 1, 8, 0.3, None), Load("GET", 1, 8, 0.3, None)]


def costs(binary: str, work: Path, *flags: str) -> list[Cost]:
    with callgrind.running(binary, work, "--tick-ms=10", *flags, slowdown=25) as node:
        clients = Waves(node.port)
        # The warm-up is long enough to move every connection to a front thread.
        clients.run("SET", depth=16, waves=3)
        clients.run("GET", depth=16, waves=10)
        node.control("instrumentation", "on")
        clients.run("SET", depth=16, waves=1)
        clients.run("GET", depth=1, waves=1)

        def cost(load: Load) -> Cost:
            def wave() -> None:
                clients.run(load.name, depth=load.depth, waves=1, paused=node.process)
            # Timers can only add instructions, so the lowest result is the most accurate.
            runs = [node.instructions(load.waves, wave) for _ in range(3)]
            commands = CONNECTIONS * load.depth
            return Cost(min(max(run) for run in runs) / commands, min(sum(run) for run in runs) / commands)

        return [cost(load) for load in LOADS]


def count(binary: str, work: Path) -> Iterator[Row]:
    for load, unsharded, sharded in zip(LOADS, costs(binary, work), costs(binary, work, "--shards=8", "--front-threads=4"), strict=True):
        case = f"{load.name} {CONNECTIONS}x{load.depth}"
        yield f"{case}, no shards: instructions of the main thread", unsharded.busiest, None
        yield f"{case}, 8 shards: busiest thread, relative to that main thread", sharded.busiest / unsharded.busiest, load.busiest_limit
        yield f"{case}, 8 shards: all threads, relative to no shards", sharded.total / unsharded.total, load.total_limit
