"""Scenes in which a client's commands need much CPU time."""

from asyncio import gather, sleep
from time import monotonic, time

from ..clients import Command
from ..commands import diagnose
from ..loads import fill, workers
from ..measurement import bad_day
from ..scene import scene
from ..settings import Settings
from ..stores import Store

SUM = "local sum = 0 for n = 1, ARGV[1] + 0 do sum = sum + n end return redis.call('SET', KEYS[1], sum)"


async def script_of(store: Store, seconds: float) -> Command:
    """An EVAL that computes for about `seconds` on this store and host, and then writes."""
    command = ("EVAL", SUM, 1, "noisy:sum")
    steps = 20_000_000
    began = monotonic()
    await store.admin(*command, steps)
    return (*command, int(steps * seconds / (monotonic() - began)))


@scene(Settings(p99_ratio=1))
async def big_reads(store: Store) -> None:
    """Four connections repeat KEYS on 100,000 keys, and four HGETALL on 100,000 fields."""
    await fill(store, (words for n in range(100_000) for words in (("SET", f"noisy:{n}", n), ("HSET", "noisy:hash", n, n))))
    async with bad_day(store):
        await gather(workers(store, 4, lambda: [("KEYS", "*:7777*")], seconds=5), workers(store, 4, lambda: [("HGETALL", "noisy:hash")], seconds=5))


@scene(Settings(p99_ratio=0.5))
async def slow_scripts(store: Store) -> None:
    """Sixteen connections repeat a script of 30 ms."""
    script = await script_of(store, 0.03)
    async with bad_day(store):
        rate, _ = await gather(workers(store, 16, lambda: [script], seconds=6), diagnose(store))
        store.results.aim("noisy: scripts per second", rate, least=10)


@scene(Settings(p99_ratio=1))
async def script_pipeline(store: Store) -> None:
    """One connection sends one pipeline of 800 scripts of 10 ms."""
    script = await script_of(store, 0.01)
    async with bad_day(store):
        await workers(store, 1, lambda: [script] * 800, seconds=0.1)


@scene(Settings(p99_ms=250), control=None)
async def search(store: Store) -> None:
    """Four connections repeat a search in 100,000 hashes. Then FT.DROPINDEX DD deletes the hashes."""
    await store.admin("FT.CREATE", "docs", "PREFIX", 1, "noisy:", "SCHEMA", "text", "TEXT", "n", "NUMERIC")
    await fill(store, (("HSET", f"noisy:{n}", "text", f"red shoe w{n % 999}", "n", n) for n in range(100_000)))
    async with bad_day(store):
        await workers(store, 4, lambda: [("FT.SEARCH", "docs", "red shoe", "SORTBY", "n", "DESC")], seconds=3)
        await workers(store, 1, lambda: [("FT.DROPINDEX", "docs", "DD")], seconds=1, pause=1)


@scene()
async def mass_expiry(store: Store) -> None:
    """200,000 keys expire in the same millisecond."""
    began = monotonic()
    await fill(store, (("SET", f"noisy:{n}", n) for n in range(200_000)))
    due = time() + 2 * (monotonic() - began) + 1
    await fill(store, (("PEXPIREAT", f"noisy:{n}", int(due * 1000)) for n in range(200_000)))
    await sleep(due - 2 - time())
    async with bad_day(store):
        await sleep(5)
