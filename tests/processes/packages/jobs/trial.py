#!/usr/bin/env python3
"""trial.py BINARY [--minutes M] [--only NAME,...] [--shards N]: job queues on three nodes whose leader is killed every 30 seconds.

Each package has a program here, which runs as a producer and as workers. All of them know a single address, that of a balancer in
front of the nodes. They record what they send and do, and `verdict.py` compares that with what the package promises.

The packages are installed from their registries into `target/packages`, which needs Python 3.11, Node.js 20 and Cargo.
RELEASED_KEEP=1 keeps the records and the logs."""

import argparse
import functools
import itertools
import os
import pathlib
import socket
import subprocess
import sys
import threading
import time

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[2] / "release"))

from kit import Node, home, http_, until  # noqa: E402
from verdict import PROMISES, Record  # noqa: E402

INSTALLED = HERE.parents[3] / "target" / "packages"
NODE_PACKAGES = [
    "@socket.io/redis-streams-adapter@0.3.1",
    "bee-queue@2.0.0",
    "bullmq@6.7.12",
    "ioredis@6.2.0",
    "socket.io@4.8.4",
    "socket.io-client@4.8.4",
]
NAMES = sorted(path.stem.removeprefix("with_") for path in HERE.glob("with_*"))

# In seconds: between two kills, and until the killed node is started again.
KILL_INTERVAL = 30
DOWNTIME = 8
# The longest wait for jobs that must be done. Packages take a job for abandoned after 5 to 60 seconds.
PATIENCE = 120


def install(name):
    """Returns the command of a package's program. Versions are pinned, so that only Quorate changes from run to run."""
    program = HERE / f"with_{name}"
    if program.is_dir():
        run_once("cargo", "build", "-q", "--locked", "--manifest-path", program / "Cargo.toml", "--target-dir", INSTALLED / "rust")
        return [INSTALLED / "rust" / "debug" / program.name]
    if program.with_suffix(".js").exists():
        run_once("npm", "install", "--silent", "--ignore-scripts", "--prefix", (INSTALLED / "node").resolve(), *NODE_PACKAGES)
        return ["node", program.with_suffix(".js")]
    return [install_python(name), program.with_suffix(".py")]


def install_python(name):
    """Returns a Python interpreter that can import the package."""
    own = HERE / f"requirements-{name}.txt"
    environment, requirements = (name, own) if own.exists() else ("python", HERE / "requirements.txt")
    python = INSTALLED / environment / "bin" / "python"
    if not python.exists():
        run_once(sys.executable, "-m", "venv", INSTALLED / environment)
    run_once(python, "-m", "pip", "install", "-q", "-r", requirements)
    return python


@functools.cache
def run_once(*command):
    subprocess.run(command, check=True)


class Balancer:
    """One address for all nodes: each connection goes to the next node that takes it."""

    def __init__(self, nodes):
        self.order = itertools.cycle(nodes)
        self.tries = len(nodes)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.addr = "127.0.0.1:%d" % self.listener.getsockname()[1]
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.join, args=[client, self.next_node()], daemon=True).start()

    def next_node(self):
        for node in itertools.islice(self.order, self.tries):
            try:
                return socket.create_connection(("127.0.0.1", node.port))
            except OSError:
                continue
        return None

    def join(self, client, node):
        if node is None:
            return client.close()
        back = threading.Thread(target=self.pass_on, args=[node, client], daemon=True)
        back.start()
        self.pass_on(client, node)
        back.join()
        client.close()
        node.close()

    @staticmethod
    def pass_on(source, target):
        try:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                target.sendall(data)
        except OSError:
            pass  # One that breaks ends as one that is closed.
        for end in (source, target):
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass  # It is closed.


class Program:
    """A process, started again whenever it ends, as by any supervisor."""

    def __init__(self, command, name, role, addr, folder):
        self.name, self.role, self.folder = name, role, folder
        # The same priority as the nodes have: dozens of programs that start at once would starve them.
        self.command = ["nice", "-n", "10", *command, role, addr, folder / name]
        self.exits = 0
        self.start()

    def start(self):
        variables = {"PYTHONDONTWRITEBYTECODE": "1", "NODE_PATH": str(INSTALLED / "node" / "node_modules")}
        with open(f"{self.folder}/{self.name}.output", "ab") as output:
            self.process = subprocess.Popen(
                self.command, cwd=self.folder, env={**os.environ, **variables}, stdout=output, stderr=output)
        self.since = time.time()

    def tend(self):
        if self.process.poll() is not None and time.time() > self.since + 3:
            self.exits += 1
            self.start()

    def end(self):
        self.process.kill()
        self.process.wait()


def now_ms():
    return time.time_ns() // 1_000_000


def start_cluster(binary, folder, flags):
    first = Node(binary, "n1", f"{folder}/n1", *flags).start("--bootstrap").ready()
    nodes = [first] + [Node(binary, name, f"{folder}/{name}", *flags).start("--join", first.addr).ready() for name in ("n2", "n3")]
    until("three voters", lambda: sum(it["voter"] for it in http_("GET", first.port, "/v1/node").json()["members"]) == 3)
    return nodes


def leader_of(nodes):
    """The leader, when all nodes are there and have what it has: else its death would leave no majority."""
    for node in nodes:
        status = http_("GET", node.port, "/v1/node").json()
        if status["role"] == "leader":
            members = status["members"]
            return node if all(it["alive"] and it["lag"] < 100 for it in members) else None
    return None


def kill_leaders(nodes, programs, seconds):
    """Returns the times of the kills, in milliseconds."""
    kills, end = [], time.time() + seconds
    while not kills or time.time() < end:
        leader = until("all nodes are there", lambda: tend(programs) or leader_of(nodes))
        if "SHARDS" in os.environ:
            until("all shards are there", lambda: tend(programs) or all(http_("GET", it.port, "/readyz").status == 200 for it in nodes))
            leader = nodes[len(kills) % len(nodes)]
        leader.kill()
        kills.append(now_ms())
        print(f"{kills[-1]}: killed {leader.name}", flush=True)
        wait(programs, DOWNTIME)
        leader.start()
        wait(programs, KILL_INTERVAL - DOWNTIME)
    until("all nodes are there", lambda: leader_of(nodes))
    return kills


def tend(programs):
    for program in programs:
        program.tend()


def wait(programs, seconds, is_over=lambda: False):
    end = time.time() + seconds
    while time.time() < end and not is_over():
        tend(programs)
        time.sleep(0.2)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("binary")
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--only", default=",".join(NAMES))
    parser.add_argument("--shards", help="with so many shards; each node leads some, and all are killed in turn")
    options = parser.parse_args()
    names = options.only.split(",")
    if unknown := set(names) - set(NAMES):
        parser.error(f"no program for {unknown}; there are {NAMES}")
    commands = {name: install(name) for name in names}
    folder = pathlib.Path(home())
    print(f"records and logs: {folder}", flush=True)
    for name in names:
        (folder / name).touch()

    flags = []
    if options.shards:
        os.environ["SHARDS"], flags = options.shards, ["--shards", options.shards, "--cluster-mode=true"]
    nodes = start_cluster(options.binary, folder, flags)
    balancer = Balancer(nodes)
    programs = [Program(commands[name], name, role, balancer.addr, folder)
                for name in names for role in ["work"] * PROMISES[name].workers + ["produce"]]
    try:
        return run(nodes, programs, names, folder, 60 * options.minutes)
    finally:
        for program in programs:
            program.end()


def run(nodes, programs, names, folder, seconds):
    def records(end):
        return {name: Record(folder / name, end) for name in names}

    # A kill tests a package only when its programs are at work.
    wait(programs, PATIENCE, lambda: all(it.has_caught_up for it in records(0).values()))
    kills = kill_leaders(nodes, programs, seconds)
    end = now_ms()
    # Dramatiq leaves a job to its worker for as long as that lives, even if the job never arrived.
    for program in programs:
        if (program.name, program.role) == ("dramatiq", "work"):
            program.end()
            program.start()
    # Producers go on: some packages look for abandoned jobs only when a new one comes.
    wait(programs, PATIENCE, lambda: all(it.is_settled(kills) for it in records(end).values()))
    return report(records(end), programs, kills)


def report(records, programs, kills):
    row = "{:<15}{:>6}{:>10}{:>6}{:>14}{:>10}{:>14}{:>7}".format
    print(row("package", "sent", "in doubt", "lost", "max per kill", "repeated", "max per kill", "exits"))
    for name, it in records.items():
        exits = sum(program.exits for program in programs if program.name == name)
        print(row(name, len(it.sent), len(it.doubt), len(it.lost), it.promise.lost_max, len(it.repeated), it.promise.repeated_max, exits))
    faults = [f"FAILED {name}: {fault}" for name, record in records.items() for fault in record.faults(kills)]
    print(f"{len(kills)} leaders killed", *faults or ["all is well"], sep="\n")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
