"""A cluster whose nodes can be partitioned, and the roles of its nodes in the Raft group that stores the queues."""

from typing import Any

from kit.cluster import Cluster
from kit.commands import output_of
from kit.faults import mark_connections, own_group
from kit.http import http_
from kit.node import Node
from kit.polling import until

# This hash tag has slot 3300, which the first of two shards owns.
TAG = "{b}"
SHARD = 1


class QueueCluster(Cluster):
    is_sharded = False

    def make(self, *flags: str, **options: Any) -> Node:
        node = super().make(*flags, **options)
        node.prefix = own_group(node)
        mark_connections(node)
        return node

    def add_shards(self) -> None:
        output_of(self.binary, "shard", "grow", "2", "--addr", self.members[0].addr)
        # After the first balance, a node that joins gets no replica.
        self.order("shard balance")
        self.is_sharded = True

    def group_status(self, node: Node) -> Any:
        if not self.is_sharded:
            return node.status()
        return {it["shard"]: it for it in http_("GET", node.port, "/v1/cluster/shards").json()["shards"]}[SHARD]

    def role_of(self, node: Node) -> str:
        """Returns the node's Raft role, or `router` if the node has no replica of the queues."""
        role = self.group_status(node)["role"]
        return "router" if role == "none" else str(role)

    def with_role(self, role: str) -> Node:
        return until(f"a node is a {role}", lambda: [node for node in self.members if self.role_of(node) == role])[-1]

    def others(self, node: Node) -> list[Node]:
        return [other for other in self.members if other is not node]

    def other_voters(self, node: Node) -> list[Node]:
        """Returns the voters except `node`, followers first."""
        return sorted((it for it in self.members[:3] if it is not node), key=lambda it: self.role_of(it) == "leader")
