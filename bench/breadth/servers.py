"""The running servers of one side of a row, their connections and their data."""

import functools
import random
import ssl
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from typing import Any, Protocol, TypeVar

from kit.certificates import certify
from kit.cluster import Cluster
from kit.folders import Folder, dispose
from kit.node import Node
from kit.polling import until

from .clients import Batch, Command, Connection, Pipeline, batches
from .meter import Meter
from .options import Options

# Returns the commands that fill an empty server.
Data = Callable[[], Iterable[Command]]
C = TypeVar("C", bound=Connection)


class Closable(Protocol):
    def close(self) -> None: ...


def nothing() -> list[Command]:
    return []


@functools.lru_cache(maxsize=1)
def encoded(data: Data) -> list[Batch]:
    """Both sides load the same random data."""
    random.seed(0)
    return list(batches(data()))


class Servers(ABC):
    is_quorate = False
    # The leader or primary. Set by `start`.
    leader: Node

    def __init__(self, program: str, options: Options, flags: Sequence[str], size: int, has_tls: bool) -> None:
        self.folder = Folder("quorate-breadth-")
        self.work = self.folder.path
        self.cluster = Cluster(program, folder=self.work)
        self.options = options
        self.effort = options.effort
        self.flags = flags
        self.size = size
        self.meter = Meter(self.cluster.members, self.effort)
        self.connections: list[Closable] = []
        # What `prepare` has loaded, or None if a row has changed it.
        self.data: Data | None = None
        self.tls: ssl.SSLContext | None = None
        if has_tls:
            certify(self.work, "node")
            self.tls = ssl.create_default_context(cafile=self.work / "ca.pem")

    @abstractmethod
    def launch(self) -> None:
        """Adds the members to `cluster`, and waits until all of them serve requests."""

    @abstractmethod
    def find_leader(self) -> Node:
        """Waits for a leader or primary."""

    def start(self) -> None:
        self.launch()
        self.leader = self.find_leader()
        self.meter.idle_rate = self.meter.measure_idle_rate(0.5)

    @property
    def replicas(self) -> list[Node]:
        return [node for node in self.cluster.members if node is not self.leader]

    @property
    def follower(self) -> Node:
        """A node other than the leader, if such a node offers current reads and writes."""
        return self.replicas[0]

    def client_port(self, node: Node) -> int:
        return node.port

    def open(self, kind: type[C], node: Node | None = None) -> C:
        """Connects to `node`, or else to the leader."""
        return kind(self.client_port(node or self.leader), self.tls)

    def connect(self, kind: type[C], node: Node | None = None) -> C:
        """Opens a connection that lasts until the end of the row."""
        connection = self.open(kind, node)
        self.connections.append(connection)
        return connection

    def call(self, *words: object, node: Node | None = None) -> Any:
        with closing((node or self.leader).resp()) as connection:
            return connection.must(*words)

    def prepare(self, data: Data) -> None:
        """Replaces all keys. Consecutive rows share their data, so a row must leave that data at about the same size."""
        if data is self.data and data is not nothing:
            return
        self.data = None
        self.call("FLUSHALL")
        commands = encoded(data)
        for node in self.cluster.members if self.effort.measures else []:
            until("the old keys are deleted", lambda: b"lazyfree_pending_objects:0" in self.call("INFO", "memory", node=node))
        self.connect(Pipeline).load_batches(commands)
        self.data = data
        self.meter.settle(0.25)  # Background cleanup can pause for 0.2 s.

    def disconnect(self) -> None:
        while self.connections:
            self.connections.pop().close()

    def restart(self) -> None:
        self.disconnect()
        self.cluster.kill()
        self.cluster.start()

    def close(self) -> None:
        self.disconnect()
        self.cluster.kill()
        dispose([self.folder])
