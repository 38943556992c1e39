"""Starts the systems under test: Quorate, and the controls Valkey and etcd."""

import os
from abc import ABC, abstractmethod
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from kit.node import bootstrap_flags

from . import HOST, PASSWORD, network, tls
from .clients import Redis, etcd_call, until
from .options import Options
from .results import Results
from .server import Server
from .settings import Settings


class Store(ABC):
    """The servers of one scene. After `find_leader`, the first of `nodes` is the leader."""

    program: str
    is_control = True
    size = 3
    speaks_redis = True
    speaks_etcd = True

    def __init__(self, settings: Settings, options: Options, *, tools: Path, data: Path, logs: Path) -> None:
        system = type(self).__name__
        self.settings = settings
        self.options = options
        self.tools = tools
        self.results = Results(system)
        self.cleanup = ExitStack()
        names = [f"n{number + 1}" for number in range(self.size)]
        program = self.program if self.is_control else options.binary
        self.nodes = [Server(program, name, is_control=self.is_control, tools=tools, data=data, log=logs / f"{system.lower()}-{name}.log")
                      for name in names]

    @abstractmethod
    def flags(self, node: Server) -> list[object]:
        """The flags of a server."""

    @abstractmethod
    async def term(self) -> float:
        """The Raft term, which grows with every election."""

    @property
    def leader(self) -> Server:
        return self.nodes[0]

    @property
    def tls_port(self) -> int:
        return self.leader.port

    async def start(self) -> None:
        for node in self.nodes:
            node.flags = list(map(str, self.flags(node)))
            node.start()
            self.cleanup.callback(node.kill)
        await until(self.find_leader)
        if self.speaks_redis:
            for user in "shop", "noisy":
                await until(lambda: self.admin("ACL", "SETUSER", user, "on", f">{PASSWORD}", "~*", "&*", "+@all"))

    def stop(self) -> None:
        self.cleanup.close()

    async def find_leader(self) -> bool:
        is_leader = {node: await node.metric("etcd_server_is_leader") for node in self.nodes}
        self.nodes.sort(key=lambda node: is_leader[node], reverse=True)
        return any(is_leader.values()) and all([await node.metric("etcd_server_has_leader") for node in self.nodes])

    async def admin(self, *words: object) -> Any:
        with closing(Redis(self.leader.port)) as client:
            return await client.call(*words)

    def noisy(self) -> Redis:
        return Redis(self.leader.port, "noisy")


class Quorate(Store):
    is_control = False

    async def start(self) -> None:
        if self.settings.link:
            proxy = network.start_proxy(self.settings.link, {node.second_port: node.port for node in self.nodes})
            self.cleanup.callback(proxy.kill)
        await super().start()

    def peer_address(self, node: Server) -> str:
        return f"{HOST}:{node.second_port if self.settings.link else node.port}"

    def flags(self, node: Server) -> list[object]:
        words: list[object] = [*bootstrap_flags([self.peer_address(member) for member in self.nodes])]
        words += ["--engine", self.options.engine, "--max-memory", self.settings.max_memory]
        if self.settings.link:
            words += ["--peer-advertise", self.peer_address(node)]
        if self.settings.tls:
            words += ["--tls", "allow", "--tls-cert", self.tools / tls.CERTIFICATE, "--tls-key", self.tools / tls.KEY]
        return [*words, *self.settings.flags, *self.options.flags]

    async def term(self) -> float:
        return await self.leader.metric("quorate_term")


class Valkey(Store):
    program = os.environ.get("QUORATE_TEST_VALKEY_SERVER", "valkey-server")
    size = 1
    speaks_etcd = False

    @property
    def tls_port(self) -> int:
        return self.leader.second_port

    def flags(self, node: Server) -> list[object]:
        words = ["--bind", HOST, "--port", node.port, "--dir", node.directory, "--save", "",
                 "--appendonly", "yes", "--appendfsync", "always", "--maxmemory", self.settings.max_memory]
        if self.settings.tls:
            words += ["--tls-port", node.second_port, "--tls-auth-clients", "no",
                      "--tls-cert-file", self.tools / tls.CERTIFICATE, "--tls-key-file", self.tools / tls.KEY]
        return words

    async def find_leader(self) -> bool:
        return bool(await self.admin("PING"))

    async def term(self) -> float:
        return 0


class Etcd(Store):
    """Go bypasses libc and therefore the simulated disk, so etcd is a control only for scenes with fast disks."""

    program = os.environ.get("QUORATE_TEST_ETCD", "etcd")
    speaks_redis = False

    def flags(self, node: Server) -> list[object]:
        client = f"http://{HOST}:{node.port}"
        peer = f"http://{HOST}:{node.second_port}"
        members = ",".join(f"{member.name}=http://{HOST}:{member.second_port}" for member in self.nodes)
        return ["--name", node.name, "--data-dir", node.directory, "--initial-cluster", members,
                "--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]

    async def term(self) -> float:
        return int((await etcd_call(self.leader.port, "maintenance/status"))["raftTerm"])
