"""Scenes in which many clients reconnect or retry at once."""

import random
from asyncio import create_task, sleep, to_thread
from time import monotonic

from .. import KB, MB, tls
from ..clients import FAILED, Command, Redis, text_of, value
from ..loads import workers
from ..measurement import bad_day
from ..scene import scene
from ..settings import Settings
from ..stores import Store

# The time in which a disk of 10 MB/s prepares and fills a log segment of 64 MiB.
SEGMENT_SECONDS = 16


@scene(Settings(tls=True))
async def reconnect_storm(store: Store) -> None:
    """1,000 clients connect at once with TLS and a password, and then disconnect at once."""
    async with bad_day(store):
        began = monotonic()
        store.results.noisy_errors["not logged in"] = await to_thread(tls.log_in_at_once, store.tools, port=store.tls_port, count=1000)
        store.results.note("noisy: seconds to connect", monotonic() - began)
        await sleep(1)


@scene(Settings(p99_ratio=1, noisy_errors=None))
async def retry_storm(store: Store) -> None:
    """Writes arrive at twice the capacity for 5 s, then at half of it for 9 s. Each has 3 attempts of one second."""
    await storm(store, value_bytes=100 * KB, overload=2)


@scene(Settings(p99_ratio=1, noisy_errors=None))
async def retry_storm_large(store: Store) -> None:
    """Like `retry-storm`, with values of 1 MB at 20 times the capacity, which fill the buffer pool."""
    await storm(store, value_bytes=MB, overload=20)


async def storm(store: Store, *, value_bytes: int, overload: int) -> None:
    idle: list[Redis] = []
    success_times: list[float] = []

    def write() -> Command:
        return ("SET", f"noisy:{random.randrange(10 * MB // value_bytes)}", value(value_bytes))

    async def request() -> None:
        for _ in range(3):
            client = idle.pop() if idle else store.noisy()
            try:
                await client.call(*write(), timeout=1)
                idle.append(client)
                success_times.append(monotonic())
                return
            except FAILED as error:
                store.results.noisy_errors[text_of(error)] += 1
                client.close()
                await sleep(0.1)

    async with bad_day(store, disk_mb=10):
        # Measure the write capacity over a whole log segment. The log fills each segment with zeros in advance, which
        # periodically uses half of the disk's bandwidth. A shorter measurement could miss that work and report twice the real
        # capacity.
        capacity = await workers(store, 2 * MB // value_bytes, lambda: [write()], seconds=SEGMENT_SECONDS)
        if not capacity:
            raise TimeoutError("no write succeeded before the storm")
        requests = []
        written = store.leader.disk.written_bytes()
        began = due = monotonic()
        while due < began + 14:
            requests.append(create_task(request()))
            due += 1 / (capacity * (overload if due < began + 5 else 0.5))
            await sleep(due - monotonic())
        for task in requests:
            task.cancel()
        written = store.leader.disk.written_bytes() - written
        store.results.note("bytes on disk / bytes acknowledged", written / (value_bytes * max(len(success_times), 1)))

    def goodput(start: float, end: float) -> float:
        return sum(start <= time - began < end for time in success_times) / (end - start)

    store.results.transcript.append(f"successes in each second: {[round(goodput(second, second + 1)) for second in range(14)]}")
    store.results.note("noisy: capacity, writes per second", capacity)
    store.results.aim("noisy: goodput in overload / capacity", goodput(3, 5) / capacity, least=0.4)
    store.results.aim("noisy: goodput 6 s later / demand", goodput(11, 14) / (capacity / 2), least=0.9)
