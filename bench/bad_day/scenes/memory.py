"""Scenes in which a client fills the memory with data or with unread replies."""

from asyncio import gather, sleep
from contextlib import ExitStack, closing, suppress

from .. import KB, MB, MIB
from ..clients import Command, Http, Redis, Refused, encode, value
from ..commands import diagnose, operate, split_off_noisy
from ..loads import Bulk, fill, pipe, workers
from ..measurement import bad_day
from ..scene import scene
from ..settings import Settings
from ..stores import Store


@scene(Settings(p99_ratio=5, max_memory=384 * MIB, needs_memory_engine=True))
async def full_cache(store: Store) -> None:
    """A full cache in a container of 512 MiB is reloaded with values of 100 KB."""
    await operate(store, "cache", "add", "--prefix", "noisy:")
    await store.admin("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    await fill(store, (("SETRANGE", f"noisy:old:{n}", 100 * KB, "x") for n in range(3400)), batch_size=100)
    async with bad_day(store):
        await pipe(store, Bulk(value_bytes=100 * KB, total_bytes=300 * MB))


@scene(Settings(p99_ratio=5, noisy_errors=None, max_memory=256 * MIB, needs_memory_engine=True))
async def runaway_producer(store: Store) -> None:
    """A queue without workers, in its own shard with a quota, grows until its writes are refused."""
    def pushes(count: int, size: int) -> list[Command]:
        return [("LPUSH", "noisy:queue", value(size)) for _ in range(count)]

    async def used_memory() -> int:
        return int((await store.admin("INFO", "memory")).split(b"used_memory:")[1].split()[0])

    await split_off_noisy(store)
    await operate(store, "quota", "set", "200mb", "--prefix", "noisy:")
    with closing(store.noisy()) as client, suppress(Refused):
        while await used_memory() < 0.93 * store.settings.max_memory:
            await client.pipeline(pushes(20, 100 * KB))
    async with bad_day(store):
        await gather(workers(store, 8, lambda: pushes(15, KB), seconds=8), diagnose(store, after=7))


@scene()
async def slow_subscriber(store: Store) -> None:
    """One subscriber on each node stops reading, while up to 20 MB/s are published."""
    with ExitStack() as subscribers:
        for node in store.nodes:
            await subscribers.enter_context(closing(Redis(node.port, "noisy"))).call("SUBSCRIBE", "news")
        async with bad_day(store):
            await workers(store, 10, lambda: [("PUBLISH", "news", value(100 * KB))], seconds=5, pause=0.05)


@scene()
async def slow_reader(store: Store) -> None:
    """A worker requests 3,000 values of 100 KB in one pipeline, and hangs before it reads them."""
    await fill(store, (("SET", f"noisy:{n}", value(100 * KB)) for n in range(100)))
    async with bad_day(store):
        with closing(store.noisy()) as client:
            await client.send(b"".join(encode("GET", f"noisy:{n % 100}") for n in range(3000)))
            await gather(sleep(8), diagnose(store))


@scene(Settings(p99_ms=250), control=None)
async def slow_http_readers(store: Store) -> None:
    """150 HTTP clients each request a value of 8 MB, and hang before they read it."""
    # A value must exceed the kernel's socket buffers, or the node would not have to hold the response.
    await fill(store, (("SET", f"noisy:{n}", value(MB) * 8) for n in range(5)), batch_size=1)
    # The hung clients would not notice if their request were invalid.
    with closing(Http(store.leader.port, "noisy")) as client:
        await client.call("GET", "noisy:0")
    async with bad_day(store):
        with ExitStack() as readers:
            for n in range(150):
                await readers.enter_context(closing(Http(store.leader.port, "noisy"))).send("GET", f"noisy:{n % 5}")
            await gather(sleep(8), diagnose(store))
