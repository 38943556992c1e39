"""Runs three real nodes, and measures their CPU time, memory, Raft terms and longest event loop stalls."""

import json
import multiprocessing
import resource
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from kit.certificates import certify
from kit.cluster import Cluster
from kit.http import http_
from kit.polling import until
from kit.resp import ReplyError

from .limit import MIB
from .wire import DEADLINE_SECONDS, Resp

# Each node is configured for a container of this size, and the case fails if a node ever uses more.
MEMORY_BYTES = 1024 * MIB
# A hard memory limit for each node, which protects the host.
DATA_BYTES_MAX = 4 * MEMORY_BYTES
ELECTION_TICKS = 12
PROBE_SECONDS = 0.03
PASSWORD = "a-password-for-the-tests"
# Flags for the cases that need them. `{work}` is the nodes' directory.
WITH_PASSWORD = ["--password-file={work}/password"]
WITH_TLS = ["--tls=allow", "--tls-cert={work}/node.pem", "--tls-key={work}/node.key"]


def probe(link: Resp, pid: int, longest: Any) -> None:
    """Records the most CPU time that the event loop has used while a PING waited. Unlike wall time, this is independent of other load."""
    def spent() -> float:
        return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9
    try:
        while True:
            link.send("PING")
            before = spent()
            link.read()
            longest.value = max(longest.value, spent() - before)
            time.sleep(PROBE_SECONDS)
    except OSError:
        return  # The node has ended, which the case reports.


class Nodes:
    def __init__(self, binary: str, work: Path, engines: Sequence[str], tick_ms: int, flags: Sequence[str], shards: int) -> None:
        self.binary, self.work, self.probes = binary, work, list[Any]()
        # `database` is the Redis database that the trials use.
        self.shards, self.database = shards, 0
        self.has_password = WITH_PASSWORD[0] in flags
        (work / "password").write_text(PASSWORD)
        if WITH_TLS[0] in flags:
            certify(work, "node")
        given = [f"--tick-ms={tick_ms}", "--max-memory=768mb", *([f"--shards={shards}"] if shards else []),
                 *(flag.format(work=work) for flag in flags)]
        self.flags = dict(flag.split("=", 1) for flag in given)
        self.cluster = Cluster(binary, *map("=".join, self.flags.items()), folder=work)
        self.all = self.cluster.members
        self.election_seconds = ELECTION_TICKS * int(self.flags["--tick-ms"]) / 1000
        self.engines, self.longest_pause = engines, multiprocessing.Value("d", 0)

    def start(self, is_steady: bool) -> None:
        """Starts the cluster. `is_steady` means that the case keeps the membership, so no shard has a reason to change its leader."""
        # A single node becomes leader immediately, however long its ticks are.
        self.leader = self.add("n1", f"--engine={self.engines[0]}", "--bootstrap=true").ready(DEADLINE_SECONDS)
        for name, engine in zip(("n2", "n3"), self.engines[1:], strict=True):
            self.add(name, f"--engine={engine}", f"--join={self.leader.addr}")
        until("three voters", lambda: sum(member["voter"] for member in self.members()) == 3, DEADLINE_SECONDS)
        self.follower, self.links = self.all[1], [self.resp(node.ready(DEADLINE_SECONDS)) for node in self.all]
        self.is_steady = is_steady and self.shards > 0
        if self.is_steady:
            until("the leads are spread", self.are_leads_spread, DEADLINE_SECONDS)
        self.settle()
        self.first_terms = self.terms()
        for node in self.all:
            # Use a separate process, because a thread would wait for the interpreter lock and read the counter late.
            arguments = (self.resp(node), node.process.pid, self.longest_pause)
            self.probes.append(multiprocessing.get_context("fork").Process(target=probe, args=arguments, daemon=True))
            self.probes[-1].start()

    def add(self, name: str, *flags: str) -> Any:
        node = self.cluster.add(*flags, name=name).start()
        resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (DATA_BYTES_MAX, DATA_BYTES_MAX))
        return node

    def close(self) -> None:
        for process in self.probes:
            process.kill()
            process.join()
        self.cluster.kill()

    def resp(self, node: Any, is_slow: bool = False) -> Resp:
        link = Resp(node.port, is_slow)
        if self.has_password:
            link.ask("AUTH", PASSWORD)
        return link

    def get(self, node: Any, path: str) -> Any:
        return json.loads(http_("GET", node.port, path, headers={"Authorization": f"Bearer {PASSWORD}"} if self.has_password else {}).body)

    def members(self) -> Any:
        return self.get(self.leader, "/v1/cluster")["members"]

    def info(self, node: Any, name: str) -> int:
        lines = self.links[self.all.index(node)].ask("INFO").decode().split()
        return next(int(line.split(":")[1]) for line in lines if line.startswith(f"{name}:"))

    def of_shards(self, field: str) -> list[Any]:
        return [shard[field] for shard in self.get(self.leader, "/v1/cluster/shards")["shards"]]

    def are_leads_spread(self) -> bool:
        leads = Counter(self.of_shards("leader"))
        return None not in leads and max(leads.values()) - min(leads[node.name] for node in self.all) <= 1

    def terms(self) -> list[int]:
        return [self.info(node, "term") for node in self.all[:3]] + (self.of_shards("term") if self.is_steady else [])

    def settle(self) -> None:
        """Waits until every node has applied all earlier writes. A node replies to a write only after applying it."""
        for link in self.links:
            until("a write is answered", lambda: link("DEL", "settle") == 0, DEADLINE_SECONDS)
            if self.shards:
                until("all shards and the root answer", lambda: not any(
                    isinstance(link(*read), ReplyError) for read in (["DBSIZE"], ["VKV.RANGE", "settle"])), DEADLINE_SECONDS)

    def seconds(self) -> float:
        """Returns the total CPU time of all nodes. The expression computes a process's clock ID as clock_getcpuclockid does."""
        return sum(time.clock_gettime(~node.process.pid << 3 | 2) for node in self.all[:3])

    def peak_bytes(self) -> int:
        states = [Path(f"/proc/{node.process.pid}/status").read_text() for node in self.all[:3]]
        return max(int(state.split("VmHWM:")[1].split()[0]) for state in states) * 1024

    def check_alive(self) -> None:
        for node in self.all[:3]:
            assert node.process.poll() is None, f"{node.name} has ended with {node.process.returncode}: {node.tail()}"

    def check(self) -> None:
        self.check_alive()
        # Sustained writes through one node move the shards' leadership. Then only the root group's terms must be unchanged.
        has_moved = self.is_steady and any(b"moving leadership to the clients' node" in node.log.read_bytes() for node in self.all)
        steady = slice(3 if has_moved else None)
        assert self.terms()[steady] == self.first_terms[steady], f"the terms have changed from {self.first_terms} to {self.terms()}"
        pause, peak = self.longest_pause.value, self.peak_bytes()
        assert pause < self.election_seconds, f"a loop has worked for {pause:.2f} s without a pause, which is longer than an election"
        assert peak <= MEMORY_BYTES, f"a node has taken {peak // MIB} MiB, and has {MEMORY_BYTES // MIB}"
