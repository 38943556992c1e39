#!/usr/bin/env python3
"""Tests unmodified client libraries against three nodes while the node that they use fails.

Each client in CLIENTS runs with the settings of docs/use/clients.md. It writes the keys NAME:1, NAME:2, ... and prints `ok N` for
each write that was acknowledged, and `error N TEXT` for the others. A job queue prints `ok N` for a job that it has queued, and its
worker `done N`. The leader comes first in every list of addresses, and is the node that fails.

A client passes if it resumes writing and no acknowledged write is missing. Celery and Sidekiq may drop the job that they are fetching. The result
table shows each client's longest pause.

Needs root: nodes and clients live in network namespaces (../wire.py). The clients must be installed (README.md)."""

import argparse
import contextlib
import dataclasses
import itertools
import os
import pathlib
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from kit.cluster import Cluster
from kit.folders import Folder
from kit.polling import holds_within

HERE = pathlib.Path(__file__).resolve().parent
HOSTS = ["10.99.0.1", "10.99.0.2", "10.99.0.3"]
CLIENT_HOST = len(HOSTS)
PORT = 7400
NAME = "quorate.test"
PASSWORD = "a password of the trial"
SECURITY = ["plain", "password", "tls"]
# The timeouts in seconds for the clients to start, and for them to resume after the fault.
START_PATIENCE, FAULT_PATIENCE = 120, 45
OUTAGE_SECONDS = 8
# The number of writes that a client must complete before the fault, and again after it.
WRITES = 20


@dataclasses.dataclass(frozen=True)
class Client:
    """A client library. `way` is how the client finds a node: sentinel, cluster, dns or haproxy."""

    package: str
    way: str
    program: str
    is_queue: bool = False
    # The worker dequeues a job before receiving it, so the job is lost if the node fails at that moment.
    may_drop_job: bool = False
    # The faults after which the client is documented not to fail over. The trial skips these faults for this client.
    stays: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return f"{self.package}/{self.way}"


CLIENTS = [
    Client("redis-py", "sentinel", "clients.py"),
    Client("django-redis", "sentinel", "clients.py"),
    Client("celery", "sentinel", "clients.py", is_queue=True, may_drop_job=True),
    Client("ioredis", "sentinel", "clients.js"),
    Client("bullmq", "sentinel", "clients.js", is_queue=True),
    Client("node-redis", "sentinel", "clients.js", stays=("vanish",)),
    Client("redis-rb", "sentinel", "clients.rb"),
    Client("sidekiq", "sentinel", "clients.rb", is_queue=True, may_drop_job=True),
    Client("phpredis", "sentinel", "clients.php"),
    Client("predis", "sentinel", "clients.php"),
    Client("perl", "sentinel", "clients.pl"),
    Client("go-redis", "sentinel", "clients.go"),
    Client("jedis", "sentinel", "Clients.java"),
    Client("redis-py", "cluster", "clients.py"),
    Client("glide", "cluster", "clients.py"),
    Client("ioredis", "cluster", "clients.js"),
    Client("bullmq", "cluster", "clients.js", is_queue=True),
    Client("node-redis", "cluster", "clients.js", stays=("cut", "vanish")),
    Client("redis-rb", "cluster", "clients.rb", stays=("cut",)),
    Client("phpredis", "cluster", "clients.php"),
    Client("predis", "cluster", "clients.php", stays=("cut",)),
    Client("go-redis", "cluster", "clients.go"),
    Client("jedis", "cluster", "Clients.java"),
    *(
        Client(package, way, program, stays=("cut", "vanish") if way == "dns" else ())
        for way in ("dns", "haproxy")
        for package, program in [
            ("redis-py", "clients.py"),
            ("glide", "clients.py"),
            ("ioredis", "clients.js"),
            ("node-redis", "clients.js"),
            ("redis-rb", "clients.rb"),
            ("phpredis", "clients.php"),
            ("predis", "clients.php"),
            ("perl", "clients.pl"),
        ]
        # Without TLS, the Perl client tries only the first address of a host name.
        if (package, way) != ("perl", "dns")
    ),
]
INTERPRETERS = {
    ".py": [sys.executable], ".js": ["node"], ".rb": ["ruby"], ".php": ["php"], ".pl": ["perl"], ".go": ["go", "run"], ".java": ["java"],
}  # fmt: skip

HAPROXY = """\
defaults
    mode tcp
    timeout connect 1s
    timeout client 1h
    timeout server 1h

listen quorate
    bind 127.0.0.1:{port}
    option redispatch 1
    option httpchk GET /readyz
    default-server check inter 500ms fall 2 rise 2 on-marked-down shutdown-sessions {tls}
    balance first
    server n1 {0}:{port}
    server n2 {1}:{port}
    server n3 {2}:{port}
"""


class Site:
    """Three nodes and a host for clients. Closing `stack` stops all started processes."""

    def __init__(self, stack: contextlib.ExitStack, folder: pathlib.Path, security: str) -> None:
        self.stack, self.folder, self.security = stack, folder, security
        self.wire = self.start([sys.executable, str(HERE.parent / "wire.py"), str(len(HOSTS) + 1), "0"], "wire", subprocess.PIPE)
        assert self.wire.stdout
        ready, *self.holders = self.wire.stdout.readline().split() or [""]
        if ready != "ready":
            sys.exit(f"no network namespaces: {(folder / 'wire.log').read_text()}")
        self.nodes: list[subprocess.Popen[bytes]] = []
        self.variables = {"NODES": ",".join(HOSTS), "PORT": str(PORT), "PYTHONDONTWRITEBYTECODE": "1"}
        if security != "plain":
            self.variables["PASSWORD"] = PASSWORD
        if security == "tls":
            self.variables["CA"] = str(folder / "ca.pem")

    def start(self, command: list[str], log: str, pipes: int | None = None, **variables: str) -> subprocess.Popen[str]:
        with open(self.folder / f"{log}.log", "w") as errors:
            process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=pipes or errors, stderr=errors, text=True, errors="replace",
                env=os.environ | variables, cwd=self.folder, start_new_session=True,
            )  # fmt: skip
        self.stack.callback(end, process)
        return process

    def on(self, host: int, *command: str) -> list[str]:
        return ["nsenter", f"--net=/proc/{self.holders[host]}/ns/net", *command]

    def cut(self, one: int, other: int, loss_percent: int = 100) -> None:
        assert self.wire.stdin and self.wire.stdout
        for source, target in (one, other), (other, one):
            print(source + 1, target + 1, 0, 0, loss_percent, file=self.wire.stdin, flush=True)
            assert self.wire.stdout.readline() == "ok\n"

    def cli(self, *words: str) -> str:
        """Runs redis-cli on the client host, and returns its output."""
        tls = ["--tls", "--cacert", "ca.pem"] if self.security == "tls" else []
        login = {} if self.security == "plain" else {"REDISCLI_AUTH": PASSWORD}
        command = self.on(CLIENT_HOST, "redis-cli", *tls, *words)
        return subprocess.run(command, env=os.environ | login, cwd=self.folder, capture_output=True, text=True, timeout=60).stdout

    def ask(self, node: int, *words: str) -> str:
        return self.cli("-h", HOSTS[node], "-p", str(PORT), *words)

    def make_certificate(self) -> None:
        names = ",".join([f"DNS:{NAME}", "IP:127.0.0.1", *(f"IP:{host}" for host in HOSTS)])
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        for rest in (
            "-subj /CN=authority -keyout ca.key -out ca.pem",
            f"-subj /CN={NAME} -keyout node.key -out node.pem -CA ca.pem -CAkey ca.key "
            f"-addext basicConstraints=CA:FALSE -addext subjectAltName={names}",
        ):
            subprocess.run(f"{request} {rest}".split(), cwd=self.folder, check=True, capture_output=True)

    def start_nodes(self, binary: str, flags: list[str]) -> None:
        if self.security != "plain":
            (self.folder / "password").write_text(PASSWORD)
            flags = [*flags, "--password-file", "password"]
        if self.security == "tls":
            self.make_certificate()
            flags = [*flags, "--tls-cert", "node.pem", "--tls-key", "node.key"]
        cluster = Cluster(binary, "--insecure", "--stop-on-eof", *flags, folder=self.folder)
        for node, host in enumerate(HOSTS):
            entrance = ["--join", f"{HOSTS[0]}:{PORT}"] if node else ["--bootstrap"]
            member = cluster.add(*entrance, host=host, port_=PORT, prefix=self.on(node), cwd=self.folder, stdin=subprocess.PIPE,
                                 start_new_session=True)
            self.nodes.append(member.start().process)
            self.stack.callback(end, member.process)
        for node in range(len(HOSTS)):
            assert holds_within(lambda: self.ask(node, "INFO", "raft").count("voter=1") == len(HOSTS), START_PATIENCE), "no cluster"

    def leader(self) -> int:
        found: list[int] = []

        def look() -> list[int]:
            found[:] = [node for node in range(len(HOSTS)) if "raft_role:leader" in self.ask(node, "INFO", "raft")]
            return found

        assert holds_within(look, START_PATIENCE), "no leader"
        return found[0]

    def start_client(self, client: Client) -> "Record":
        program = HERE / client.program
        command = [*INTERPRETERS[program.suffix], str(program), client.package, client.way]
        variables = dict(self.variables)
        if client.way == "dns":
            (self.folder / "hosts").write_text("".join(f"{host} {NAME}\n" for host in HOSTS))
            (self.folder / "host.conf").write_text("multi on\n")
            # The host name resolves only in this process's mount namespace.
            command = ["unshare", "--mount", "sh", "-c", 'mount --bind hosts /etc/hosts && exec "$@"', "sh", *command]
            variables |= {"NODES": NAME, "RESOLV_HOST_CONF": "host.conf"}
        if client.way == "haproxy":
            variables["NODES"] = "127.0.0.1"
        return Record(client, self.start(self.on(CLIENT_HOST, *command), client.name.replace("/", "-"), subprocess.PIPE, **variables))

    def start_haproxy(self) -> None:
        tls = "check-ssl ca-file ca.pem" if self.security == "tls" else ""
        (self.folder / "haproxy.cfg").write_text(HAPROXY.format(*HOSTS, port=PORT, tls=tls))
        self.start(self.on(CLIENT_HOST, "haproxy", "-db", "-f", "haproxy.cfg"), "haproxy")
        assert holds_within(lambda: self.cli("-h", "127.0.0.1", "-p", str(PORT), "PING") == "PONG\n", START_PATIENCE), "no HAProxy"


def end(process: subprocess.Popen[Any]) -> None:
    """Kills a process that we have started, with its children."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def cut_from(hosts: int) -> Callable[[Site, int], None]:
    def cut(site: Site, node: int) -> None:
        for other in set(range(hosts)) - {node}:
            site.cut(node, other)

    return cut


def outage(site: Site, _: int) -> None:
    pairs = list(itertools.combinations(range(len(HOSTS)), 2))
    for pair in pairs:
        site.cut(*pair)
    time.sleep(OUTAGE_SECONDS)
    for pair in pairs:
        site.cut(*pair, loss_percent=0)


FAULTS: dict[str, Callable[[Site, int], None]] = {
    "kill": lambda site, node: site.nodes[node].kill(),
    "shutdown": lambda site, node: site.nodes[node].terminate(),
    # The node is cut off from the other nodes, but clients can still reach it.
    "cut": cut_from(len(HOSTS)),
    # Simulates a power failure: the node is unreachable, and no connection is reset.
    "vanish": cut_from(len(HOSTS) + 1),
    # No node has a quorum for a while, so every node disconnects its clients.
    "outage": outage,
}


class Record:
    """A client's output, with the time of each line."""

    def __init__(self, client: Client, process: subprocess.Popen[str]) -> None:
        self.client, self.process = client, process
        self.times: dict[str, dict[int, float]] = {"ok": {}, "done": {}} if client.is_queue else {"ok": {}}
        self.errors: list[str] = []
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            word, number, text = [*line.strip().split(" ", 2), "", ""][:3]
            if word in self.times:
                self.times[word].setdefault(int(number), time.monotonic())
            elif word == "error":
                self.errors.append(text)

    def has_worked_since(self, moment: float) -> bool:
        return all(sum(at > moment for at in list(times.values())) >= WRITES for times in self.times.values())

    def is_settled(self, moment: float) -> bool:
        return self.has_worked_since(moment) or self.process.poll() is not None

    def longest_pause(self, fault: float) -> float:
        later = ([fault, *sorted(at for at in list(times.values()) if at > fault)] for times in self.times.values())
        return max(after - before for times in later for before, after in itertools.pairwise(times))

    def has_dropped_one_job(self, missing: list[int], fault: float) -> bool:
        """True if the only missing job is the one that the worker was fetching at the time of the fault."""
        before = [number for number, at in list(self.times["done"].items()) if at < fault] if self.client.may_drop_job else []
        return bool(before) and missing in ([max(before) + 1], [max(before) + 2])

    def missing(self, site: Site, node: int) -> list[int]:
        """The acknowledged writes that `node` does not have; for a queue, the jobs that were not done."""
        numbers = list(self.times["ok"])
        if self.client.is_queue:
            holds_within(lambda: all(number in self.times["done"] for number in numbers), FAULT_PATIENCE)
            return [number for number in numbers if number not in self.times["done"]]
        # Django puts a version in front of each key.
        prefix = ":1:" if self.client.package == "django-redis" else ""
        values = site.ask(node, "MGET", *(f"{prefix}{self.client.name}:{number}" for number in numbers)).split("\n")
        return [number for number, value in itertools.zip_longest(numbers, values[: len(numbers)]) if value != str(number)]


def try_out(site: Site, binary: str, clients: list[Client], fault: str, within: float) -> Iterator[tuple[bool, str, str]]:
    """Runs the clients through a fault. Yields (passed, name, details) for each client."""
    way = clients[0].way
    site.start_nodes(binary, {"cluster": ["--cluster-mode"], "sentinel": []}.get(way, ["--always-primary"]))
    if way == "cluster":
        said = site.cli("--cluster", "check", f"{HOSTS[1]}:{PORT}")
        is_content = said.count("[OK]") == 3 and "[ERR]" not in said and "[WARNING]" not in said
        yield is_content, "redis-cli/cluster", "--cluster check is content" if is_content else said
    if way == "haproxy":
        site.start_haproxy()
    records = [site.start_client(client) for client in clients]
    holds_within(lambda: all(record.is_settled(0) for record in records), START_PATIENCE)
    # A busy machine may have caused an election. Clients that connect through DNS or a load balancer still use the first node.
    victim = site.leader() if way in ("sentinel", "cluster") else 0
    started = [record for record in records if record.has_worked_since(0)]
    moment = time.monotonic()
    FAULTS[fault](site, victim)
    # A node continues to serve briefly during its shutdown.
    assert fault != "shutdown" or site.nodes[victim].wait(FAULT_PATIENCE) == 0, "the shutdown has failed"
    gone = time.monotonic()
    holds_within(lambda: all(record.is_settled(gone) for record in started), FAULT_PATIENCE)
    for record in records:
        errors = f"{len(record.errors)} errors" + (f", the last: {record.errors[-1][:100]}" if record.errors else "")
        ended = "" if record.process.poll() is None else "has ended; "
        if record not in started:
            yield False, record.client.name, f"did not start; {ended}{errors}"
        elif not record.has_worked_since(gone):
            yield False, record.client.name, f"did not go on; {ended}{errors}"
        else:
            pause, missing = record.longest_pause(moment), record.missing(site, (victim + 1) % len(HOSTS))
            lost = f"missing: {missing}; " if missing else ""
            is_whole = not missing or record.has_dropped_one_job(missing, moment)
            yield is_whole and pause <= within, record.client.name, f"{pause:.1f} s; {lost}{errors}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--only", nargs="+", metavar="NAME", help="packages, ways, or both, as in redis-py/sentinel")
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--security", nargs="+", choices=SECURITY, default=SECURITY, help="tls includes a password")
    parser.add_argument("--within", type=float, default=FAULT_PATIENCE, metavar="SECONDS", help="the longest pause that passes")
    parser.add_argument("--logs", type=pathlib.Path, metavar="FOLDER", help="keep the logs of nodes and clients there")
    options = parser.parse_args()
    chosen = [it for it in CLIENTS if not options.only or {it.package, it.way, it.name} & set(options.only)]
    if not chosen:
        parser.error(f"no such client; there are: {' '.join(it.name for it in CLIENTS)}")
    failures = 0
    for security, fault in itertools.product(options.security, options.faults):
        for way, clients in itertools.groupby((it for it in chosen if fault not in it.stays), lambda it: it.way):
            with contextlib.ExitStack() as stack:
                case = stack.enter_context(Folder("quorate-failover-"))
                folder = case.path
                if options.logs:
                    options.logs.mkdir(exist_ok=True)
                    stack.callback(keep_logs, folder, options.logs / f"{security}-{fault}-{way}")
                for has_passed, name, seen in try_out(Site(stack, folder, security), options.binary, list(clients), fault, options.within):
                    print(f"{'ok  ' if has_passed else 'FAIL'} {security:8} {fault:8} {name:22} {seen}", flush=True)
                    failures += not has_passed
                    case.keep |= not has_passed
    return 1 if failures else 0


def keep_logs(folder: pathlib.Path, target: pathlib.Path) -> None:
    target.mkdir(exist_ok=True)
    for log in folder.glob("*.log"):
        (target / log.name).write_bytes(log.read_bytes())


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the nodes and clients are stopped too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    sys.exit(main())
