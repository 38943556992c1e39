"""The configurations of Quorate and its peers that rows compare."""

import os
from dataclasses import dataclass

from kit.commands import program
from kit.errors import Missing
from kit.etcd import EtcdCluster
from kit.node import Node
from kit.polling import until
from kit.ports import port

from .options import Options
from .servers import Servers


class Quorate(Servers):
    is_quorate = True

    def launch(self) -> None:
        tls = ["--tls=allow", f"--tls-cert={self.work}/node.pem", f"--tls-key={self.work}/node.key"] if self.tls else []
        for _ in range(self.size):
            self.cluster.add(*self.flags, *tls, *self.options.flags)
        self.cluster.expect_members()
        self.cluster.start()
        self.cluster.wait()

    def find_leader(self) -> Node:
        return self.cluster.leader()


class Library(Quorate):
    """Each member is a process of library.rs, which runs the workloads that it receives on a second port."""

    def launch(self) -> None:
        ports = [port() for _ in range(self.size)]
        self.workload_ports = {number: port() for number in ports}
        for number in ports:
            arguments = [f"{self.work}/{number}", self.workload_ports[number], number, *ports]
            self.cluster.add(*map(str, arguments), port_=number, is_control=True)
        self.cluster.start()
        self.cluster.wait()


class Valkey(Servers):
    """A primary and its asynchronous replicas, which all sync every write. Redis accepts the same configuration."""

    DURABLE = ["--save", "", "--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"]
    REPLICATED = ["--repl-diskless-sync-delay", "0", "--client-output-buffer-limit", "replica 0 0 0"]

    def launch(self) -> None:
        primary = self.add(*self.flags, *self.tls_flags())
        for _ in range(self.size - 1):
            self.add("--replicaof", "127.0.0.1", str(primary.port))
        self.cluster.start()
        until("the replicas are online", lambda: self.call("INFO", "replication", node=primary).count(b"state=online") == self.size - 1)
        self.await_files()

    def add(self, *flags: str) -> Node:
        node = self.cluster.add(is_control=True)
        os.mkdir(node.dir)
        node.flags = ["--bind", node.host, "--port", str(node.port), "--dir", node.dir, *self.DURABLE, *self.REPLICATED, *flags]
        return node

    def tls_flags(self) -> list[str]:
        if not self.tls:
            return []
        self.tls_port = port()
        return ["--tls-port", str(self.tls_port), "--tls-auth-clients", "no",
                "--tls-cert-file", f"{self.work}/node.pem", "--tls-key-file", f"{self.work}/node.key"]

    def await_files(self) -> None:
        def is_synced(node: Node) -> bool:
            info = self.call("INFO", node=node).decode()
            expected = "aof_enabled:1", "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"
            return all(field in info for field in expected) and "link_status:down" not in info

        until("the append-only files are complete", lambda: all(map(is_synced, self.cluster.members)))

    def find_leader(self) -> Node:
        return self.cluster.members[0]

    @property
    def follower(self) -> Node:
        return self.leader

    def client_port(self, node: Node) -> int:
        return self.tls_port if self.tls else node.port


class Etcd(Servers):
    def launch(self) -> None:
        self.cluster = self.etcd = EtcdCluster(self.work, None, count=self.size)
        self.meter.nodes = self.cluster.members

    def find_leader(self) -> Node:
        return self.cluster.members[self.etcd.leader_index()]


@dataclass(frozen=True)
class Side:
    kind: type[Servers]
    flags: str = ""
    size: int = 3
    has_tls: bool = False
    # The name of the server program, if the server is not Quorate.
    peer: str = ""

    def create(self, path: str, options: Options) -> Servers:
        return self.kind(path, options, self.flags.split(), self.size, self.has_tls)


SIDES = {
    "memory": Side(Quorate),
    "lease": Side(Quorate, "--read-mode lease"),
    "tls": Side(Quorate, has_tls=True),
    "lfu": Side(Quorate, "--max-memory-policy allkeys-lfu"),
    "shards": Side(Quorate, "--shards 4"),
    "disk": Side(Quorate, "--engine disk --cache-size 32mb"),
    "one node": Side(Quorate, size=1),
    "one node with snapshots": Side(Quorate, "--snapshot-log-size 1mb", size=1),
    "library": Side(Library),
    "Valkey": Side(Valkey, peer="valkey-server"),
    "Valkey, TLS": Side(Valkey, has_tls=True, peer="valkey-server"),
    "Valkey, LFU": Side(Valkey, "--maxmemory-policy allkeys-lfu", peer="valkey-server"),
    "one Valkey": Side(Valkey, size=1, peer="valkey-server"),
    "Redis": Side(Valkey, peer="redis-server"),
    "etcd": Side(Etcd, peer="etcd"),
}


def program_of(name: str, options: Options) -> str:
    """The program that runs a side. Raises `Missing` if it is not installed."""
    side = SIDES[name]
    if side.peer:
        return program(side.peer, "the programs that `.ci/run install --full` installs")
    if side.kind is not Library:
        return options.binary
    if not os.access(options.library, os.X_OK):
        raise Missing(f"{options.library} is missing: run `cargo build --example library_load` with the binary's profile, or pass --library")
    return options.library
