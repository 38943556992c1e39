"""Checks the periodic maintenance that nodes must run automatically, and that their resource usage does not grow."""

from collections import defaultdict
from pathlib import Path

from kit.polling import eventually
from nodes import BACKUPS_KEPT, DAY, HOUR, MIB, Member, Nodes
from redis_users import connect, persist

# The resident memory of a full cache must return to at most this multiple of --max-memory above that of an empty node.
RESIDENT_MAX = 1.3
# In addition, each shard keeps its newest entries, and buffers for its log and links.
SHARD_BYTES = 2 * MIB
# The allowed growth of each resource, as a factor and an additional amount per Raft group.
SLACK = {"threads": (1.0, 2), "open files": (1.0, 4), "disk MiB": (1.25, 0), "memory MiB": (1.25, 0)}


class Timers:
    """Checks that the clock jumps reach the nodes, by observing their hourly and daily tasks."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes, self.client = nodes, connect(nodes.oldest.port)
        self.backups: set[str] = set()
        self.scrubs, self.scrubbed_at = 0.0, nodes.clock.now()
        # When each revision was seen.
        self.revisions: list[tuple[float, float]] = []

    def before_jump(self, seconds: int) -> None:
        persist("keys get a time to live", lambda: (self.client.set("ends", "", ex=seconds), self.client.set("stays", "", ex=seconds + HOUR)))
        self.revisions.append((self.nodes.clock.now(), self.nodes.oldest.metrics()["versioned_revision"]))

    def after_jump(self) -> None:
        now, metrics = self.nodes.clock.now(), self.nodes.oldest.metrics
        eventually("a key has expired", lambda: not persist("it is read", lambda: self.client.exists("ends")))
        assert persist("a key is read", lambda: self.client.exists("stays")), "a key has expired early"
        old = max((revision for at, revision in self.revisions if at < now - 1.1 * HOUR), default=0)
        eventually("old history is compacted", lambda: metrics()["versioned_compacted_revision"] >= old)
        eventually("this hour has its backup", lambda: metrics().get("backup_last_success_timestamp_seconds", 0) >= now // HOUR * HOUR)
        eventually("old backups are removed", lambda: len(list(self.nodes.backups.glob("quorate-*"))) <= BACKUPS_KEPT)
        self.backups.update(path.name for path in self.nodes.backups.glob("*.qbk"))
        if now >= self.scrubbed_at + DAY:
            eventually("this day has its scrub", lambda: metrics()["scrubs_total"] > self.scrubs)
        if (scrubs := metrics()["scrubs_total"]) > self.scrubs:
            self.scrubs, self.scrubbed_at = scrubs, now

    def finish(self) -> None:
        uptime = self.nodes.oldest.metrics()["uptime_seconds"]
        assert uptime >= self.nodes.clock.ahead.value, f"the monotonic clock has counted only {uptime} s"
        verified = self.nodes.tool("backup", "verify", self.nodes.backups / max(self.backups))
        assert verified.returncode == 0, verified.stderr

    def summary(self) -> str:
        return f"{len(self.backups)} backups were made, and the oldest node scrubbed {self.scrubs:.0f} times"


def disk_bytes(directory: Path) -> int:
    return sum(path.stat().st_blocks * 512 for path in directory.rglob("*"))


class Levels:
    """Tracks the threads, open files, disk usage and memory of each node."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.empty = {node.name: node.resident() for node in nodes.all}
        self.series: dict[tuple[str, str], list[int]] = defaultdict(list)

    def note(self) -> None:
        for node in self.nodes.all:
            # Retry, because a file may be removed during the count.
            disk = eventually("the files are counted", lambda: disk_bytes(node.data))
            for name, value in zip(SLACK, [node.process_status("Threads"), node.open_files(), disk // MIB, node.resident() // MIB], strict=True):
                self.series[node.name, name].append(value)

    def check_cache(self) -> str:
        """The cache is full, and the memory of each node that holds it returns below the bound."""
        def share(node: Member) -> float:
            return (node.resident() - self.empty[node.name] - self.nodes.shards * SHARD_BYTES) / self.nodes.max_memory

        def has_returned(node: Member) -> bool:
            if (found := share(node)) > RESIDENT_MAX:
                raise OSError(f"it takes {found:.2f} times --max-memory")
            return True

        in_memory = [node for node in self.nodes.all if node.engine == "memory"]
        for node in in_memory:
            eventually(f"the memory of {node.name} has returned", lambda: has_returned(node))
            assert persist("INFO answers", connect(node.port).info)["used_memory"] > 0.8 * self.nodes.max_memory, "the cache is not full"
        return ", ".join(f"{node.name} {share(node):.2f}" for node in in_memory)

    def finish(self) -> None:
        """Fails if a resource has leaked, meaning that its minimum in the last quarter of the run exceeds its peak in the first half."""
        for (node, name), values in self.series.items():
            early, late = max(values[:len(values) // 2]), min(values[-(len(values) // 4):])
            print(f"  {node} {name}: up to {early} in the first half, {late} to {max(values[-(len(values) // 4):])} in the last quarter")
            factor, amount = SLACK[name]
            assert late <= early * factor + amount * (self.nodes.shards + 1), f"{name} of {node} grows: {values}"
