"""Measures command latency under write load during splits and moves, and during an equally long period without changes."""

import itertools
import random
import threading
import time
from collections.abc import Callable

from kit.cluster import Cluster
from kit.node import Node
from kit.process import clock
from kit.resp import Resp
from redis.crc import key_slot

from . import FLAGS

KEYS, VALUE_BYTES, BATCH = 100_000, 100, 100
PROBE_PAUSE_SECONDS = 0.01
# The time after a change that counts as part of it, to include effects such as a leadership transfer.
AFTERMATH_SECONDS = 1
# The final slot ranges of shards 1, 2 and 3.
PARTS = [range(0, 5461), range(5461, 10922), range(10922, 16384)]
OK = b"+OK\r\n"


class Sender(threading.Thread):
    """Sends `requests` in rotation, one per `period` or as fast as the replies arrive. Each request contains `writes` commands."""

    def __init__(self, node: Node, requests: list[bytes], writes: int, period: float) -> None:
        super().__init__(daemon=True)
        self.node, self.requests, self.writes, self.period = node, requests, writes, period
        # The send time and latency of each request.
        self.waits: list[tuple[float, float]] = []
        self.error: str | None = None
        self.is_over = False
        self.start()

    def run(self) -> None:
        try:
            link, due = self.node.resp(), time.time()
            for request in itertools.cycle(self.requests):
                began = time.time()
                link.socket.sendall(request)
                if (replies := link.file.read(len(OK) * self.writes)) != OK * self.writes:
                    raise ConnectionError((replies.replace(OK, b"") + link.file.readline())[:200])
                self.waits.append((began, time.time() - began))
                if self.is_over:
                    return
                # Catch up only after short delays, because a burst after a long delay would change the load.
                due = max(due + self.period, time.time() - 10 * self.period)
                time.sleep(max(0, due - time.time()))
        except OSError as error:
            self.error = f"{clock()} {self.node.name}: {error!r}"

    def between(self, began: float, ended: float) -> list[tuple[float, float]]:
        return [(at, wait) for at, wait in self.waits if began <= at < ended]


class Trial:
    def __init__(self, machines: Cluster, rate: int) -> None:
        self.machines = machines
        self.probes: list[tuple[int, Sender]] = []
        value = random.randbytes(VALUE_BYTES)
        batches = [b"".join(Resp.pack(["SET", f"key:{at}", value]) for at in range(first, first + BATCH)) for first in range(0, KEYS, BATCH)]
        link = machines.members[0].resp()
        for batch in batches:
            link.socket.sendall(batch)
            assert link.file.read(len(OK) * BATCH) == OK * BATCH
        nodes = 2 * machines.members
        self.load = [Sender(node, batches[at::len(nodes)], BATCH, BATCH * len(nodes) / rate) for at, node in enumerate(nodes)]
        for node in machines.members:
            self.probe(node)

    def probe(self, node: Node) -> None:
        """Starts one latency probe per shard. Replies are ordered, so each shard needs its own connection."""
        for shard, slots in enumerate(PARTS, 1):
            key = next(key for key in (f"probe:{at}" for at in itertools.count()) if key_slot(key.encode()) in slots)
            self.probes.append((shard, Sender(node, [Resp.pack(["SET", key, "v"])], 1, PROBE_PAUSE_SECONDS)))

    def longest(self, shards: set[int], began: float, ended: float) -> str:
        waits = [it for shard, probe in self.probes if shard in shards for it in probe.between(began, ended)]
        if not waits:
            return "-"
        at, wait = max(waits, key=lambda it: it[1])
        return f"{wait * 1000:.0f} ms at {clock(at)}"

    def change(self, name: str, act: Callable[[], set[int]]) -> None:
        """Measures one change. `act` performs the change and returns the affected shards."""
        began = time.time()
        concerned, everything = act(), {1, 2, 3}
        time.sleep(AFTERMATH_SECONDS)
        ended = time.time()
        took = ended - began
        time.sleep(took)
        rates = [sum(len(it.between(at, at + took)) for it in self.load) * BATCH / took for at in (began, ended)]
        row(name, f"{took:.1f} s", self.longest(concerned, began, ended), self.longest(everything - concerned, began, ended), f"{rates[0]:.0f}",
            self.longest(everything, ended, ended + took), f"{rates[1]:.0f}")

    def split(self, words: str, *concerned: int) -> set[int]:
        self.machines.order(words)
        return set(concerned)

    def balance(self) -> set[int]:
        return {move["shard"] for move in self.machines.order("shard balance")["moves"]}


def row(*cells: str) -> None:
    print("{:<13}{:>7}{:>26}{:>26}{:>10}{:>26}{:>10}".format(*cells))


def measure(binary: str, engine: str, rate: int) -> list[str]:
    machines = Cluster(binary, *FLAGS, "--engine", engine, "--max-memory", "1gb").form_for_growth()
    trial = Trial(machines, rate)
    time.sleep(AFTERMATH_SECONDS)
    row("change", "took", "its slots", "the others", "writes/s", "without a change", "writes/s")
    trial.change("first split", lambda: trial.split("shard grow 1", 1, 2, 3))
    for shard, slots in enumerate(PARTS[1:], 2):
        trial.change("split", lambda: trial.split(f"shard split --slots {slots[0]}-{slots[-1]}", shard))
    machines.join()
    trial.probe(machines.members[-1])
    trial.change("moves", trial.balance)
    senders = trial.load + [probe for _, probe in trial.probes]
    for sender in senders:
        sender.is_over = True
    for sender in senders:
        sender.join()
    return [sender.error for sender in senders if sender.error]
