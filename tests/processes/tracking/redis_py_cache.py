"""Tests redis-py's client-side cache on one node while another node receives the writes."""

import sys
import time
from collections.abc import Callable
from typing import Any

import redis
from redis.cache import CacheConfig


def client(addr: str, **options: Any) -> Any:
    host, port = addr.rsplit(":", 1)
    return redis.Redis(host=host, port=int(port), socket_timeout=10, **options)


def until(read: Callable[[], object], expected: object) -> None:
    deadline = time.monotonic() + 20
    while (found := read()) != expected:
        assert time.monotonic() < deadline, f"{found!r}, expected {expected!r}"
        time.sleep(0.005)


def main(near: str, far: str) -> None:
    cached, observer, writer = client(near, protocol=3, cache_config=CacheConfig()), client(near), client(far)

    def reads_at_the_node() -> int:
        before = observer.info("stats")["keyspace_hits"]
        for _ in range(100):
            assert cached.get("k") == b"0"
        return int(observer.info("stats")["keyspace_hits"] - before)

    writer.set("k", 0)
    until(reads_at_the_node, 0)
    assert observer.info("clients")["tracking_clients"] == 1
    for number in range(1, 50):
        writer.set("k", number)
        until(lambda: cached.get("k"), str(number).encode())
    writer.hset("h", "f", "v")
    assert cached.hgetall("h") == {b"f": b"v"}
    writer.pexpire("h", 50)
    until(lambda: cached.hgetall("h"), {})
    writer.flushall()
    until(lambda: cached.get("k"), None)
    print("all is well")


main(*sys.argv[1:])
