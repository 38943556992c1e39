"""Workloads in which clients run in lockstep: in each turn, every connection sends its requests, and then every connection reads."""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import KW_ONLY, dataclass
from typing import Any

from kit.errors import Failed
from kit.resp import ReplyError, Resp

from .clients import Batch, Command, Http, Pipeline, encode
from .grpc_client import Grpc, Message, protobuf
from .servers import Data, Servers
from .sides import Library
from .values import text

# A function that sends the requests built by `Load.requests`, and returns the size of the replies.
Turn = Callable[[Any], int]


@dataclass(kw_only=True)
class Load(ABC):
    """In a turn, each of `connections` performs `depth` operations."""

    connections: int = 16
    depth: int = 8
    data: Data | None = None

    @property
    def operations(self) -> int:
        return self.connections * self.depth

    @abstractmethod
    def requests(self) -> Any:
        """Prepares the requests of a turn in advance, so that the client is fast while the servers are measured."""

    @abstractmethod
    def open(self, servers: Servers) -> Iterator[Turn]:
        """Connects the clients, and yields once. Any code after the `yield` runs when the row ends."""

    @contextmanager
    def running(self, servers: Servers) -> Iterator[Turn]:
        if self.data:
            servers.prepare(self.data)
        yield from self.open(servers)


def exchange(connections: Sequence[Pipeline], steps: Sequence[Sequence[Batch]]) -> int:
    lines = 0
    for step in steps:
        for connection, (data, _) in zip(connections, step, strict=True):
            connection.send(data)
        lines += sum(connection.receive(replies) for connection, (_, replies) in zip(connections, step, strict=True))
    return lines


@dataclass
class Commands(Load):
    """Redis commands. `operation` returns the text of one operation, in which `;` separates commands and `|` waits for the replies."""

    operation: Callable[[], str]
    # Commands that each connection sends once.
    greeting: Sequence[Command] = ()
    follower: bool = False

    def requests(self) -> Any:
        def steps() -> list[Batch]:
            pipeline = ";".join([self.operation() for _ in range(self.depth)])
            return [(b"".join(map(encode, step.split(";"))), step.count(";") + 1) for step in pipeline.split("|")]

        return list(zip(*[steps() for _ in range(self.connections)], strict=True))

    def connect(self, servers: Servers) -> list[Pipeline]:
        connections = [servers.connect(Pipeline, servers.follower if self.follower else None) for _ in range(self.connections)]
        for connection in connections:
            connection.load(self.greeting)
        return connections

    def open(self, servers: Servers) -> Iterator[Turn]:
        connections = self.connect(servers)
        yield lambda steps: exchange(connections, steps)


class Reconnecting(Commands):
    """Each turn uses new connections."""

    def open(self, servers: Servers) -> Iterator[Turn]:
        def turn(steps: Any) -> int:
            connections = [servers.open(Pipeline) for _ in range(self.connections)]
            lines = exchange(connections, steps)
            for connection in connections:
                connection.close()
            return lines

        yield turn


@dataclass
class Publishing(Commands):
    """Commands that each send one message to every subscriber."""

    subscription: str = "SUBSCRIBE news"
    subscribers: int = 1
    # Whether the subscribers are divided among the followers or replicas, instead of sharing the publishers' node.
    is_remote: bool = False
    events: str = ""

    def open(self, servers: Servers) -> Iterator[Turn]:
        publishers = self.connect(servers)
        servers.call("CONFIG", "SET", "notify-keyspace-events", self.events)
        nodes = servers.replicas if self.is_remote else [servers.leader]
        subscribers = [servers.connect(Pipeline, nodes[number % len(nodes)]) for number in range(self.subscribers)]
        for subscriber in subscribers:
            subscriber.load([self.subscription])
        yield lambda steps: exchange(publishers, steps) + sum(subscriber.receive(self.operations) for subscriber in subscribers)
        servers.call("CONFIG", "SET", "notify-keyspace-events", "")


@dataclass
class WorkerWakeups(Commands):
    """Commands that each wake one blocked worker."""

    blocking: str = "BLPOP jobs 0"

    def open(self, servers: Servers) -> Iterator[Turn]:
        producers = self.connect(servers)
        workers = [servers.connect(Pipeline) for _ in range(self.operations)]

        def turn(steps: Any) -> int:
            for worker in workers:
                worker.send(encode(self.blocking))
            time.sleep(0.002)  # Most workers should block before the jobs arrive.
            return exchange(producers, steps) + sum(worker.receive(1) for worker in workers)

        yield turn


class Scanning(Commands):
    """Complete iterations with a cursor. `operation` contains `{cursor}`, and `depth` is the number of elements."""

    def requests(self) -> Any:
        return self.operation()

    def open(self, servers: Servers) -> Iterator[Turn]:
        connection = servers.connect(Pipeline)

        def turn(command: str) -> int:
            cursor, lines = b"0", 0
            while cursor != b"0" or not lines:
                connection.send(encode(command.format(cursor=cursor.decode())))
                _, _, cursor, header = (connection.take_until(b"\r\n") for _ in range(4))
                for _ in range(2 * int(header[1:])):
                    connection.take_until(b"\r\n")
                lines += int(header[1:]) + 1
            return lines

        yield turn


@dataclass
class Binary(Commands):
    """Single commands with binary arguments or replies. The word PAYLOAD stands for each server's own DUMP of the key `dumped`."""

    dumped: str = ""

    def requests(self) -> Any:
        return [[self.operation().split() for _ in range(self.depth)] for _ in range(self.connections)]

    def open(self, servers: Servers) -> Iterator[Turn]:
        payload = servers.call("DUMP", self.dumped)
        connections = [servers.leader.resp() for _ in range(self.connections)]
        servers.connections += connections

        def turn(pipelines: Any) -> int:
            for connection, commands in zip(connections, pipelines, strict=True):
                connection.socket.sendall(b"".join(Resp.pack([payload if it == "PAYLOAD" else it for it in words]) for words in commands))
            replies = [connection.read() for connection in connections for _ in range(self.depth)]
            if errors := [reply for reply in replies if reply is None or isinstance(reply, ReplyError)]:
                raise Failed(f"the reply was {errors[0]}")
            return len(replies)

        yield turn


@dataclass
class Requests(Load):
    """HTTP requests with keep-alive and without pipelining. `request` returns the method, the path and optionally the body."""

    request: Callable[[], Sequence[str]]
    _: KW_ONLY
    connections: int = 50
    depth: int = 1
    # Creates the keys that `data` cannot create.
    setup: Callable[[Servers], None] | None = None

    def requests(self) -> Any:
        return [Http.request(*self.request()) for _ in range(self.connections)]

    def open(self, servers: Servers) -> Iterator[Turn]:
        if self.setup:
            self.setup(servers)
        connections = [servers.connect(Http) for _ in range(self.connections)]

        def turn(requests: Any) -> int:
            for connection, request in zip(connections, requests, strict=True):
                connection.send(request)
            return sum(len(connection.response()) for connection in connections)

        yield turn


@dataclass
class Calls(Load):
    """Calls of etcd's API on `keys` versioned keys. `message` returns the fields of a request, and each watcher receives every put."""

    method: str
    message: Callable[[], Message]
    _: KW_ONLY
    connections: int = 4
    watchers: int = 0
    keys: int = 2000
    value_bytes: int = 200

    def requests(self) -> Any:
        return [[protobuf(self.message()) for _ in range(self.depth)] for _ in range(self.connections)]

    def put_keys(self, servers: Servers) -> None:
        loader, step = servers.connect(Grpc), max(1, 8000 // self.value_bytes)
        for first in range(0, self.keys, step):
            loader.start("KV/Put", [protobuf([(1, f"/pods/{number:04}"), (2, text(self.value_bytes))]) for number in range(first, first + step)])
            loader.receive(step)

    def open(self, servers: Servers) -> Iterator[Turn]:
        self.put_keys(servers)
        watchers = [servers.connect(Grpc, servers.follower) for _ in range(self.watchers)]
        for watcher in watchers:
            watcher.start("Watch/Watch", [protobuf([(1, [(1, "/pods/"), (2, "/pods0")])])], flags=0)
            watcher.receive_events(b"\x18\x01", 1)  # The field `created` is true.
        callers = [servers.connect(Grpc) for _ in range(self.connections)]

        def turn(requests: Any) -> int:
            for caller, messages in zip(callers, requests, strict=True):
                caller.start(self.method, messages)
            size = sum(caller.receive(self.depth) for caller in callers)
            for watcher in watchers:
                watcher.receive_events(b"/pods/", self.operations)
            return size

        yield turn


@dataclass
class Embedded(Load):
    """Calls of the library inside the leader's process. Each connection is a task, which makes its calls one after another."""

    operation: str
    keys: int
    value_bytes: int

    def requests(self) -> Any:
        return f"{self.operation} {self.connections} {self.depth} {self.keys} {self.value_bytes}\n".encode()

    def open(self, servers: Servers) -> Iterator[Turn]:
        assert isinstance(servers, Library)
        connection = Pipeline(servers.workload_ports[servers.leader.port])
        servers.connections.append(connection)
        yield lambda request: exchange([connection], [[(request, 1)]])
