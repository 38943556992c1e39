"""One request of a case: its connections, and what it costs the nodes."""

import json
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from typing import Any

from kit import polling
from kit.http import http_
from kit.resp import ReplyError

from .fronts import Front, GrpcFront, HttpFront, JsonFront, RespFront, to_json
from .limit import GRPC, HTTP, RESP, Refusal
from .nodes import Nodes
from .wire import DEADLINE_SECONDS, Command, Grpc, Http, Resp, checked


def pieces(size: int, most: int) -> list[int]:
    """Splits `size` into nearly equal parts of at most `most`."""
    count = -(-size // most)
    return [size // count + (at < size % count) for at in range(count)]


def names(count: int, length: int = 8, first: int = 0) -> list[bytes]:
    """Returns distinct names in ascending order. They differ only at their ends, which makes comparing them expensive."""
    return [b"%0*x" % (length, number) for number in range(first, first + count)]


def chunks(items: Sequence[Any], count: int) -> Iterator[Sequence[Any]]:
    return (items[at:at + count] for at in range(0, len(items), count))


def concurrently(work: Callable[[Any], Any], items: Sequence[Any]) -> list[Any]:
    """Gives each client a thread. A client that waited for another would be evicted as stalled."""
    with ThreadPoolExecutor(len(items)) as threads:
        return list(threads.map(work, items))


def until(what: str, question: Callable[[], object]) -> None:
    polling.until(what, question, DEADLINE_SECONDS)


def as_resp(reply: Any) -> Any:
    """Converts a reply of /v1/commands to its RESP2 form."""
    match reply:
        case str():
            return reply.encode()
        case list():
            return list(map(as_resp, reply))
        case {"status": status}:
            return status
        case {"error": error}:
            return ReplyError(error)
        case {"map": pairs}:
            return [as_resp(item) for pair in pairs for item in pair]
    return reply


class Trial(ExitStack):
    """One run of a case. Its connections go to `node`, and are closed when the trial ends."""

    def __init__(self, nodes: Nodes, node: Any, protocol: str) -> None:
        super().__init__()
        self.nodes, self.node, self.protocol = nodes, node, protocol
        self.link = self.resp()
        self.start()

    def start(self) -> None:
        """Starts the measurement, so that the nodes' earlier work does not count."""
        self.nodes.settle()
        self.started = self.nodes.seconds()

    def resp(self, is_slow: bool = False) -> Resp:
        link = self.enter_context(closing(self.nodes.resp(self.node, is_slow)))
        if self.nodes.database:
            link.ask("SELECT", self.nodes.database)
        return link

    def stranger(self) -> Resp:
        return self.enter_context(closing(Resp(self.node.port)))

    def http(self, is_slow: bool = False) -> Http:
        return self.enter_context(closing(Http(self.node.port, is_slow)))

    def grpc(self, is_slow: bool = False) -> Grpc:
        return self.enter_context(closing(Grpc(self.node.port, is_slow)))

    def front(self) -> Front:
        return RespFront(self.link) if self.protocol == RESP else self.watching_front()

    def watching_front(self, is_slow: bool = False) -> GrpcFront | HttpFront | JsonFront:
        if self.protocol == GRPC:
            return GrpcFront(self.grpc(is_slow))
        return (HttpFront if self.protocol == HTTP else JsonFront)(lambda: self.http(is_slow))

    def run(self, commands: Sequence[Command], **options: object) -> list[Any]:
        """Runs Redis commands over this trial's protocol. `options` are fields of /v1/commands."""
        if self.protocol == RESP:
            return self.link.run(commands)
        body = {"commands": [[word.decode() if isinstance(word, bytes) else word for word in command] for command in commands], **options}
        body |= {"db": self.nodes.database} if self.nodes.database else {}
        replies = as_resp(json.loads(self.http().ask("POST", "/v1/commands", to_json(body)))["replies"])
        return [checked(reply) for reply in replies]

    def ask(self, *command: bytes | str | int) -> Any:
        return self.run([command])[0]

    def info(self, name: str) -> int:
        return self.nodes.info(self.node, name)

    def watchers(self) -> int:
        lines = http_("GET", self.node.port, "/metrics").body.decode().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("quorate_versioned_watchers "))

    def prepare(self, commands: Sequence[Command]) -> None:
        """Runs setup commands, which must succeed at any size, and then restarts the measurement."""
        try:
            for some in chunks(commands, 16):
                self.link.run(some)
        except Refusal as refusal:
            raise AssertionError(f"the preparation was refused: {refusal}") from None
        self.start()


def clear(nodes: Nodes) -> None:
    """Removes the data that a trial has left."""
    link = nodes.links[0]
    for node in nodes.all[:3]:
        # Two connections remain: the probe and the connection that sends INFO.
        until("the connections have ended", lambda: nodes.info(node, "connected_clients") <= 2 and not nodes.info(node, "blocked_clients"))
    link.must("FLUSHALL")
    link.must("FUNCTION", "FLUSH")
    reply = link.must("VKV.DEL", b"\0", "TO", b"\0")
    link("VKV.COMPACT", next(item for item in reply if isinstance(item, int)))
    until("the memory is free", lambda: all(nodes.info(node, "lazyfree_pending_objects") == 0 for node in nodes.all[:3]))
