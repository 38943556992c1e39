"""System calls, socket writes and syncs of three nodes whose clients all use one address, with and without shards."""

import os
import re
import statistics
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from . import Row
from .lone import PAUSE_SECONDS
from .nodes import DEADLINE_SECONDS, during, running, threads
from .waves import CONNECTIONS, KEYS, VALUE, Waves

SHARDS, RUNS, WAVES, LONE_SETS, INDEPENDENT_SETS = 4, 3, 20, 100, 2500
BALANCE_SECONDS = 15
# A connection moves to a front thread only after 64 commands.
INDEPENDENT_SETS_WITH_FRONTS = 30_000


def leading_fewest_shards(nodes: Sequence[Any]) -> Any:
    """The worst node for clients, after the cluster has had time to distribute its leaders."""
    deadline = time.monotonic() + BALANCE_SECONDS
    with closing(nodes[0].resp()) as link:
        while True:
            leaders = Counter(map(int, re.findall(r"^shard\d+_leader:([1-9]\d*)", link.must("INFO", "shards").decode(), re.M)))
            if (leaders.total() == SHARDS and len(leaders) == len(nodes)) or time.monotonic() > deadline:
                # Members are numbered from 1, in the order in which they joined.
                return nodes[min(range(len(nodes)), key=lambda index: leaders[index + 1])]
            time.sleep(0.5)


@contextmanager
def on_one_core(nodes: Sequence[Any]) -> Iterator[None]:
    """Makes batch sizes repeatable: with SCHED_BATCH, a thread that wakes up does not preempt the running thread."""
    cores = os.sched_getaffinity(0)
    for thread in threads(nodes):
        os.sched_setaffinity(int(thread.name), {max(cores)})
        os.sched_setscheduler(int(thread.name), os.SCHED_BATCH, os.sched_param(0))
    os.sched_setaffinity(0, {max(cores)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def writes_per_pipeline(clients: Waves) -> float:
    before = clients.segments()
    clients.run("GET", depth=16, waves=WAVES)
    return (clients.segments() - before) / (WAVES * CONNECTIONS)


def independent_sets(port: int, sets: int) -> None:
    command = f"redis-benchmark -q -p {port} -t set -d {len(VALUE)} -r {KEYS} -n {sets} -c {CONNECTIONS}"
    subprocess.run(command.split(), stdout=subprocess.DEVNULL, check=True, timeout=DEADLINE_SECONDS)


def measure(nodes: Sequence[Any], asked: Any, *, warm_up_seconds: int, sets: int = INDEPENDENT_SETS) -> list[Row]:
    warm_at = time.monotonic() + warm_up_seconds
    clients, link = Waves(asked.port), asked.resp()

    def lone_sets() -> None:
        for _ in range(LONE_SETS):
            link.must(*clients.command("SET"))
            time.sleep(PAUSE_SECONDS)

    # Warm up, so that the logs can preallocate their spare segments and leadership can move to the node that receives the writes.
    while time.monotonic() < warm_at:
        lone_sets()
    with on_one_core(nodes):
        idle = during(nodes, lambda: time.sleep(3))

        def median(name: str, work: Callable[[], None]) -> float:
            return statistics.median(during(nodes, work).above(idle, name) for _ in range(RUNS))

        calls = median("calls", lone_sets) / LONE_SETS
        lockstep = median("syncs", lambda: clients.run("SET", depth=1, waves=WAVES)) / WAVES
        writes = min(writes_per_pipeline(clients) for _ in range(RUNS))
        independent = median("syncs", lambda: independent_sets(asked.port, sets)) / sets * CONNECTIONS
    return [("a lone SET: system calls of all nodes", calls, 26),
            ("GET 50x16: socket writes per pipeline", writes, None),
            ("50 SETs in lockstep: syncs of all nodes", lockstep, None),
            ("SET 50x1: syncs, relative to clients in lockstep", independent / lockstep, 1.2)]


def count(binary: str, work: Path) -> Iterator[Row]:
    with running(binary, work, "--tick-ms=200") as nodes:
        for what, found, _ in measure(nodes, nodes[0], warm_up_seconds=5):
            yield f"no shards, {what}", found, None
    with running(binary, work, "--tick-ms=200", f"--shards={SHARDS}") as nodes:
        for what, found, limit in measure(nodes, leading_fewest_shards(nodes), warm_up_seconds=20):
            yield f"{SHARDS} shards, {what}", found, limit
    with running(binary, work, "--tick-ms=200", f"--shards={SHARDS}", "--front-threads=4") as nodes:
        for what, found, limit in measure(nodes, leading_fewest_shards(nodes), warm_up_seconds=20, sets=INDEPENDENT_SETS_WITH_FRONTS):
            yield f"{SHARDS} shards, 4 fronts, {what}", found, limit
