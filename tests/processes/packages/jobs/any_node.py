#!/usr/bin/env python3
"""any_node.py BINARY [--only ray|glide]: programs that inspect the role of their server run through any node, and survive the loss of the leader.

A program gets one address. For each name on its standard input, it stores the name, and prints `stored:` with all names stored so far.
RELEASED_KEEP=1 keeps the logs even after a success."""

import argparse
import contextlib
import os
import pathlib
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3]))

from kit.balancer import Balancer
from kit.cluster import Cluster
from kit.folders import home, run_suite
from kit.packages import install_python_packages
from kit.polling import until

HERE = pathlib.Path(__file__).resolve().parent
# The longest wait for a third-party program, in seconds.
PATIENCE = 120


class Trial:
    def __init__(self, package):
        python = install_python_packages(package, HERE / f"requirements-{package}.txt")
        self.command = [python, "-B", HERE / f"{package}_client.py"]
        self.folder, self.names = pathlib.Path(home()), []

    @contextlib.contextmanager
    def program(self, addr):
        """Yields a function that stores one more name, and checks that no earlier name is lost."""
        log = self.folder / f"{len(self.names)}.output"
        with open(log, "wb") as output:
            process = subprocess.Popen([*self.command, addr], cwd=self.folder, stdin=subprocess.PIPE, stdout=output, stderr=output, bufsize=0)

        def is_stored():
            assert process.poll() is None, "the program has exited"
            return f"stored: {' '.join(sorted(self.names))}\n" in log.read_text()

        def store(name):
            self.names.append(name)
            process.stdin.write(f"{name}\n".encode())
            until(f"{self.names} are stored", is_stored, 2 * PATIENCE)
            print(f"  {name}", flush=True)

        try:
            yield store
            process.stdin.close()
            process.wait(PATIENCE)
        except Exception:
            print(log.read_text()[-4000:])
            raise
        finally:
            process.kill()
            process.wait()


def leader_first(cluster):
    leader = until("all nodes are up to date", cluster.expendable_leader)
    return sorted(cluster.members, key=lambda node: node is not leader)


def ray(binary):
    trial = Trial("ray")
    cluster = Cluster(binary, folder=trial.folder).form()
    own = leader_first(cluster)[1]
    with trial.program(own.addr) as store:
        store("through-a-follower")
        leader = leader_first(cluster)[0]
        assert leader is not own, "an unexpected election has made Ray's node the leader; run the trial again"
        leader.kill()
        store("after-the-leader-was-killed")
    leader.start()
    with trial.program(leader_first(cluster)[0].addr) as store:
        store("new-head-through-the-leader")


def glide(binary):
    trial = Trial("glide")
    cluster = Cluster(binary, "--always-primary", folder=trial.folder).form()
    for node in cluster.members:
        with trial.program(node.addr) as store:
            store(f"through-{node.name}")
    nodes = leader_first(cluster)
    with trial.program(Balancer(nodes).addr) as store:
        store("through-a-balancer")
        nodes[0].kill()
        store("after-the-leader-was-killed")


def main():
    trials = {"glide": glide, "ray": ray}
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--only", choices=trials)
    options = parser.parse_args()
    for name in [options.only] if options.only else trials:
        print(name, flush=True)
        trials[name](options.binary)
    print("all is well")


if __name__ == "__main__":
    run_suite(main)
