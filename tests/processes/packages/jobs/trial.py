#!/usr/bin/env python3
"""trial.py BINARY [--minutes M] [--only NAME,...] [--shards N]: job queues on three nodes whose leader is killed every 30 seconds.

Each package has a program here, which runs as a producer and as workers. All programs connect to a load balancer in front of the nodes. They
record the jobs that they send and run, and `verdict.py` checks that record against the package's delivery guarantees.

The packages are installed from their registries into `target/packages`, which needs Python 3.11, Node.js 26 and Cargo.
RELEASED_KEEP=1 keeps the records and the logs even after a success."""

import argparse
import os
import pathlib
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3]))

from kit.balancer import Balancer
from kit.cluster import Cluster
from kit.folders import home, run_suite
from kit.http import http_
from kit.packages import INSTALLED, install_node_packages, install_python_packages, run_once
from kit.polling import until
from verdict import PROMISES, Record

HERE = pathlib.Path(__file__).resolve().parent
NAMES = sorted(path.stem.removeprefix("with_") for path in HERE.glob("with_*"))

# The seconds between two kills, and the seconds until a killed node is restarted.
KILL_INTERVAL = 30
DOWNTIME = 8
# The longest wait for jobs that must complete. Packages consider a job abandoned after 5 to 60 seconds.
PATIENCE = 120


def install(name):
    """Installs a package, and returns the command that runs its program."""
    program = HERE / f"with_{name}"
    if program.is_dir():
        run_once("cargo", "build", "-q", "--locked", "--manifest-path", program / "Cargo.toml", "--target-dir", INSTALLED / "rust")
        return [INSTALLED / "rust" / "debug" / program.name]
    if program.with_suffix(".js").exists():
        install_node_packages()
        return ["node", program.with_suffix(".js")]
    own = HERE / f"requirements-{name}.txt"
    python = install_python_packages(name, own) if own.exists() else install_python_packages()
    return [python, program.with_suffix(".py")]


class Program:
    """A process that is restarted whenever it exits, as under a supervisor."""

    def __init__(self, command, name, role, addr, folder):
        self.name, self.role, self.folder = name, role, folder
        # Use the same priority as the nodes, which dozens of programs starting at once would otherwise starve.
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


def kill_leaders(cluster, programs, seconds):
    """Kills the leader repeatedly, and returns the times of the kills in milliseconds."""
    nodes = cluster.members
    kills, end = [], time.time() + seconds
    while not kills or time.time() < end:
        leader = until("all nodes are there", lambda: tend(programs) or cluster.expendable_leader())
        if "SHARDS" in os.environ:
            until("all shards are there", lambda: tend(programs) or all(http_("GET", it.port, "/readyz").status == 200 for it in nodes))
            leader = nodes[len(kills) % len(nodes)]
        leader.kill()
        kills.append(now_ms())
        print(f"{kills[-1]}: killed {leader.name}", flush=True)
        wait(programs, DOWNTIME)
        leader.start()
        wait(programs, KILL_INTERVAL - DOWNTIME)
    until("all nodes are there", lambda: cluster.expendable_leader())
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
    cluster = Cluster(options.binary, *flags, folder=folder).form()
    balancer = Balancer(cluster.members)
    programs = [Program(commands[name], name, role, balancer.addr, folder)
                for name in names for role in ["work"] * PROMISES[name].workers + ["produce"]]
    try:
        return run(cluster, programs, names, folder, 60 * options.minutes)
    finally:
        for program in programs:
            program.end()


def run(cluster, programs, names, folder, seconds):
    def records(end):
        return {name: Record(folder / name, end) for name in names}

    # A kill tests a package only if its programs are already processing jobs.
    wait(programs, PATIENCE, lambda: all(it.has_caught_up for it in records(0).values()))
    kills = kill_leaders(cluster, programs, seconds)
    end = now_ms()
    # Restart Dramatiq's workers, because a job stays assigned to a live worker even if that worker never received it.
    for program in programs:
        if (program.name, program.role) == ("dramatiq", "work"):
            program.end()
            program.start()
    # Keep the producers running, because some packages look for abandoned jobs only when a new job arrives.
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
    run_suite(main)
