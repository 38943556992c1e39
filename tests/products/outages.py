"""A store for products with two processes, which use different nodes while single nodes and links fail."""

import os
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from kit.errors import Missing
from kit.faults import frozen, mark_connections, own_group, partitioned
from kit.node import Node
from kit.process import clock
from store import RedisStore

# Each outage lasts much longer than an election timeout.
OUTAGE_SECONDS = 6


class TwoFollowerStore(RedisStore):
    """The product's first process uses `sender`, and its second process uses `receiver`. Initially, both nodes are followers."""

    CONTROL = "valkey-server", "conda-forge's valkey-server"

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        leader = self.members[self.leader_index()]
        self.sender, self.receiver = [leader, leader] if self.is_control else self.others(leader)

    def make(self, *flags: str, **options: Any) -> Node:
        node = super().make(*flags, **options)
        if not self.is_control:
            # Inside the suite's namespace, every user has the ID of root.
            if not (os.access("/", os.W_OK) and shutil.which("iptables-restore")):
                raise Missing("cutting a link requires root and iptables: run .ci/run packages --full, and this test, as root")
            node.prefix = own_group(node)
            mark_connections(node)
        return node

    def others(self, *nodes: Node) -> list[Node]:
        return [node for node in self.members if node not in nodes]

    def terms(self) -> list[int]:
        """The Raft term of each node, which grows with every election."""
        return [] if self.is_control else [node.status()["term"] for node in self.members]

    def restore_roles(self) -> None:
        """Makes `sender` and `receiver` followers again, because an outage or a busy host may have caused an election."""
        if not self.is_control and self.members[self.leader_index()] in (self.sender, self.receiver):
            self.order(f"member transfer {self.others(self.sender, self.receiver)[0].name}")

    @contextmanager
    def restarted(self, node: Node, end: Callable[[Node], object]) -> Iterator[None]:
        end(node)
        yield
        node.start()

    @contextmanager
    def restarted_alone(self, node: Node) -> Iterator[None]:
        """The node accepts connections long before it can reach the other members, as it does while it loads much data."""
        with partitioned([node], self.others(node)):
            node.stop()
            node.start()
            yield

    def outages(self) -> Iterator[tuple[str, AbstractContextManager[None]]]:
        sender, receiver = self.sender, self.receiver
        yield "the receiver's node was frozen", frozen([receiver])
        yield "the receiver's node was restarted", self.restarted(receiver, Node.stop)
        yield "the sender's node was killed", self.restarted(sender, Node.kill)
        if not self.is_control:
            yield "the link between the followers was cut", partitioned([sender], [receiver])
            yield "the link between the leader and the receiver's node was cut", partitioned(self.others(sender, receiver), [receiver])
            yield "the receiver's node started slowly", self.restarted_alone(receiver)

    def disturb_each(self, before: Callable[[], object], during: Callable[[], object], after: Callable[[str], object]) -> int:
        """Causes each outage, and returns their number. `during` must last `OUTAGE_SECONDS`. `after` runs once all nodes have recovered."""
        count = 0
        for description, outage in self.outages():
            self.restore_roles()
            before()
            with outage:
                during()
            ended = time.monotonic()
            self.leader_index()
            after(description)
            print(f"  {clock()} {description}; the checks passed {time.monotonic() - ended:.0f} s later")
            count += 1
        return count
