"""Scenes in which many clients reconnect or retry at once."""

import random
from asyncio import create_task, sleep, to_thread
from time import monotonic

from .. import KB, tls
from ..clients import FAILED, Command, Redis, text_of, value
from ..loads import workers
from ..measurement import bad_day
from ..scene import scene
from ..settings import Settings
from ..stores import Store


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
    idle: list[Redis] = []
    success_times: list[float] = []

    def write() -> Command:
        return ("SET", f"noisy:{random.randrange(100)}", value(100 * KB))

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
        capacity = await workers(store, 20, lambda: [write()], seconds=2)
        if not capacity:
            raise TimeoutError("no write succeeded before the storm")
        requests = []
        began = due = monotonic()
        while due < began + 14:
            requests.append(create_task(request()))
            due += 1 / (capacity * (2 if due < began + 5 else 0.5))
            await sleep(due - monotonic())
        for task in requests:
            task.cancel()

    def goodput(start: float, end: float) -> float:
        return sum(start <= time - began < end for time in success_times) / (end - start)

    store.results.note("noisy: capacity, writes per second", capacity)
    store.results.aim("noisy: goodput in overload / capacity", goodput(3, 5) / capacity, least=0.4)
    store.results.aim("noisy: goodput 6 s later / demand", goodput(11, 14) / (capacity / 2), least=0.9)
