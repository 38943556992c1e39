"""Grows three unsharded nodes to nine and back. No acknowledged write may be lost, and without kills no client may see an error."""

import contextlib
import hashlib
import random
import time
from collections.abc import Iterator

from kit.cluster import Cluster
from kit.errors import Failed
from kit.node import Node
from kit.polling import PATIENCE, until
from kit.process import clock

from . import FLAGS
from .queues import HOT, Queues
from .users import KINDS, Book, User

MIB = 1 << 20
MAX_MEMORY = 32 * MIB
VALUE_BYTES = 8000
# The amount of data that is written at the start and kept throughout.
FIRST_BYTES = 6 * MIB
# Eight equal shards, and one shard for the hot queue.
SHARDS, MACHINES = 9, 9
DOWNTIME_SECONDS = 2
# The exit code of a node that was removed.
REMOVED = 3
FAULTS_MAX = 50


def value_of(key: str) -> bytes:
    return hashlib.shake_128(key.encode()).digest(VALUE_BYTES)


def bulk(name: str, size: int) -> list[list[str]]:
    """Returns batches of key names for `size` bytes of data."""
    keys = [f"{name}:{at}" for at in range(size // VALUE_BYTES)]
    return [keys[at:at + 64] for at in range(0, len(keys), 64)]


class Journey:
    def __init__(self, machines: Cluster, chance: random.Random, book: Book) -> None:
        self.machines, self.chance, self.book = machines, chance, book
        self.users: list[User] = []
        # BullMQ's non-cluster clients connect to this node, so it is never removed.
        self.anchor = chance.choice(machines.members)
        self.anchor.resp().must("CONFIG", "SET", "notify-keyspace-events", "K$")
        self.store(bulk("first", FIRST_BYTES))
        self.queues = Queues(self.anchor, book)

    def travel(self) -> None:
        for node in self.machines.members:
            self.settle(node)
        self.queues.wait()
        self.orders("shard grow 1", "shard grow 2", f"shard split --key {HOT}")
        while len(self.machines.members) < MACHINES:
            with self.step(f"n{self.machines.made + 1} joins"):
                self.join()
        # Most nodes have no replica of the shards that split here, and reach them over the network.
        self.orders("shard balance", f"shard grow {SHARDS}", "shard balance")
        with self.step(f"{2 * MAX_MEMORY // MIB} MiB on machines with {MAX_MEMORY // MIB} MiB, read through each"):
            self.overfill()
        for node in self.chance.sample([it for it in self.machines.members if it is not self.anchor], MACHINES - 3):
            with self.step(f"member remove {node.name}"):
                self.remove(node)
        self.finish()

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        began = time.monotonic()
        print(f"{clock()} {name}")
        yield
        print(f"    took {time.monotonic() - began:.1f} s")
        self.machines.wait()
        if len(self.book.faults) > FAULTS_MAX:
            raise Failed(f"more than {FAULTS_MAX} faults")
        self.queues.wait()

    def settle(self, node: Node) -> None:
        for kind in KINDS:
            self.users.append(kind(self.machines, node, self.book, self.chance.getrandbits(32)))
            self.users[-1].start()

    def strike(self, *more: Node) -> Node:
        """After a short random delay, kills the root group's leader, one of `more`, or a random node."""
        victim = self.chance.choice([self.machines.leader(), self.chance.choice(self.machines.staying()), *more])
        time.sleep(self.chance.uniform(0, 1))
        victim.kill()
        print(f"    {clock()} killed {victim.name}")
        return victim

    def orders(self, *lines: str) -> None:
        for words in lines:
            with self.step(words):
                self.order(words)

    def order(self, words: str) -> None:
        asked = self.chance.choice(self.machines.staying())
        if self.book.kills:
            command = self.machines.begin(words, asked)
            victim = self.strike(asked)
            time.sleep(self.chance.uniform(0, DOWNTIME_SECONDS))
            command.kill()
            is_done = command.wait() == 0
            if command.returncode > 0:
                # An operation may be rejected while a node that it needs is down.
                print(f"    {command.communicate()[1].strip()}")
            victim.start()
            self.machines.wait()
            leaving = self.machines.leaving
            if is_done or (leaving and leaving.name not in [it["id"] for it in self.machines.status()["members"]]):
                return
        self.machines.order(words, asked)

    def join(self) -> None:
        node = self.machines.start_joining()
        if self.book.kills:
            victim = self.strike(node)
            time.sleep(DOWNTIME_SECONDS)
            victim.start()
        self.machines.members.append(node.ready())
        self.settle(node)

    def remove(self, node: Node) -> None:
        self.machines.leaving = node
        self.order(f"member remove {node.name}")
        until(f"{node.name} stops", lambda: node.process.poll() is not None)
        if node.process.returncode != REMOVED:
            raise Failed(f"{node.name} has ended with {node.process.returncode}: {node.tail()}")
        self.machines.members.remove(node)
        for user in self.users:
            if user.home is node:
                user.is_over.set()

    def store(self, batches: list[list[str]]) -> None:
        links = [node.resp() for node in self.machines.members]
        for keys in batches:
            replies = self.chance.choice(links).pipe([["SET", key, value_of(key)] for key in keys])
            if set(replies) != {"OK"}:
                raise Failed(f"{clock()} the writes of {keys[0]} and the next keys got {set(replies)}")

    def read(self, batches: list[list[str]]) -> None:
        links = {node.name: node.resp() for node in self.machines.members}
        for keys in batches:
            values = list(map(value_of, keys))
            for link in links.values():
                link.send("MGET", *keys)
            for name, link in links.items():
                if (found := link.read()) != values:
                    raise Failed(f"{clock()} {name} has other values for {keys[0]} and the next keys: {found!r:.200}")

    def overfill(self) -> None:
        first, more = bulk("first", FIRST_BYTES), bulk("more", 2 * MAX_MEMORY - FIRST_BYTES)
        self.store(more)
        self.read(first + more)
        print("    MiB on each:", *(size // MIB for size in self.memory()))
        link = self.anchor.resp()
        for keys in more:
            link.must("DEL", *keys)
        # The disk engine uses that memory for caches, which are not freed and do not count towards any limit.
        if "disk" not in self.machines.flags:
            until("the machines have room again", lambda: max(self.memory()) < MAX_MEMORY / 3)

    def memory(self) -> list[int]:
        return [it["memory_bytes"] for it in self.machines.status()["layout"]["machines"]]

    def finish(self) -> None:
        for user in self.users:
            user.is_over.set()
        for user in self.users:
            user.join(2 * PATIENCE)
        print(self.queues.finish())
        self.read(bulk("first", FIRST_BYTES))
        for node in self.machines.members:
            self.check(node)
        print(f"each machine has all {len(self.book.values)} keys and {sum(map(len, self.book.lists.values()))} elements of lists as it should")
        print("rounds without an error:", ", ".join(f"{kind} {count}" for kind, count in self.book.rounds.items()))
        for what, count in self.book.errors.most_common():
            print(f"{count:6} times {what}")

    def check(self, node: Node) -> None:
        link, values = node.resp(), dict(self.book.values)
        found = link.pipe([["GET", key] for key in values])
        if wrong := [(key, value, now) for (key, value), now in zip(values.items(), found, strict=True) if now != value]:
            self.book.fault(node.name, f"{len(wrong)} keys are not as their writers were told, such as {wrong[:3]}")
        for key, sent in self.book.lists.items():
            there = list(map(int, link.must("LRANGE", key, 0, -1)))
            certain = [number for number in there if sent[number] is not None]
            if len(set(there)) < len(there) or certain != [number for number, outcome in sent.items() if outcome]:
                self.book.fault(node.name, f"{key} has {there} after {sent}")


def travel(binary: str, engine: str, chance: random.Random, kills: bool) -> list[str]:
    flags = ["--engine", engine, "--max-memory", f"{MAX_MEMORY // MIB}mb", "--cluster-mode=true", "--cluster-direct-routing=true"]
    journey = Journey(Cluster(binary, *FLAGS, *flags).form_for_growth(), chance, Book(kills))
    try:
        journey.travel()
    finally:
        journey.queues.end()
        for user in journey.users:
            user.is_over.set()
    return journey.book.faults[:FAULTS_MAX]
