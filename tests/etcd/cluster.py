"""Three members as child processes, the faults that they get, and what the clients' programs share."""

import base64
import http.client
import json
import os
import secrets
import shutil
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

# Only a run that fails waits this long.
DEADLINE_SECONDS = 180
POLL_SECONDS = 0.1
# Every run has a network of its own, so these are free.
QUORATE_PORTS, ETCD_PORTS = [7400, 7401, 7402], [2379, 2479, 2579]
# An address that a node can't tell from one that other machines reach.
PUBLIC = "10.77.0.1"
METRICS_OFFSET = 1000
TRANSIENT = (OSError, http.client.HTTPException)


class Missing(Exception):
    """A program is not installed."""


class Refused(OSError):
    """An answer with an error."""

    def __init__(self, status: int, body: Any) -> None:
        super().__init__(f"{status} {body}")
        self.status, self.body = status, body


def program(name: str, source: str) -> str:
    variable = "QUORATE_TEST_" + name.upper().replace("-", "_")
    if found := shutil.which(os.environ.get(variable, name)):
        return found
    raise Missing(f"{name} is neither on the PATH nor in {variable}; it is in {source}")


def until(what: str, question: Callable[[], T | None]) -> T:
    """Asks until the answer is true. A failure of the network counts as no."""
    end, trouble = time.monotonic() + DEADLINE_SECONDS, "no"
    while time.monotonic() < end:
        try:
            if answer := question():
                return answer
        except TRANSIENT as error:
            trouble = repr(error)
        time.sleep(POLL_SECONDS)
    raise AssertionError(f"waited in vain until {what}: {trouble}")


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def send(port: int, method: str, path: str, body: object = None, tls: ssl.SSLContext | None = None,
         headers: dict[str, str] | None = None, timeout: float = 30) -> http.client.HTTPResponse:
    connection = (http.client.HTTPSConnection("127.0.0.1", port, timeout=timeout, context=tls) if tls
                  else http.client.HTTPConnection("127.0.0.1", port, timeout=timeout))
    text = None if body is None else json.dumps(body)
    connection.request(method, path, text, {"Content-Type": "application/json", **(headers or {})})
    response = connection.getresponse()
    if response.status >= 300:
        raise Refused(response.status, response.read().decode())
    return response


def lines(response: http.client.HTTPResponse) -> Iterator[Any]:
    """The messages of a streamed answer."""
    return (json.loads(line) for line in response if line.strip())


def certify(work: Path, name: str) -> None:
    """Makes NAME.pem and NAME.key for loopback and PUBLIC. The first call makes the CA that signs them."""
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    if not (work / "ca.pem").exists():
        subprocess.run([*new, "-subj", "/CN=CA", "-keyout", "ca.key", "-out", "ca.pem"], cwd=work, check=True, capture_output=True)
    extensions = ["-addext", f"subjectAltName=IP:127.0.0.1,IP:{PUBLIC}", "-addext", "basicConstraints=CA:FALSE"]
    signed = ["-CA", "ca.pem", "-CAkey", "ca.key", "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.pem"]
    subprocess.run([*new, *extensions, *signed], cwd=work, check=True, capture_output=True)


class Process:
    """A child whose output goes to NAME.log."""

    def __init__(self, work: Path, name: str, command: Sequence[str | Path]) -> None:
        self.name, self.command, self.log = name, command, work / f"{name}.log"
        self.start()

    def start(self) -> None:
        with open(self.log, "ab") as log:
            variables = {"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}
            self.child = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=variables)

    def said(self) -> str:
        return self.log.read_text(errors="replace")

    def check(self) -> None:
        assert self.child.poll() is None, f"{self.name} has ended with {self.child.returncode}"

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()


class Cluster:
    """Quorate if there is a `binary`, or else etcd. With `has_tls`, it is set up as kubeadm does: certificates are its only guard."""

    def __init__(self, work: Path, binary: str | None, engine: str = "memory", has_tls: bool = False, count: int = 3,
                 flags: Sequence[str] = ()) -> None:
        self.work, self.tls, self.binary, self.engine, self.flags = work, None, binary, engine, flags
        self.ports = (QUORATE_PORTS if binary else ETCD_PORTS)[:count]
        self.urls = [f"https://{PUBLIC}:{port}" if has_tls else f"http://127.0.0.1:{port}" for port in self.ports]
        if has_tls:
            subprocess.run(["ip", "address", "replace", f"{PUBLIC}/32", "dev", "lo"], check=True)
            (work / "secret").write_text(secrets.token_hex())
            for name in ("node", "client"):
                certify(work, name)
            self.tls = ssl.create_default_context(cafile=work / "ca.pem")
            self.tls.load_cert_chain(work / "client.pem", work / "client.key")
        self.members = [Process(work, f"n{port}", self.quorate(binary, engine, port) if binary else self.etcd(port)) for port in self.ports]
        self.leader()

    def quorate(self, binary: str, engine: str, port: int) -> list[str]:
        work, peers = self.work, ",".join(url.split("/")[-1] for url in self.urls)
        # The recipe of docs/use/etcd.md.
        tls = [f"--listen=0.0.0.0:{port}", f"--advertise={PUBLIC}", f"--cluster-secret-file={work}/secret", f"--tls-cert={work}/node.pem",
               f"--tls-key={work}/node.key", f"--tls-client-ca={work}/ca.pem", "--tls-client-user=cn",
               f"--metrics-listen=127.0.0.1:{port + METRICS_OFFSET}"]
        # With so small a cache and log, reads do go to the disk, and restarts load a snapshot.
        small = ["--cache-size=1mb"] if engine == "disk" else []
        shards = [f"--shards={count}"] if (count := os.environ.get("QUORATE_TEST_SHARDS")) else []
        return [binary, "serve", *shards, f"--id=n{port}", f"--data-dir={work}/n{port}", f"--engine={engine}", *small,
                "--snapshot-log-size=256kb", f"--bootstrap-expect={len(self.ports)}", f"--peers={peers}", *self.flags,
                *(tls if self.tls else [f"--listen=127.0.0.1:{port}"])]

    def etcd(self, port: int) -> list[str]:
        work, url, peer = self.work, self.urls[self.ports.index(port)], f"http://127.0.0.1:{port + 1}"
        tls = [f"--cert-file={work}/node.pem", f"--key-file={work}/node.key", f"--trusted-ca-file={work}/ca.pem", "--client-cert-auth",
               f"--listen-metrics-urls=http://127.0.0.1:{port + METRICS_OFFSET}"]
        return [program("etcd", "Debian's etcd-server"), f"--name=n{port}", f"--data-dir={work}/n{port}", f"--advertise-client-urls={url}",
                f"--listen-client-urls={url.replace(PUBLIC, '0.0.0.0')}", f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
                "--initial-cluster=" + ",".join(f"n{it}=http://127.0.0.1:{it + 1}" for it in self.ports), *(tls if self.tls else [])]

    def post(self, path: str, body: object, member: int = 0) -> Any:
        """A call of the JSON gateway."""
        return json.load(send(self.ports[member], "POST", f"/v3/{path}", body, self.tls))

    def leader(self) -> int:
        """Waits until every member answers reads and all name the same leader."""
        def agreed() -> list[int]:
            for at, member in enumerate(self.members):
                member.check()
                self.post("kv/range", {"key": b64("any")}, at)
            states = [self.post("maintenance/status", {}, at) for at in range(len(self.members))]
            named = {it.get("leader") for it in states}
            return [at for at, it in enumerate(states) if named == {it["header"]["member_id"]}]
        return until("the members have a leader", agreed)[0]

    def kill_leader(self, meanwhile: Callable[[], object]) -> None:
        """kill -9. The member is started again when `meanwhile` has returned."""
        member = self.members[self.leader()]
        member.kill()
        meanwhile()
        member.start()
        self.leader()

    def kill_all(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        for member in self.members:
            member.kill()
        meanwhile()
        for member in self.members:
            member.start()
        self.leader()

    def disturb(self, progress: Callable[[], object]) -> None:
        """The faults that every client gets. It must make `progress` without the old leader, and after each fault."""
        for _ in range(2):
            self.kill_leader(progress)
            progress()
        self.kill_all()
        progress()
