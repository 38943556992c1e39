//! Derives the topology that a node reports to Redis Sentinel and Redis Cluster clients: the Raft
//! groups with their slots and members.

use std::ops::RangeInclusive;

use crate::Status;
use crate::namespace::NamespaceId;
use crate::shards::ShardStatus;
use crate::slot::SLOTS;
use crate::status::MemberStatus;

/// The default master name under which Sentinel clients look up the leader.
pub const MASTER_NAME: &str = "quorate";

/// One node's view of the cluster, as reported to Sentinel and Cluster clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// True if this node has lost contact with the leader, so that the topology may be long out of
    /// date. See [`Status::is_cut_off`].
    pub is_cut_off: bool,
    /// See [`Status::is_isolated`].
    pub is_isolated: bool,
    /// See [`Status::majority_epoch_ms`].
    pub majority_epoch_ms: Option<i64>,
    /// The cluster's only Raft group, or the root group in a sharded cluster. Empty unless the
    /// group's last known leader has a client address.
    pub groups: Vec<Group>,
    /// The masters reported to Redis Cluster clients with direct routing; see also
    /// [`Topology::with_one_master`]. Empty if `groups` is empty.
    pub masters: Vec<Master>,
}

/// A node that is reported as a Redis Cluster master. In an unsharded cluster, the leader is the
/// only master. In a sharded cluster, the masters are the nodes that lead shards of the default
/// namespace. Only the remaining nodes are replicas, because a Redis Cluster node cannot be both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    /// The node that acts as the master.
    pub member: Member,
    /// The master's hash slots, in ascending order.
    pub slots: Vec<RangeInclusive<u16>>,
    /// The highest term of the Raft groups that own the master's slots.
    pub epoch: u64,
    /// The members that are reported as this master's replicas.
    pub replicas: Vec<Member>,
}

impl Master {
    /// The master, and then its replicas.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        std::iter::once(&self.member).chain(&self.replicas)
    }

    /// Returns the masters of a cluster whose only Raft group, or whose root group, is `group`.
    fn all(status: &Status, group: &Group) -> Vec<Self> {
        let Group { slots, term, leader, followers } = group.clone();
        if status.shards.is_empty() {
            return vec![Self {
                member: leader,
                slots: vec![slots],
                epoch: term,
                replicas: followers,
            }];
        }
        let alone = |member| Self { member, slots: Vec::new(), epoch: 0, replicas: Vec::new() };
        let mut masters = Vec::from_iter([leader].into_iter().chain(followers).map(alone));
        // Other namespaces have the same slots, and clients can't route by prefix.
        let shards = status.shards.iter().filter(|it| it.namespace == NamespaceId::DEFAULT);
        for ShardStatus { slots, known: shard, .. } in shards {
            // A node has the same name in all groups, but a separate Raft ID in each group.
            let leader = shard.members.iter().find(|it| it.node == shard.last_leader);
            let machine = leader.and_then(|it| status.members.iter().find(|of| of.id == it.id));
            let id = machine.map(|machine| node_id(&status.cluster, machine.node));
            // Clients reject a slot map with a gap, and any node forwards commands to the leader.
            let at = masters.iter().position(|it| Some(&it.member.id) == id.as_ref());
            if let Some(master) = masters.get_mut(at.unwrap_or(0)) {
                master.slots.extend_from_slice(slots.ranges());
                master.slots.sort_by_key(|range| *range.start());
                master.epoch = master.epoch.max(shard.term);
            }
        }
        Self::assign_replicas(masters)
    }

    /// Distributes the nodes without slots evenly among the other nodes, as their replicas.
    fn assign_replicas(nodes: Vec<Self>) -> Vec<Self> {
        let (mut idle, mut masters): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|node| node.slots.is_empty());
        // Assign reachable, caught-up nodes first, so that as many masters as possible get a usable
        // replica.
        idle.sort_by_key(|node| !node.member.has_data_to_offer());
        for node in idle {
            if let Some(master) = masters.iter_mut().min_by_key(|it| it.replicas.len()) {
                master.replicas.push(node.member);
            }
        }
        masters
    }
}

/// A Raft group, whose members replicate the same keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The hash slots of the group's keys.
    pub slots: RangeInclusive<u16>,
    /// The current term.
    pub term: u64,
    /// The current leader, or the previous leader during an election.
    pub leader: Member,
    /// The other members that have an address for clients.
    pub followers: Vec<Member>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Member {
    /// A Redis-style node ID of 40 hexadecimal digits. All nodes report the same ID for a member,
    /// and IDs are never reused.
    pub id: String,
    /// The `host:port` at which clients reach the member.
    pub addr: String,
    /// The `host:port` at which other members reach the member.
    pub peer_addr: String,
    /// True if this member is the reporting node.
    pub is_myself: bool,
    /// False for a learner.
    pub is_voter: bool,
    /// True if the reporting node cannot reach this member.
    pub is_down: bool,
    /// True if the member may be lagging. Always false for the leader. See
    /// [`MemberStatus::is_catching_up`].
    pub is_catching_up: bool,
    /// The last log index that the member is known to have, or 0 if unknown.
    pub offset: u64,
}

impl Topology {
    /// Derives the topology from a node's `status`.
    pub fn of(status: &Status) -> Self {
        let reachable = status.members.iter().filter(|member| !member.addr.is_empty());
        let (leader, followers): (Vec<_>, Vec<_>) =
            reachable.partition(|member| member.node == status.last_leader);
        let group = leader.first().map(|leader| Group {
            slots: 0..=SLOTS - 1,
            term: status.term,
            leader: Member::of(status, leader),
            followers: followers.into_iter().map(|member| Member::of(status, member)).collect(),
        });
        let masters = group.as_ref().map(|group| Master::all(status, group)).unwrap_or_default();
        let Status { is_cut_off, is_isolated, majority_epoch_ms, .. } = *status;
        Self {
            is_cut_off,
            is_isolated,
            majority_epoch_ms,
            groups: group.into_iter().collect(),
            masters,
        }
    }

    /// Makes the root group's leader the master of all slots, and the other nodes its replicas.
    /// Each shard's slots remain a separate range.
    #[must_use]
    pub fn with_one_master(mut self) -> Self {
        if let Some(Group { term, leader, followers, .. }) = self.groups.first().cloned() {
            let mut slots = Vec::from_iter(self.masters.into_iter().flat_map(|it| it.slots));
            slots.sort_by_key(|range| *range.start());
            self.masters = vec![Master { member: leader, slots, epoch: term, replicas: followers }];
        }
        self
    }

    /// Returns the group to which the reporting node belongs.
    pub fn own_group(&self) -> Option<&Group> {
        self.groups.iter().find(|group| group.members().any(|member| member.is_myself))
    }
}

impl Group {
    /// The leader, and then the followers.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        std::iter::once(&self.leader).chain(&self.followers)
    }
}

impl Member {
    /// Returns true if the member is reachable and caught up, so that clients can be directed to
    /// it.
    pub fn has_data_to_offer(&self) -> bool {
        !self.is_down && !self.is_catching_up
    }

    fn of(status: &Status, member: &MemberStatus) -> Self {
        Self {
            id: node_id(&status.cluster, member.node),
            addr: member.addr.clone(),
            peer_addr: member.peer_addr.clone(),
            is_myself: member.node == status.node,
            is_voter: member.voter,
            is_down: member.silent_ms > 0,
            is_catching_up: member.is_catching_up && member.node != status.last_leader,
            offset: member.matched,
        }
    }
}

/// Returns the Redis-style node ID of the member with the Raft ID `node`. The Raft ID comes first,
/// because tools show only the first eight digits.
pub fn node_id(cluster: &str, node: u64) -> String {
    format!("{:08x}{:08x}{cluster:0>24}", node & 0xffff_ffff, node >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::ShardId;

    fn status(last_leader: u64, addrs: [&str; 3]) -> Status {
        let member = |(node, addr): (u64, &str)| MemberStatus {
            node,
            id: addr.to_owned(),
            addr: addr.to_owned(),
            ..MemberStatus::default()
        };
        let members = (1..).zip(addrs).map(member).collect();
        Status { node: 1, last_leader, members, ..Status::default() }
    }

    #[test]
    fn a_member_without_an_address_is_not_reported_to_clients() {
        let topology = Topology::of(&status(3, ["a:1", "", "c:1"]));
        let addrs: Vec<_> = topology.own_group().unwrap().members().map(|it| &it.addr).collect();
        assert_eq!(addrs, ["c:1", "a:1"]);
        assert_eq!(Topology::of(&status(2, ["a:1", "", "c:1"])).groups, []);
    }

    #[test]
    fn leaders_of_the_default_namespace_are_masters_and_other_nodes_are_replicas() {
        let addrs = ["a:1", "b:1", "c:1"];
        let shard = |leader: u16, namespace, slots: &str| ShardStatus {
            slots: slots.parse().unwrap(),
            namespace: NamespaceId::new(namespace).unwrap(),
            ..ShardStatus::of_member(ShardId(leader), status(leader.into(), addrs))
        };
        let shards = vec![shard(1, 1, "0-99"), shard(2, 2, "0-16383"), shard(3, 1, "100-16383")];
        let root = Status { shards, ..status(3, addrs) };
        let masters = Topology::of(&root).masters;
        let nodes = |master: &Master| Vec::from_iter(master.members().map(|it| it.addr.clone()));
        assert_eq!(Vec::from_iter(masters.iter().map(nodes)), [vec!["c:1", "b:1"], vec!["a:1"]]);
        let slots = Vec::from_iter(masters.into_iter().flat_map(|master| master.slots));
        assert_eq!(slots, [100..=16383, 0..=99]);

        let masters = Topology::of(&root).with_one_master().masters;
        assert_eq!(Vec::from_iter(masters.iter().map(nodes)), [["c:1", "a:1", "b:1"]]);
        assert_eq!(masters[0].slots, [0..=99, 100..=16383]);
    }

    #[test]
    fn the_topology_lists_no_raft_group_before_the_first_leader_is_known() {
        assert_eq!(Topology::of(&status(0, ["a:1", "b:1", "c:1"])).groups, []);
    }

    #[test]
    fn redis_cluster_node_ids_have_forty_hex_digits_and_start_with_the_node_number() {
        assert_eq!(node_id("00000000deadbeef", 26), "0000001a000000000000000000000000deadbeef");
        assert_eq!(node_id("", u64::MAX).len(), 40);
        assert_ne!(node_id("c0ffee", 1), node_id("c0ffee", 1 << 32 | 1));
    }
}
