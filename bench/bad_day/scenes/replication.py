"""Scenes in which replication is the bottleneck, because the network is slow or a follower is far behind."""

import random
from asyncio import gather, sleep
from contextlib import closing
from time import monotonic

from .. import KB, MB
from ..clients import Command, until, value
from ..loads import fill, pipe, workers
from ..measurement import bad_day
from ..network import Link
from ..scene import scene
from ..server import Server
from ..settings import Settings
from ..stores import Store
from .bulk import BULK, timed

# The target for the p99 write latency: 250 ms as for the other bulk loads, plus the two round trips of a write through a
# follower.
DISTANT_P99_MS = 250 + 2 * 40


@scene(Settings(p99_ms=DISTANT_P99_MS, link=Link(round_trip_ms=40, bytes_per_second=10 * MB)), control=None)
async def slow_network(store: Store) -> None:
    """The load of `bulk`, with 10 MB/s and a round trip of 40 ms between members."""
    async with bad_day(store):
        await timed(store, pipe(store, BULK))


@scene(Settings(p99_ms=DISTANT_P99_MS, link=Link(round_trip_ms=40, bytes_per_second=125 * MB)), control=None)
async def distant_majority(store: Store) -> None:
    """The load of `bulk`, with 1 Gbit/s and a round trip of 40 ms between members. The distance should not limit the rate."""
    async with bad_day(store):
        await timed(store, pipe(store, BULK))


def write() -> Command:
    return ("SET", f"noisy:{random.randrange(500)}", value(100 * KB))


async def restart_under_load(store: Store, follower: Server) -> None:
    async def lag() -> float:
        return await store.leader.metric("quorate_commit_index") - await follower.metric("quorate_applied_index")

    async def restart() -> None:
        began = monotonic()
        follower.start()
        await until(lambda: follower.metric("quorate_applied_index"))
        while await lag() > 20 and monotonic() < began + 18:
            await sleep(0.25)
        store.results.aim("seconds to catch up", monotonic() - began, most=10)

    await gather(workers(store, 4, lambda: [write()], seconds=10, pause=0.06), restart())


@scene(Settings(p99_ms=250), control=None)
async def catch_up(store: Store) -> None:
    """A follower returns after it has missed 100 MB, while about 4 MB/s are written."""
    follower = store.nodes[2]
    follower.kill()
    with closing(store.noisy()) as client:
        for _ in range(100):
            await client.pipeline([write() for _ in range(10)])
    async with bad_day(store):
        await restart_under_load(store, follower)


@scene(Settings(p99_ms=250, flags=("--snapshot-log-size", "32mb")), control=None)
async def catch_up_snapshot(store: Store) -> None:
    """A follower returns after the log was compacted, and needs a snapshot of 100 MB, while about 4 MB/s are written."""
    await fill(store, (("SET", f"noisy:{n}", value(100 * KB)) for n in range(1000)), batch_size=10)
    follower = store.nodes[2]
    follower.kill()
    with closing(store.noisy()) as client:
        for _ in range(400):
            await client.pipeline([write() for _ in range(10)])
    async with bad_day(store):
        await restart_under_load(store, follower)
        # The scene aborts if the follower never installs a snapshot.
        store.results.note("snapshots installed", await until(lambda: follower.metric("quorate_snapshots_installed_total"), 30))
