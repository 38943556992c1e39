"""The clients that send the workloads of `compare`. Each batch is one write, so the scheduler hardly affects how a node batches requests."""

import http.client
import itertools
import json
import shlex
import socket
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass
from typing import Any

from counts.nodes import DEADLINE_SECONDS
from grpc_load import Connection, frame, integer, string, update
from kit.errors import Failed
from kit.http import b64
from kit.resp import ReplyError, Resp

# A string is split into arguments by the rules of a shell.
Command = str | Sequence[object]
# Sends the requests of one run, and checks the responses.
Workload = Callable[[], None]
DEPTH = 100


def arguments(command: Command) -> Sequence[object]:
    return shlex.split(command) if isinstance(command, str) else command


def contains_error(reply: Any) -> bool:
    return isinstance(reply, ReplyError) or (isinstance(reply, list) and any(map(contains_error, reply)))


def execute(link: Resp, commands: Sequence[Command]) -> None:
    """Sends pipelines. Fails for any error, even inside the reply to EXEC, and for a search that finds nothing and thus measures nothing."""
    requests = [arguments(command) for command in commands]
    for request, reply in zip(requests, link.pipe(requests, DEPTH), strict=True):
        if contains_error(reply) or (request[0] == "FT.SEARCH" and reply[0] == 0):
            raise Failed(f"{' '.join(map(str, request))[:200]} has returned {str(reply)[:200]}")


class Family(ABC):
    """Requests whose instructions are counted together. `size` scales both the data and the number of requests."""

    engine = "memory"

    def data(self, size: int) -> Sequence[Command]:
        """The commands that store the data before the measurement."""
        return []

    def command_names(self, size: int) -> set[str]:
        """The measured commands, as `ACL CAT` names them."""
        return set()

    @abstractmethod
    def connect(self, port: int, size: int) -> AbstractContextManager[Workload]: ...


@dataclass
class Commands(Family):
    """A run consists of `size / weight` steps. `step` receives a number that increases across runs, and the size."""

    step: Callable[[int, int], Sequence[Command]]
    stored: Callable[[int], Sequence[Command]] = lambda _: []
    weight: int = 1
    engine: str = "memory"

    def data(self, size: int) -> Sequence[Command]:
        return self.stored(size)

    def command_names(self, size: int) -> set[str]:
        return {"|".join(map(str, arguments(command)[:words])).lower() for command in self.step(size, size) for words in (1, 2)}

    @contextmanager
    def connect(self, port: int, size: int) -> Iterator[Workload]:
        numbers, steps = itertools.count(size), max(size // self.weight, 1)
        with closing(Resp(port, DEADLINE_SECONDS)) as link:
            yield lambda: execute(link, [command for number in itertools.islice(numbers, steps) for command in self.step(number, size)])


class PubSub(Family):
    def command_names(self, size: int) -> set[str]:
        return {"publish", "spublish"}

    @contextmanager
    def connect(self, port: int, size: int) -> Iterator[Workload]:
        with closing(Resp(port, DEADLINE_SECONDS)) as publisher, closing(Resp(port, DEADLINE_SECONDS)) as subscriber:
            execute(subscriber, ["SUBSCRIBE room.lobby", "PSUBSCRIBE alerts.*", "SSUBSCRIBE ticker"])
            messages = [(*target.split(), b"message %060d" % number) for number in range(size * 2)
                        for target in ("PUBLISH room.lobby", "PUBLISH alerts.disk", "SPUBLISH ticker")]

            def run() -> None:
                for first in range(0, len(messages), DEPTH):
                    batch = messages[first:first + DEPTH]
                    execute(publisher, batch)
                    if Counter(subscriber.read()[-1] for _ in batch) != Counter(message[-1] for message in batch):
                        raise Failed("the subscriber has received other messages than were published")
            yield run


class BatchingConnection(Connection):
    """Holds frames back until it waits for a response."""

    unsent = b""

    def send(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.unsent += frame(kind, flags, stream, payload)

    def receive(self) -> None:
        self.socket.sendall(self.unsent)
        self.unsent = b""
        super().receive()


class Grpc(Family):
    @contextmanager
    def connect(self, port: int, size: int) -> Iterator[Workload]:
        connection, numbers = BatchingConnection(port), itertools.count(1)
        prefix = string(1, b"/services/") + string(2, b"/services0")

        def run() -> None:
            for number in itertools.islice(numbers, size // 10):
                keys = [b"/services/zone-%d/endpoint-%d" % (number % 5, offset) for offset in range(5)]
                value, last = b"address %0300d" % number, b"last of step %d." % number
                connection.call("Lease/LeaseGrant", integer(1, 9000) + integer(2, number))
                connection.call("KV/Put", *(string(1, key) + string(2, b"starting") + integer(3, number) for key in keys))
                connection.call("KV/Txn", *(update(key, value) for key in keys[1:]))
                connection.call("KV/Range", *(string(1, key) for key in keys[1:] * 2), expected=value)
                connection.call("KV/Range", prefix + integer(3, 10), expected=b"/services/zone-")
                connection.call("KV/DeleteRange", string(1, keys[1]))
                connection.call("Lease/LeaseKeepAlive", integer(1, number))
                connection.call("Lease/LeaseRevoke", integer(1, number))
                connection.call("KV/Put", string(1, b"/services/last") + string(2, last))
                connection.await_text(watch, last)

        with connection.socket, connection.input:
            watch = connection.watch(prefix)
            yield run


class Http(Family):
    @contextmanager
    def connect(self, port: int, size: int) -> Iterator[Workload]:
        def request(method: str, path: str, body: str = "", expected: str = "") -> None:
            link.sendall(f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
            with http.client.HTTPResponse(link) as response:
                response.begin()
                text = response.read().decode()
            # /v1/commands reports a failed command in the body.
            if response.status >= 300 or expected not in text or '"error"' in text:
                raise Failed(f"{method} {path} has returned {response.status}: {text[:200]}")

        def run() -> None:
            for number in range(size // 10):
                key, value = f"article-{number}", f"{number:0250}"
                request("PUT", f"/v1/kv/{key}", value)
                request("GET", f"/v1/kv/{key}", expected=value)
                request("GET", "/v1/keys?prefix=article-&limit=5", expected=key)
                request("POST", "/v1/commands", json.dumps({"commands": [["SET", key, value], ["GET", key]]}), expected=value)
                request("DELETE", f"/v1/kv/{key}")
                request("PUT", f"/v1/versioned/keys/{key}", value)
                request("GET", f"/v1/versioned/keys/{key}")
                request("POST", "/v3/kv/put", json.dumps({"key": b64(key), "value": b64(value)}))
                request("POST", "/v3/kv/range", json.dumps({"key": b64(key)}), expected=b64(value))

        with socket.create_connection(("127.0.0.1", port), DEADLINE_SECONDS) as link:
            yield run
