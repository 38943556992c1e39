"""Scenes in which requests and replies exceed the buffer pool."""

from asyncio import gather
from collections.abc import Awaitable
from contextlib import closing

from .. import KB, MB, MIB
from ..clients import FAILED, Http, Redis, encode, text_of, value
from ..loads import fill
from ..measurement import beside_victim
from ..scene import scene
from ..settings import Settings
from ..stores import Store


async def count_error(store: Store, work: Awaitable[None]) -> None:
    try:
        await work
    except FAILED as error:
        store.results.noisy_errors[text_of(error)] += 1


@scene(Settings(max_memory=480 * MIB))
async def whole_pipelines(store: Store) -> None:
    """Four clients each write 100 MB of SETs and GETs before they read 100 MB of replies, as redis-py does."""
    pairs = 1000

    async def run(key: str) -> None:
        with closing(store.noisy()) as client:
            await client.send((encode("SET", key, value(100 * KB)) + encode("GET", key)) * pairs)
            assert client.writer is not None
            await client.writer.drain()
            for _ in range(2 * pairs):
                await client.read()

    async with beside_victim(store):
        await gather(*(count_error(store, run(f"noisy:{n}")) for n in range(4)))


@scene(control=None)
async def large_reads(store: Store) -> None:
    """40 HTTP clients and then 40 Redis clients read a value of 25 MB at the same time."""
    async def over_http() -> None:
        with closing(Http(store.leader.port, "noisy")) as client:
            await client.call("GET", "noisy:large")

    async def over_redis() -> None:
        with closing(Redis(store.leader.port, "noisy")) as client:
            await client.call("GET", "noisy:large", timeout=60)

    await fill(store, iter([("SET", "noisy:large", value(MB) * 25)]))
    async with beside_victim(store):
        for read in over_http, over_redis:
            await gather(*(count_error(store, read()) for _ in range(40)))
