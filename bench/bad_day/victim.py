"""The well-behaved application. It runs in a separate process, so that the noisy clients cannot delay its measurements."""

import asyncio
import base64
import random
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from time import monotonic

from .clients import FAILED, Redis, etcd_call, text_of, until, value

TTL_SECONDS = 5
PERIOD_SECONDS = 0.01
HOST_PROBE_SECONDS = 0.02
RENEW = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('PEXPIRE', KEYS[1], ARGV[2]) end return 0"
Loop = Awaitable[None]


@dataclass
class Observations:
    """Latencies in seconds and lost locks or leases by the kind of request, and errors by their text."""

    latencies: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    lost: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)

    def p99_ms(self, kind: str) -> float:
        latencies = sorted(self.latencies[kind])
        return 1000 * latencies[len(latencies) * 99 // 100]


class Victim:
    """Reports on `pipe` that it is ready, runs until it receives a message, and then sends its observations."""

    def __init__(self, pipe: Connection, *, speaks_redis: bool, speaks_etcd: bool) -> None:
        self.pipe = pipe
        self.speaks_redis = speaks_redis
        self.speaks_etcd = speaks_etcd
        self.is_over = False
        self.seen = Observations()

    async def repeat(self, kind: str, request: Callable[[], Awaitable[object]], period: float = PERIOD_SECONDS) -> None:
        """Repeats a request. A slow request also counts for the requests that it has delayed. The last request follows the end of the scene."""
        is_last = False
        while not is_last:
            is_last = self.is_over
            began = monotonic()
            pause = period
            try:
                await request()
            except FAILED as error:
                self.seen.errors[f"{kind}: {text_of(error)}"] += 1
                pause = min(period, 0.5)
            took = monotonic() - began
            self.seen.latencies[kind] += [took - n * period for n in range(max(1, int(took / period)))]
            while not self.is_over and (rest := began + pause - monotonic()) > 0:
                await asyncio.sleep(min(rest, 0.2))

    async def holding(self, kind: str, acquire: Callable[[], Awaitable[str | None]], renew: Callable[[str], Awaitable[bool]]) -> Loop:
        """Acquires a lock or lease, and returns its renewal loop. Without a confirmation for a whole TTL, it counts as lost."""
        token = await until(acquire)
        confirmed_at = monotonic()

        async def hold() -> None:
            nonlocal token, confirmed_at
            if token:
                has_expired = False
                try:
                    has_expired = not await renew(token)
                finally:
                    if has_expired or monotonic() > confirmed_at + TTL_SECONDS:
                        self.seen.lost[kind] += 1
                        token = None
            else:
                token = await acquire()
            confirmed_at = monotonic()

        return self.repeat(kind, hold, TTL_SECONDS / 3)

    async def redis_loops(self, port: int) -> list[Loop]:
        writer, reader, holder = (Redis(port, "shop") for _ in range(3))

        async def acquire() -> str | None:
            lock = f"shop:lock:{random.getrandbits(64)}"
            return lock if await holder.call("SET", lock, "mine", "NX", "PX", TTL_SECONDS * 1000) else None

        async def renew(lock: str) -> bool:
            return bool(await holder.call("EVAL", RENEW, 1, lock, "mine", TTL_SECONDS * 1000))

        await asyncio.gather(until(lambda: writer.call("PING")), until(lambda: reader.call("PING")))
        return [self.repeat("write", lambda: writer.call("SET", "shop:cart", value(100))),
                self.repeat("read", lambda: reader.call("GET", "shop:cart")),
                await self.holding("lock", acquire, renew)]

    async def etcd_loops(self, port: int) -> list[Loop]:
        async def acquire() -> str:
            return str((await etcd_call(port, "lease/grant", TTL=TTL_SECONDS))["ID"])

        async def renew(lease: str) -> bool:
            return int((await etcd_call(port, "lease/keepalive", ID=lease))["result"].get("TTL", 0)) > 0

        async def put() -> None:
            key = base64.b64encode(b"shop/cart").decode()
            await etcd_call(port, "kv/put", key=key, value=key)

        # On etcd, Put replaces SET as the write whose latency is reported.
        puts = self.repeat("put", put, 0.5) if self.speaks_redis else self.repeat("write", put)
        return [await self.holding("lease", acquire, renew), puts]

    async def watch_host(self) -> None:
        """Measures how late the host wakes this process, until the scene ends."""
        while not self.is_over:
            began = monotonic()
            await asyncio.sleep(HOST_PROBE_SECONDS)
            self.seen.latencies["host"].append(monotonic() - began - HOST_PROBE_SECONDS)
            self.is_over = self.pipe.poll()

    async def observe(self, ports: list[int]) -> None:
        loops: list[Loop] = [self.watch_host()]
        for port in ports:
            if self.speaks_redis:
                loops += await self.redis_loops(port)
            if self.speaks_etcd:
                loops += await self.etcd_loops(port)
        self.pipe.send("ready")
        await asyncio.gather(*loops)
        self.pipe.send(self.seen)

    def run(self, ports: list[int]) -> None:
        asyncio.run(self.observe(ports))
