"""The etcd clients that run throughout the simulated month. Each is started only once."""

import subprocess
from pathlib import Path

from kit.commands import program
from kit.errors import Missing
from kit.polling import eventually
from kit.process import Process, spawn
from nodes import PASSWORD, Member, Nodes

# Debian's python3-etcd3 is for Debian's interpreter.
PYTHON = "/usr/bin/python3"
# Longer than any outage in this test, because etcdctl abandons a lease that it cannot renew within its TTL.
LOCK_TTL = "--ttl=120"


def require_programs() -> None:
    program("etcdctl", "Debian's etcd-client")
    if subprocess.run([PYTHON, "-c", "import etcd3"], capture_output=True).returncode:
        raise Missing("Debian's python3-etcd3 is not installed")


class Writer:
    """A python-etcd3 client that connects to a single node and logs in only once."""

    def __init__(self, node: Member) -> None:
        command = [PYTHON, "-B", str(Path(__file__).with_name("etcd3_writer.py")), str(node.port), PASSWORD]
        self.child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def create(self, key: str) -> None:
        def attempt() -> bool:
            assert self.child.stdin and self.child.stdout
            print(key, file=self.child.stdin, flush=True)
            answer = self.child.stdout.readline()
            assert answer, "python-etcd3 has failed for good"
            return answer == "done\n"
        eventually(f"{key} is written", attempt)


class EtcdUsers:
    """Runs a contended lock, and on each node a writer, a watcher of frequent changes, and a watcher of a key that changes only at the end."""

    def __init__(self, nodes: Nodes) -> None:
        self.work_dir, self.keys = nodes.work, list[str]()
        self.writers = [Writer(node) for node in nodes.all]
        self.busy = [self.etcdctl(f"busy-{node.name}", [node], "watch", "--prefix", "busy/", "--rev=1") for node in nodes.all]
        self.quiet = [self.etcdctl(f"quiet-{node.name}", [node], "watch", "--prefix", "quiet/", "--rev=1") for node in nodes.all]
        self.holder = self.etcdctl("holder", nodes.restarted, "lock", LOCK_TTL, "office")
        eventually("the lock is taken", lambda: "office/" in self.holder.said())
        self.waiter = self.etcdctl("waiter", nodes.restarted, "lock", LOCK_TTL, "office")
        self.writers[0].create("quiet/first")
        self.hear(self.quiet, ["quiet/first"])

    def etcdctl(self, name: str, nodes: list[Member], *words: str) -> Process:
        endpoints = ",".join(f"127.0.0.1:{node.port}" for node in nodes)
        return spawn(self.work_dir, name, [program("etcdctl", "Debian's etcd-client"), f"--endpoints={endpoints}", f"--user=root:{PASSWORD}",
                                             "--dial-timeout=60s", "--command-timeout=60s", *words])

    def work(self) -> None:
        for writer in self.writers:
            self.keys.append(f"busy/{len(self.keys)}")
            writer.create(self.keys[-1])
        self.hear(self.busy, self.keys)
        for process in [*self.quiet, self.holder, self.waiter]:
            process.check()
        assert "office/" not in self.waiter.said(), "the lock has two holders"

    def hear(self, watchers: list[Process], keys: list[str]) -> None:
        """Asserts that each watcher has seen `keys` exactly once and in order."""
        def seen(watcher: Process) -> list[str]:
            watcher.check()
            return [line for line in watcher.said().splitlines() if line.startswith(("busy/", "quiet/"))]
        for watcher in watchers:
            eventually(f"{watcher.name} has seen {keys[-1]}", lambda: keys[-1] in seen(watcher))
            assert seen(watcher) == keys, f"{watcher.name} has seen {seen(watcher)}"

    def finish(self) -> None:
        self.writers[0].create("quiet/last")
        self.hear(self.quiet, ["quiet/first", "quiet/last"])
        self.holder.process.terminate()
        eventually("the waiter has the lock", lambda: "office/" in self.waiter.said())

    def summary(self) -> str:
        return f"watchers saw {len(self.keys) + 2} changes, and the lock had one holder"
