"""Scenes in which a client writes faster than the disks can store."""

import itertools
import random
from asyncio import gather, sleep
from collections.abc import Awaitable
from time import monotonic

from .. import KB, MB
from ..clients import until, value
from ..commands import diagnose, follower_of_noisy_shard, split_off_noisy
from ..loads import Bulk, grpc_puts, http_puts, pipe, workers
from ..measurement import bad_day
from ..scene import scene
from ..settings import Settings
from ..stores import Store

BULK = Bulk(value_bytes=10 * KB, total_bytes=200 * MB)


def record_rate(store: Store, bytes_per_second: float) -> None:
    """The aim is a fifth of the disk's bandwidth, or half of the network's bandwidth if that is lower."""
    least = store.options.disk_mb / 5
    if store.settings.link:
        least = min(least, store.settings.link.bytes_per_second / MB / 2)
    store.results.aim("noisy: MB/s stored", bytes_per_second / MB, least=least)


async def timed(store: Store, load: Awaitable[int]) -> None:
    """Records the rate and the write amplification of a load that returns its acknowledged bytes."""
    began = monotonic()
    written = store.leader.disk.written_bytes()
    stored = await load
    record_rate(store, stored / (monotonic() - began))
    store.results.note("bytes on disk / bytes stored", (store.leader.disk.written_bytes() - written) / max(stored, 1))


@scene(Settings(p99_ratio=5))
async def bulk(store: Store) -> None:
    """One `redis-cli --pipe` loads 200 MB in values of 10 KB."""
    async with bad_day(store):
        await gather(timed(store, pipe(store, BULK)), diagnose(store, after=2.5))


@scene(Settings(p99_ratio=5))
async def bulk_small(store: Store) -> None:
    """One `redis-cli --pipe` loads 100 MB in values of 1 KB."""
    async with bad_day(store):
        await timed(store, pipe(store, Bulk(value_bytes=KB, total_bytes=100 * MB)))


@scene(Settings(p99_ms=250), control=None)
async def bulk_paced(store: Store) -> None:
    """The loader of `bulk` limits its unanswered writes to 30 ms of disk time. This shows what backpressure can achieve."""
    depth = store.options.disk_mb
    keys = itertools.count()
    async with bad_day(store):
        rate = await workers(store, 3, lambda: [("SET", f"noisy:{next(keys)}", value(10 * KB)) for _ in range(depth)], seconds=6)
        record_rate(store, rate * depth * 10 * KB)


@scene(Settings(p99_ms=250), control=None)
async def bulk_follower(store: Store) -> None:
    """The load of `bulk` goes through a follower."""
    async with bad_day(store):
        await timed(store, pipe(store, BULK, via=store.nodes[1]))


@scene(Settings(p99_ms=250), control=None)
async def bulk_own_shard(store: Store) -> None:
    """The load of `bulk` goes to a shard of its own."""
    await split_off_noisy(store)
    async with bad_day(store):
        await timed(store, pipe(store, BULK))


@scene(Settings(p99_ms=250), control=None)
async def bulk_shard_follower(store: Store) -> None:
    """The load of `bulk` goes to a shard of its own, through a follower of that shard."""
    await split_off_noisy(store)
    async with bad_day(store):
        follower = await until(lambda: follower_of_noisy_shard(store), 10)
        await timed(store, pipe(store, BULK, via=follower))


@scene(Settings(p99_ms=250), control=None)
async def bulk_http(store: Store) -> None:
    """200 HTTP connections load 300 MB in values of 500 KB."""
    async with bad_day(store):
        load = http_puts(store, Bulk(value_bytes=500 * KB, total_bytes=300 * MB), connections=200)
        await gather(timed(store, load), diagnose(store, after=2.5))


@scene(Settings(p99_ms=250), control=None)
async def bulk_grpc(store: Store) -> None:
    """Four gRPC connections with 250 concurrent Puts each load 200 MB in values of 100 KB, as the same user as the victim's lease."""
    async with bad_day(store):
        await timed(store, grpc_puts(store, Bulk(value_bytes=100 * KB, total_bytes=200 * MB), connections=4, calls_each=250))


@scene(Settings(p99_ratio=1, p99_ms=250))
async def large_values(store: Store) -> None:
    """100 connections write values of 1 MB, each one at a time."""
    async with bad_day(store):
        rate = await workers(store, 100, lambda: [("SET", f"noisy:{random.randrange(50)}", value(MB))], seconds=6)
        record_rate(store, rate * MB)


@scene(Settings(p99_ratio=5, noisy_errors=None))
async def stop_culprit(store: Store) -> None:
    """During a bulk load, the operator disables its user and closes its connections."""
    async def intervene() -> None:
        await sleep(3)
        began = monotonic()
        await until(lambda: store.admin("ACL", "SETUSER", "noisy", "off"))
        await store.admin("CLIENT", "KILL", "USER", "noisy")
        await until(lambda: store.admin("SET", "shop:probe", 1))
        store.results.aim("seconds to stop the culprit", monotonic() - began, most=1)

    async with bad_day(store):
        await gather(pipe(store, Bulk(value_bytes=10 * KB, total_bytes=600 * MB, seconds=10)), intervene())
