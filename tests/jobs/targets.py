"""The deployments that the applications run against. A *host* is a list of server processes that fail together."""

import abc
import contextlib
import os
import shutil
from pathlib import Path
from typing import Any

from kit.errors import Failed
from kit.faults import dropping, mark_connections, own_group, partitioned
from kit.folders import home
from kit.http import http_
from kit.node import Node
from kit.polling import until

from .cluster import QueueCluster

MASTER_NAME = "jobs"
# With Sentinel's default of 30 seconds, none of the faults would cause a failover.
DOWN_AFTER_MS = 1000
FAILOVER_TIMEOUT_MS = 5000


class Target(abc.ABC):
    folder: str
    hosts: list[list[Node]]
    # If the clients use Sentinel, the comma-separated addresses of the sentinels.
    sentinels = ""

    @abc.abstractmethod
    def producer_node(self) -> Node:
        """Returns the server that the producers use."""

    def worker_node(self) -> Node:
        return self.producer_node()

    def prepare(self, role: str) -> str:
        """Waits until the deployment is healthy, gives the workers' node `role` if possible, and returns the node's actual role."""
        self.worker_node()
        return "primary"

    def sides(self) -> tuple[list[Node], list[Node]]:
        """Returns the servers of the workers' host, and all other servers."""
        node = self.worker_node()
        return next(host for host in self.hosts if node in host), [server for host in self.hosts if node not in host for server in host]

    def partition(self) -> contextlib.AbstractContextManager[None]:
        return partitioned(*self.sides())

    def majority(self) -> list[Node]:
        return self.sides()[1]


class Quorate(Target):
    """Three nodes. The producers' node is never killed, so jobs continue to arrive while the workers' node is dead."""

    def __init__(self, binary: str, engine: str) -> None:
        self.cluster = QueueCluster(binary, "--engine", engine).form_for_growth()
        self.folder = self.cluster.folder
        self.hosts = [[node] for node in self.cluster.members]

    def producer_node(self) -> Node:
        return self.cluster.members[0]

    def worker_node(self) -> Node:
        return self.cluster.members[2]

    def prepare(self, role: str) -> str:
        self.cluster.wait()
        leader = self.worker_node() if role == "leader" else self.producer_node()

        def is_leading() -> bool:
            if self.cluster.role_of(leader) != "leader":
                http_("POST", leader.port, "/v1/cluster/transfer", f'{{"to":"{leader.name}"}}')
            return self.cluster.role_of(leader) == "leader"
        until(f"{leader.name} is the leader", is_leading)
        return role


class ValkeyServer(Node):
    def __init__(self, name: str, folder: str, settings: list[str], *flags: str) -> None:
        binary = shutil.which(os.environ.get("QUORATE_TEST_VALKEY_SERVER", "valkey-server"))
        if not binary:
            raise Failed("valkey-server is missing: set QUORATE_TEST_VALKEY_SERVER to its path")
        super().__init__(binary, name, f"{folder}/{name}", is_control=True)
        os.mkdir(self.dir)
        # Sentinel records each failover in this file, so that a restarted server keeps its role.
        self.configuration = Path(self.dir, "valkey.conf")
        self.configuration.write_text("\n".join(["bind 127.0.0.1", f"port {self.port}", f'dir "{self.dir}"', *settings, ""]))
        self.flags = [str(self.configuration), *flags]
        self.prefix = own_group(self)
        mark_connections(self)


def start_valkey(name: str, folder: str, *settings: str) -> Node:
    return ValkeyServer(name, folder, ["appendonly yes", "appendfsync always", *settings]).start()


def ask(server: Node, *command: str) -> Any:
    with contextlib.closing(server.resp()) as connection:
        return connection.must(*command)


class SingleValkey(Target):
    """One server has no peers, so a partition separates the server from its clients, and a stall freezes the server itself."""

    def __init__(self) -> None:
        self.folder = home()
        print(f"data and logs: {self.folder}")
        self.server = start_valkey("valkey", self.folder)
        self.hosts = [[self.server]]

    def producer_node(self) -> Node:
        until("Valkey has loaded its data", lambda: ask(self.server, "PING"))
        return self.server

    def partition(self) -> contextlib.AbstractContextManager[None]:
        return dropping([f"-m multiport --ports {self.server.port}"])

    def majority(self) -> list[Node]:
        return [self.server]


class ValkeyWithSentinel(Target):
    """Three hosts, each with a server and a sentinel. All clients use the current primary."""

    def __init__(self) -> None:
        self.folder = home()
        print(f"data and logs: {self.folder}")
        primary = start_valkey("valkey1", self.folder)
        servers = [primary, *(start_valkey(f"valkey{number}", self.folder, f"replicaof 127.0.0.1 {primary.port}") for number in (2, 3))]
        settings = [
            f"sentinel monitor {MASTER_NAME} 127.0.0.1 {primary.port} 2",
            f"sentinel down-after-milliseconds {MASTER_NAME} {DOWN_AFTER_MS}",
            f"sentinel failover-timeout {MASTER_NAME} {FAILOVER_TIMEOUT_MS}",
        ]
        self.hosts = [[server, ValkeyServer(f"{server.name}-sentinel", self.folder, settings, "--sentinel").start()] for server in servers]
        self.sentinels = ",".join(sentinel.addr for _, sentinel in self.hosts)

    def is_healthy_primary(self, server: Node) -> bool:
        view = f"status=ok,address={server.addr},slaves=2,sentinels=3".encode()
        has_replicas = ask(server, "INFO", "replication").count(b"state=online") == 2
        return has_replicas and all(view in ask(sentinel, "INFO", "sentinel") for _, sentinel in self.hosts)

    def producer_node(self) -> Node:
        return until("all sentinels report a primary with two replicas", lambda: [it for it, _ in self.hosts if self.is_healthy_primary(it)])[0]
