"""Scenes without a noisy client, in which only the disks or the CPUs are slow."""

import statistics
from asyncio import gather, sleep
from contextlib import closing
from time import monotonic

from .. import MB
from ..clients import Redis, until
from ..commands import diagnose
from ..measurement import bad_day, beside_victim
from ..scene import scene
from ..server import Server
from ..settings import Settings
from ..stores import Etcd, Store


@scene()
async def calm(store: Store) -> None:
    """Nothing happens. If this scene fails, the host is too busy."""
    async with bad_day(store):
        await sleep(4)


@scene(Settings(p99_ratio=1.5, elections=1))
async def disk_stalls(store: Store) -> None:
    """Disks stall for 1.5 s: first the disk of a follower without clients, then the leader's disk, then all disks."""
    async with bad_day(store):
        for nodes in store.nodes[2:], store.nodes[:1], store.nodes:
            for node in nodes:
                node.disk.stall(1.5)
            await sleep(2.5)


@scene(Settings(p99_ratio=1.5, elections=1))
async def long_stall(store: Store) -> None:
    """All disks stall for 4 s, as when they share one storage service. There is no other load."""
    async with bad_day(store):
        for node in store.nodes:
            node.disk.stall(4)
        await sleep(5)


@scene(Settings(elections=1), control=None)
async def gray_disk(store: Store) -> None:
    """Only the leader's syncs take 250 to 350 ms. The two healthy members could serve without it."""
    async def write_ms(client: Redis) -> float:
        began = monotonic()
        await until(lambda: client.call("SET", "shop:probe", 1))
        return 1000 * (monotonic() - began)

    async with bad_day(store):
        store.leader.disk.slow_down(store.options.disk_mb * MB, least_ms=250, most_ms=350)
        await gather(sleep(10), diagnose(store, rf"{store.leader.name} disk +(advice|WRONG)"))
        with closing(Redis(store.nodes[1].port, "shop")) as client:
            store.results.aim("victim: median write after 10 s, ms", statistics.median([await write_ms(client) for _ in range(5)]), most=100)


@scene(Settings(p99_ratio=1.5), control=Etcd)
async def cpu_quota(store: Store) -> None:
    """Each node runs for only 25 ms of every 100 ms, like a throttled container."""
    async def throttle(node: Server, delay: float) -> None:
        await sleep(delay)
        for _ in range(60):
            await node.pause(0.075)
            await sleep(0.025)

    async with beside_victim(store):
        await gather(*(throttle(node, n * 0.033) for n, node in enumerate(store.nodes)))


@scene(Settings(p99_ratio=1.5, elections=None), control=Etcd)
async def pauses(store: Store) -> None:
    """The leader's machine pauses four times for 600 ms, as on an overcommitted host."""
    async with beside_victim(store):
        for _ in range(4):
            await until(store.find_leader)
            await store.leader.pause(0.6)
            await sleep(1)
