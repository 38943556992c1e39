"""A cluster that serves etcd's API, and the faults that its clients must survive. It requires a network namespace of its own."""

import json
import os
import secrets
import ssl
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from .certificates import PUBLIC, certify
from .cluster import Cluster
from .commands import program
from .http import b64, send
from .node import bootstrap_flags
from .polling import eventually
from .ports import ETCD_PORTS, QUORATE_PORTS
from .process import ETCD_VARIABLES

METRICS_OFFSET = 1000


class EtcdCluster(Cluster):
    """Runs Quorate if there is a `binary`, or else etcd. With `has_tls`, only certificates protect the cluster, as with kubeadm."""

    def __init__(self, work: Path, binary: str | None, engine: str = "memory", has_tls: bool = False, count: int = 3,
                 flags: Sequence[str] = ()) -> None:
        super().__init__(binary or program("etcd", "Debian's etcd-server"), folder=work)
        self.is_control = binary is None
        self.work = work
        self.engine = engine
        self.tls: ssl.SSLContext | None = None
        self.ports = (QUORATE_PORTS if binary else ETCD_PORTS)[:count]
        self.urls = [f"https://{PUBLIC}:{port}" if has_tls else f"http://127.0.0.1:{port}" for port in self.ports]
        if has_tls:
            subprocess.run(["ip", "address", "replace", f"{PUBLIC}/32", "dev", "lo"], check=True)
            (work / "secret").write_text(secrets.token_hex())
            for name in ("node", "client"):
                certify(work, name)
            self.tls = ssl.create_default_context(cafile=work / "ca.pem")
            self.tls.load_cert_chain(work / "client.pem", work / "client.key")
        for port in self.ports:
            own_flags = self.etcd_flags(port) if self.is_control else [*self.quorate_flags(port), *flags]
            self.add(*own_flags, name=f"n{port}", port_=port, host="0.0.0.0" if has_tls else "127.0.0.1", is_control=self.is_control,
                     env=ETCD_VARIABLES, inherits_env=False)
        self.start()
        self.leader_index()

    def quorate_flags(self, port: int) -> list[str]:
        work = self.work
        # These flags follow docs/use/etcd.md.
        tls = [f"--advertise={PUBLIC}", f"--cluster-secret-file={work}/secret", f"--tls-cert={work}/node.pem",
               f"--tls-key={work}/node.key", f"--tls-client-ca={work}/ca.pem", "--tls-client-user=cn",
               f"--metrics-listen=127.0.0.1:{port + METRICS_OFFSET}"]
        # The cache and log are small enough that reads reach the disk and restarts load a snapshot.
        small = ["--cache-size=1mb"] if self.engine == "disk" else []
        shards = [f"--shards={count}"] if (count := os.environ.get("QUORATE_TEST_SHARDS")) else []
        bootstrap = bootstrap_flags([url.split("/")[-1] for url in self.urls])
        return [*shards, f"--engine={self.engine}", *small, "--snapshot-log-size=256kb", *bootstrap, *(tls if self.tls else [])]

    def etcd_flags(self, port: int) -> list[str]:
        work, url, peer = self.work, self.urls[self.ports.index(port)], f"http://127.0.0.1:{port + 1}"
        tls = [f"--cert-file={work}/node.pem", f"--key-file={work}/node.key", f"--trusted-ca-file={work}/ca.pem", "--client-cert-auth",
               f"--listen-metrics-urls=http://127.0.0.1:{port + METRICS_OFFSET}"]
        return [f"--name=n{port}", f"--data-dir={work}/n{port}", f"--advertise-client-urls={url}",
                f"--listen-client-urls={url.replace(PUBLIC, '0.0.0.0')}", f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
                "--initial-cluster=" + ",".join(f"n{it}=http://127.0.0.1:{it + 1}" for it in self.ports), *(tls if self.tls else [])]

    def post(self, path: str, body: object, member: int = 0) -> Any:
        """Calls the JSON gateway of a member."""
        return json.load(send(self.ports[member], "POST", f"/v3/{path}", body, self.tls))

    def leader_index(self) -> int:
        """Waits until every member answers reads and all name the same leader."""
        def agreed() -> list[int]:
            for at, member in enumerate(self.members):
                member.check()
                self.post("kv/range", {"key": b64("any")}, at)
            states = [self.post("maintenance/status", {}, at) for at in range(len(self.members))]
            named = {it.get("leader") for it in states}
            return [at for at, it in enumerate(states) if named == {it["header"]["member_id"]}]
        return eventually("the members have a leader", agreed)[0]

    def kill_leader(self, meanwhile: Callable[[], object]) -> None:
        """Kills the leader with SIGKILL, calls `meanwhile`, and then restarts the member."""
        member = self.members[self.leader_index()]
        member.kill()
        meanwhile()
        member.start()
        self.leader_index()

    def kill_all(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        self.kill()
        meanwhile()
        self.start()
        self.leader_index()

    def disturb(self, progress: Callable[[], object]) -> None:
        """Injects the standard faults. The client must make `progress` while the old leader is down, and after each fault."""
        for _ in range(2):
            self.kill_leader(progress)
            progress()
        self.kill_all()
        progress()
