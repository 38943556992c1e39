"""Tests etcdctl's commands, and that a watch, a lock and an election survive the faults."""

import itertools
import json
import signal
import subprocess

from kit.commands import program
from kit.etcd import EtcdCluster
from kit.http import b64
from kit.polling import eventually
from kit.process import Process, spawn

# Longer than any outage in this test, because etcdctl abandons a lease that it cannot renew within its TTL.
LOCK_TTL = "--ttl=60"


class Etcdctl:
    def __init__(self, cluster: EtcdCluster) -> None:
        self.work = cluster.work
        self.command = [program("etcdctl", "Debian's etcd-client"), f"--endpoints={','.join(cluster.urls)}", "--command-timeout=30s",
                        "--dial-timeout=30s"]

    def attempt(self, *words: str, typed: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.command, *words], input=typed, text=True, capture_output=True, env={"ETCDCTL_API": "3"})

    def __call__(self, *words: str, typed: str = "") -> list[str]:
        done = self.attempt(*words, typed=typed)
        assert done.returncode == 0, f"{words}: {done.stderr}"
        return done.stdout.split()

    def refusal(self, *words: str) -> str:
        done = self.attempt(*words)
        assert done.returncode != 0, f"{words}: {done.stdout}"
        return done.stderr

    def spawn(self, name: str, *words: str) -> Process:
        return spawn(self.work, name, [*self.command, *words])


def commands(etcdctl: Etcdctl) -> None:
    for key, value in [("a/1", "one"), ("a/2", "two"), ("a/1", "three")]:
        assert etcdctl("put", key, value) == ["OK"]
    assert etcdctl("get", "--prefix", "a/") == ["a/1", "three", "a/2", "two"]
    assert etcdctl("get", "--prefix", "a/", "--rev=2") == ["a/1", "one"]
    assert etcdctl("get", "--prefix", "a/", "--sort-by=MODIFY", "--order=DESCEND", "--limit=1", "--keys-only") == ["a/1"]
    swap = 'value("a/1") = "three"\n\nput a/1 four\n\nget a/1\n\n'
    assert etcdctl("txn", typed=swap) == ["SUCCESS", "OK"]
    assert etcdctl("txn", typed=swap) == ["FAILURE", "a/1", "four"]
    assert etcdctl("del", "--prefix", "--prev-kv", "a/") == ["2", "a/1", "four", "a/2", "two"]
    etcdctl("compaction", "5")
    assert "required revision has been compacted" in etcdctl.refusal("get", "a/1", "--rev=4")
    assert "required revision is a future revision" in etcdctl.refusal("get", "a/1", "--rev=400")
    assert etcdctl("member", "list").count("started,") == 3
    states = [it["Status"] for it in json.loads("".join(etcdctl("endpoint", "status", "--cluster", "--write-out=json")))]
    assert [it["header"]["member_id"] == it["leader"] for it in states].count(True) == 1, states
    for words in (["endpoint", "health"], ["alarm", "list"], ["defrag"]):
        etcdctl(*words)


def leases(etcdctl: Etcdctl) -> None:
    lease = etcdctl("lease", "grant", "600")[1]
    etcdctl("put", "leased", "value", f"--lease={lease}")
    assert etcdctl("lease", "timetolive", "--keys", lease)[-1] == "keys([leased])"
    assert etcdctl("lease", "keep-alive", "--once", lease)[-1] == "TTL(600)"
    assert lease in etcdctl("lease", "list")
    etcdctl("lease", "revoke", lease)
    assert etcdctl("get", "leased") == []
    assert "requested lease not found" in etcdctl.refusal("put", "leased", "value", f"--lease={lease}")


def queue_up(cluster: EtcdCluster, etcdctl: Etcdctl, name: str, first: list[str], second: list[str]) -> tuple[Process, Process]:
    """Starts two processes that compete for the lock or election `name`. Returns the holder and the waiter."""
    holder = etcdctl.spawn(f"{name}-1", *first)
    eventually(f"the first has {name}", lambda: f"{name}/" in holder.said())
    waiter = etcdctl.spawn(f"{name}-2", *second)
    both = {"key": b64(f"{name}/"), "range_end": b64(f"{name}0"), "count_only": True}
    eventually("the second waits", lambda: cluster.post("kv/range", both).get("count") == "2")
    return holder, waiter


def run(cluster: EtcdCluster) -> str:
    etcdctl = Etcdctl(cluster)
    commands(etcdctl)
    leases(etcdctl)
    start = int(cluster.post("kv/range", {"key": b64("any")})["header"]["revision"]) + 1
    watch = etcdctl.spawn("watch", "watch", "--prefix", "w/", f"--rev={start}")
    lock = queue_up(cluster, etcdctl, "mutex", ["lock", LOCK_TTL, "mutex"], ["lock", LOCK_TTL, "mutex"])
    election = queue_up(cluster, etcdctl, "office", ["elect", "office", "first"], ["elect", "office", "second"])
    numbers = itertools.count()

    def write() -> None:
        for number in itertools.islice(numbers, 3):
            # The condition makes a retry after an unknown outcome write nothing.
            once = f'version("w/{number:03}") = "0"\n\nput w/{number:03} {number}\n\n\n'
            eventually("a write succeeds", lambda: etcdctl.attempt("txn", typed=once).returncode == 0)

    write()
    cluster.disturb(write)
    expected = [word for number in range(next(numbers)) for word in ("PUT", f"w/{number:03}", str(number))]
    eventually("the watch has the last write", lambda: expected[-2] in watch.said())
    assert watch.said().split() == expected, watch.said()
    for name, (holder, waiter) in [("mutex", lock), ("office", election)]:
        holder.check()
        assert f"{name}/" not in waiter.said(), f"{name} has two holders"
        holder.process.send_signal(signal.SIGINT)
        eventually(f"the second has {name}", lambda: f"{name}/" in waiter.said())

    # A holder that dies keeps the lock until its lease ends.
    holder, waiter = queue_up(cluster, etcdctl, "brief", ["lock", "--ttl=5", "brief"], ["lock", LOCK_TTL, "brief", "echo", "inside"])
    holder.kill()
    cluster.kill_leader(lambda: eventually("the command runs", lambda: "inside" in waiter.said()))
    # This check writes 10,000 keys, and reads the process's memory usage from /metrics.
    assert "PASS:" in etcdctl("check", "datascale", "--auto-compact", "--auto-defrag")
    return f"the watch saw {len(expected) // 3} writes once and in order; lock and election had one holder"
