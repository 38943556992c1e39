"""Runs the victim during the measured part of a scene, and records the metrics that all scenes share."""

import asyncio
import multiprocessing
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from . import MB
from .results import WRITE_P99
from .stores import Store
from .victim import Observations, Victim

# By default, max-memory is three quarters of the container's limit.
CONTAINER_RATIO = 1.33


@asynccontextmanager
async def bad_day(store: Store, disk_mb: int | None = None) -> AsyncIterator[None]:
    """Slows down the disks, and runs the victim beside the body. `disk_mb` overrides --disk-mb."""
    for node in store.nodes:
        node.disk.slow_down((disk_mb or store.options.disk_mb) * MB)
    async with beside_victim(store):
        yield


@asynccontextmanager
async def beside_victim(store: Store) -> AsyncIterator[None]:
    """Runs the victim through the leader and one follower, and leaves the disks unchanged."""
    processes = multiprocessing.get_context("spawn")
    ours, theirs = processes.Pipe()
    victim = Victim(theirs, speaks_redis=store.speaks_redis, speaks_etcd=store.speaks_etcd)
    process = processes.Process(target=victim.run, args=([node.port for node in store.nodes[:2]],), daemon=True)
    process.start()
    theirs.close()
    try:
        await asyncio.to_thread(ours.recv)
        term = await store.term()
        yield
        ours.send("stop")
        seen = await asyncio.to_thread(ours.recv)
    finally:
        process.kill()
    await record(store, seen, term)


async def record(store: Store, seen: Observations, first_term: float) -> None:
    results = store.results
    settings = store.settings
    results.victim_errors = seen.errors
    results.limit("noisy: errors", results.noisy_errors.total(), most=settings.noisy_errors)
    results.limit("victim: errors", seen.errors.total(), most=0)
    results.aim(WRITE_P99, seen.p99_ms("write"), most=settings.p99_ms)
    results.note("host: longest delay, ms", 1000 * max(seen.latencies["host"]))
    if store.speaks_redis:
        results.note("victim: p99 of reads, ms", seen.p99_ms("read"))
        results.limit("victim: locks lost", seen.lost["lock"], most=0)
    if store.speaks_etcd:
        results.limit("victim: leases lost", seen.lost["lease"], most=0)
        results.limit("elections", await store.term() - first_term, most=settings.elections)
    # A planned transfer also starts a new term, so this count can explain an election.
    if transfers := sum(node.log.read_bytes().count(b"moving leadership to the clients' node") for node in store.nodes):
        results.note("leadership transfers to clients", transfers)
    peak = max(node.peak_memory() for node in store.nodes)
    results.limit("peak memory / max-memory", peak / settings.max_memory, most=CONTAINER_RATIO)
