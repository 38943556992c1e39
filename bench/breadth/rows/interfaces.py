"""Rows that send small and large values through each interface: RESP3, pub/sub, HTTP, etcd's API, TLS and the library."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from kit.http import b64

from ..data import hashes, strings
from ..loads import Calls, Commands, Embedded, Publishing, Requests
from ..rounds import cpu_per_operation
from ..row import EMBEDDED, NEAREST, Limit, Row
from ..servers import Data, nothing
from ..values import pick, text
from .builders import commands, over_http, versioned


@dataclass(frozen=True)
class Size:
    name: str
    keys: int
    value_bytes: int
    connections: int

    @property
    def data(self) -> Data:
        return strings(self.keys, self.value_bytes)

    @property
    def shape(self) -> str:
        return f"{self.connections}x1"

    def key(self) -> str:
        return f"key:{pick(self.keys)}"

    def value(self) -> str:
        return text(self.value_bytes)

    def get(self) -> str:
        return f"GET {self.key()}"

    def set(self) -> str:
        return f"SET {self.key()} {self.value()}"

    def resp(self, operation: Callable[[], str]) -> Commands:
        return Commands(operation, connections=self.connections, depth=1, data=self.data)


SIZES = Size("small", 10_000, 16, 50), Size("large", 100, 100_000, 16)
# The gRPC client sends at most 16 KiB at once.
VERSIONED_SIZES = Size("small", 500, 16, 32), Size("large", 100, 15_000, 16)


def resp(size: Size) -> Iterator[Row]:
    for name, operation in ("get", size.get), ("set", size.set):
        yield commands(f"resp3-{name}-{size.name}", size.shape, size.data, operation, greeting=["HELLO 3"])
        yield commands(f"follower-{name}-{size.name}", size.shape, size.data, operation, follower=True)


def pubsub(size: Size) -> Iterator[Row]:
    def rows(name: str, command: str, subscription: str) -> Iterator[Row]:
        for place in "local", "remote":
            yield commands(f"{name}-{place}-{size.name}", "16x1", None, lambda: f"{command} news {size.value()}", Publishing,
                           subscription=subscription, subscribers=2, is_remote=place == "remote")

    yield from rows("publish", "PUBLISH", "SUBSCRIBE news")
    yield from rows("publish-pattern", "PUBLISH", "PSUBSCRIBE n*")
    yield from rows("spublish", "SPUBLISH", "SSUBSCRIBE news")


def http(size: Size) -> Iterator[Row]:
    def batch(operation: Callable[[], str]) -> tuple[str, ...]:
        return "POST", "/v1/commands", json.dumps({"commands": [operation().split()]})

    get, put = size.resp(size.get), size.resp(size.set)
    yield over_http(f"http-get-{size.name}", lambda: ("GET", f"/v1/kv/{size.key()}"), get)
    yield over_http(f"http-put-{size.name}", lambda: ("PUT", f"/v1/kv/{size.key()}", size.value()), put)
    yield over_http(f"http-commands-get-{size.name}", lambda: batch(size.get), get)
    yield over_http(f"http-commands-set-{size.name}", lambda: batch(size.set), put)
    yield over_http(f"hraftd-get-{size.name}", lambda: ("GET", f"/key/{size.key()}"), get)
    yield over_http(f"hraftd-post-{size.name}", lambda: ("POST", "/key", json.dumps({size.key(): size.value()})), put)


def etcd(size: Size) -> Iterator[Row]:
    def pod() -> str:
        return f"/pods/{pick(size.keys):04}"

    def calls(method: str, *rest: tuple[int, str], watchers: int = 0) -> Calls:
        return Calls(method, lambda: [(1, pod()), *rest], connections=size.connections, depth=1, watchers=watchers, keys=size.keys,
                     value_bytes=size.value_bytes)

    def gateway(method: str, **request: str) -> Requests:
        return requests(lambda: ("POST", f"/v3/kv/{method}", json.dumps({"key": b64(pod()), **request})))

    def requests(request: Callable[[], tuple[str, ...]]) -> Requests:
        return Requests(request, connections=size.connections, setup=get.put_keys)

    get, put = calls("KV/Range"), calls("KV/Put", (2, size.value()))
    gateway_get, gateway_put = gateway("range"), gateway("put", value=b64(size.value()))
    yield versioned(f"etcd-put-{size.name}", put)
    yield versioned(f"etcd-get-{size.name}", get)
    yield versioned(f"etcd-watch-{size.name}", calls("KV/Put", (2, size.value()), watchers=2))
    yield versioned(f"etcd-gateway-put-{size.name}", gateway_put)
    yield versioned(f"etcd-gateway-get-{size.name}", gateway_get)
    yield versioned(f"http-versioned-put-{size.name}", requests(lambda: ("PUT", f"/v1/versioned/keys/{pod()}", size.value())), gateway_put)
    yield versioned(f"http-versioned-get-{size.name}", requests(lambda: ("GET", f"/v1/versioned/keys/{pod()}")), gateway_get)


def tls(size: Size) -> Iterator[Row]:
    for name, operation in ("get", size.get), ("set", size.set):
        yield commands(f"tls-{name}-{size.name}", size.shape, size.data, operation, ours="tls", peer="Valkey, TLS")


def embedded(operation: str, size: Size, equivalent: Commands, limit: Limit = EMBEDDED) -> Row:
    """`operation` is implemented in library.rs."""
    load = Embedded(operation, size.keys, size.value_bytes, connections=size.connections, data=equivalent.data)
    return Row(f"library-{operation}-{size.name}", cpu_per_operation(load, equivalent), "library", limit=limit)


def library(size: Size) -> Iterator[Row]:
    yield embedded("get", size, size.resp(size.get))
    yield embedded("set", size, size.resp(size.set))
    yield embedded("query", size, size.resp(lambda: f"STRLEN {size.key()}"))
    yield embedded("transaction", size, size.resp(lambda: f"MULTI; {size.set()}; INCR writes; EXEC"))
    yield embedded("rpush-lpop", size, size.resp(lambda: "RPUSH queue:{0} {1} | LPOP queue:{0}".format(pick(size.keys), size.value())))
    history = lambda: f"MULTI; {size.set()}; XADD history MAXLEN ~ 100 * value {size.value()}; EXEC"
    yield embedded("versioned-put", size, size.resp(history), NEAREST)


def each(rows: Callable[[Size], Iterator[Row]], sizes: tuple[Size, ...] = SIZES) -> list[Row]:
    return [row for size in sizes for row in rows(size)]


ROWS = [
    *each(resp),
    commands("resp3-hgetall-100", "50x2", hashes, lambda: f"HGETALL profile:{pick(2000)}", greeting=["HELLO 3"]),
    *each(pubsub),
    commands("publish-remote-pipelined", "16x16", nothing, lambda: f"PUBLISH news {text(200)}", Publishing, subscribers=2, is_remote=True),
    commands("publish-remote-200", "4x1", nothing, lambda: f"PUBLISH news {text(200)}", Publishing, subscribers=200, is_remote=True),
    commands("publish-from-follower", "16x1", nothing, lambda: f"PUBLISH news {text(200)}", Publishing, subscribers=2, is_remote=True, follower=True),
    *each(http),
    over_http("http-keys-100", lambda: ("GET", "/v1/keys?limit=100"), SIZES[0].resp(lambda: "SCAN 0 COUNT 100")),
    *each(etcd, VERSIONED_SIZES),
    versioned("etcd-lease-grant", Calls("Lease/LeaseGrant", lambda: [(1, 3600)], keys=0)),
    *each(tls),
    *each(library),
    embedded("hgetall", Size("10", 20_000, 0, 50), Commands(lambda: f"HGETALL user:{pick(20_000)}", connections=50, depth=1, data=hashes)),
]
