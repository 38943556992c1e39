//! Which node a client should use: the groups, their slots and their members, as one node sees
//! them. Clients of Redis Sentinel and of Redis Cluster ask for this.

use std::ops::RangeInclusive;

use crate::Status;
use crate::shards::ShardStatus;
use crate::slot::SLOTS;
use crate::status::MemberStatus;

/// The name under which Sentinel clients find the leader, unless a setting gives another.
pub const MASTER_NAME: &str = "quorate";

/// The groups of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// See [`Status::is_cut_off`]. What such a node knows about the groups may be long out of date.
    pub is_cut_off: bool,
    /// The group, if its last known leader has an address for clients. With shards it is the root.
    pub groups: Vec<Group>,
    /// What clients of Redis Cluster are shown. It is empty if `groups` is.
    pub masters: Vec<Master>,
}

/// A master of Redis Cluster. Without shards that is the leader. With shards it is every machine,
/// for the slots whose shards it leads: Redis Cluster knows no node that is also a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    /// The node.
    pub member: Member,
    /// Its hash slots, in ascending order.
    pub slots: Vec<RangeInclusive<u16>>,
    /// The highest term of the groups that have these slots.
    pub epoch: u64,
    /// Its replicas.
    pub replicas: Vec<Member>,
}

impl Master {
    /// The master, and then its replicas.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        std::iter::once(&self.member).chain(&self.replicas)
    }

    /// The masters of a cluster whose only group, or whose root, is `group`.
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
        for ShardStatus { slots, known: shard, .. } in &status.shards {
            // A machine has one name in all groups, but a number in each.
            let leader = shard.members.iter().find(|it| it.node == shard.last_leader);
            let machine = leader.and_then(|it| status.members.iter().find(|of| of.id == it.id));
            let id = machine.map(|machine| node_id(&status.cluster, machine.node));
            // Clients refuse a map with a gap, and any machine passes commands on to the leader.
            let at = masters.iter().position(|it| Some(&it.member.id) == id.as_ref());
            if let Some(master) = masters.get_mut(at.unwrap_or(0)) {
                master.slots.extend_from_slice(slots.ranges());
                master.slots.sort_by_key(|range| *range.start());
                master.epoch = master.epoch.max(shard.term);
            }
        }
        masters
    }
}

/// Members that keep the same keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The hash slots of these keys.
    pub slots: RangeInclusive<u16>,
    /// The current term.
    pub term: u64,
    /// The leader; during an election, the last one.
    pub leader: Member,
    /// The other members that have an address for clients.
    pub followers: Vec<Member>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Member {
    /// 40 hexadecimal digits, as Redis has them: the same on every node, and never given twice.
    pub id: String,
    /// `host:port` for clients.
    pub addr: String,
    /// `host:port` for other members.
    pub peer_addr: String,
    /// True for the node that reports.
    pub is_myself: bool,
    /// False for a learner.
    pub is_voter: bool,
    /// True if the node that reports can't reach it.
    pub is_down: bool,
    /// See [`MemberStatus::is_catching_up`]. Never true of the leader.
    pub is_catching_up: bool,
    /// The last log index that it is known to have; 0 if that is not known.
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
        Self { is_cut_off: status.is_cut_off, groups: group.into_iter().collect(), masters }
    }

    /// The group of the node that reports.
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
    /// True if clients may be sent to it for data.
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

/// The id of the member with the number `node`. The number comes first, because tools show only the
/// first eight digits.
pub fn node_id(cluster: &str, node: u64) -> String {
    format!("{:08x}{:08x}{cluster:0>24}", node & 0xffff_ffff, node >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(last_leader: u64, addrs: [&str; 3]) -> Status {
        let member = |(node, addr): (u64, &str)| MemberStatus {
            node,
            addr: addr.to_owned(),
            ..MemberStatus::default()
        };
        let members = (1..).zip(addrs).map(member).collect();
        Status { node: 1, last_leader, members, ..Status::default() }
    }

    #[test]
    fn a_member_without_an_address_is_named_to_no_client() {
        let topology = Topology::of(&status(3, ["a:1", "", "c:1"]));
        let addrs: Vec<_> = topology.own_group().unwrap().members().map(|it| &it.addr).collect();
        assert_eq!(addrs, ["c:1", "a:1"]);
        assert_eq!(Topology::of(&status(2, ["a:1", "", "c:1"])).groups, []);
    }

    #[test]
    fn there_is_no_group_before_the_first_leader() {
        assert_eq!(Topology::of(&status(0, ["a:1", "b:1", "c:1"])).groups, []);
    }

    #[test]
    fn ids_have_forty_digits_and_differ_in_the_first_eight() {
        assert_eq!(node_id("00000000deadbeef", 26), "0000001a000000000000000000000000deadbeef");
        assert_eq!(node_id("", u64::MAX).len(), 40);
        assert_ne!(node_id("c0ffee", 1), node_id("c0ffee", 1 << 32 | 1));
    }
}
