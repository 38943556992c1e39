//! Maintains the member table, which lists the cluster's current and former members with their
//! numeric IDs.
//!
//! The table is part of the replicated state (in the system space) and only configuration entries
//! change it, so all members agree on it at every index. IDs are never reused. A name is reused
//! only by a node that replaces the member with that name ([`ConfChangeMetadata::Replace`]), unless
//! a member policy has released the name.

pub mod policy;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::MemberPolicy;
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};

use self::policy::{put_policy, read_policy};
use crate::encoding::presentation::TopologySettings;
use crate::encoding::shards::Layout;
use crate::encoding::split::{self, SplitConfChange};

/// The key of the system record that stores the member table.
pub(crate) const RECORD: &[u8] = b"members";
/// The key of the system record that stores the group's Raft configuration.
pub(crate) const CONFIGURATION: &[u8] = b"configuration";
/// The key of the system record that stores the origin of a recovered cluster:
/// `1 | old id | last index | last term | new id`.
pub(crate) const RECOVERED: &[u8] = b"recovered";

const FORMAT: u8 = 2;
/// The version of the table encoding that includes zones and a member policy. It is used only while
/// either exists, so that members that run earlier releases produce the same bytes.
const FORMAT_WITH_POLICY: u8 = 3;
/// The table encoding that is used once the group has taken part in a split.
const FORMAT_WITH_SPLIT: u8 = 4;
/// The oldest table encoding, whose rows have no desired role.
const FORMAT_WITHOUT_DESIRED_ROLE: u8 = 1;

/// The intended role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DesiredRole {
    /// The member is a voter, or is promoted when it has caught up.
    #[default]
    Vote,
    /// The member remains a learner, and serves as a read replica.
    StaysLearner,
    /// Once the member has caught up, it replaces the member with this ID.
    Replaces(NodeId),
}

/// One row of the member table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The member's name, which never changes.
    pub name: String,
    /// A random number, chosen when the member's data directory was created.
    pub instance: u64,
    /// The address to which other members connect.
    pub peer_addr: String,
    /// The address to which clients connect.
    pub client_addr: String,
    /// The member's intended role.
    pub desired_role: DesiredRole,
}

/// The metadata change that a configuration entry carries in addition to its change of voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfChangeMetadata {
    /// A node has joined, or has new addresses.
    Put(NodeId, Member),
    /// A node has left permanently.
    Gone(NodeId),
    /// The first node has lost all or part of its log, and rejoins under the second ID.
    Replace(NodeId, NodeId, Member),
    /// The second node has replaced the first node.
    Succeed(NodeId, NodeId),
    /// The cluster uses this format from this entry on.
    Format(u64),
    /// Stores the topology settings for Redis clients unless the cluster already has them, and
    /// raises the cluster format to at least 6.
    Presentation(TopologySettings),
    /// Sets a member's zone. An empty string clears the zone.
    Zone(NodeId, String),
    /// Sets or clears the member policy. The listed members become permanent learners.
    Policy(Option<MemberPolicy>, Vec<NodeId>),
    /// The member policy has promoted a member to voter, for this reason.
    Reason(NodeId, String),
    /// The member policy has removed a member, for this reason. The member's name may be used
    /// again.
    Forgotten(NodeId, String),
    /// Replaces the root group's shard layout, if the new layout has the next version.
    Layout(Arc<Layout>),
    /// A step of a split.
    OfSplit(SplitConfChange),
    /// The entry changes only the Raft configuration, and no metadata.
    None,
}

/// The member table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    present: BTreeMap<NodeId, Member>,
    /// The IDs and names of former members.
    gone: BTreeMap<NodeId, String>,
    /// The zone of each current member that has a zone.
    zones: BTreeMap<NodeId, String>,
    policy: Option<MemberPolicy>,
    /// The learners that will form the new shard of a split. They run on the nodes of existing
    /// members, so they count as members only for Raft and for peer connections.
    forking: BTreeMap<NodeId, Member>,
    /// The highest ID used in a split. New members get higher IDs. Learners that leave for the new
    /// shard are not listed in `gone`, because they would then be told to stop.
    highest_in_split: NodeId,
}

pub(crate) fn put_member(out: &mut Vec<u8>, member: &Member) {
    put_bytes(out, member.name.as_bytes());
    put_varint(out, member.instance);
    put_bytes(out, member.peer_addr.as_bytes());
    put_bytes(out, member.client_addr.as_bytes());
    match member.desired_role {
        DesiredRole::Vote => out.push(0),
        DesiredRole::StaysLearner => out.push(1),
        DesiredRole::Replaces(node) => {
            out.push(2);
            put_varint(out, node.0);
        }
    }
}

fn put_rows(out: &mut Vec<u8>, rows: &BTreeMap<NodeId, Member>) {
    put_varint(out, rows.len() as u64);
    for (node, member) in rows {
        put_varint(out, node.0);
        put_member(out, member);
    }
}

fn put_texts(out: &mut Vec<u8>, texts: &BTreeMap<NodeId, String>) {
    put_varint(out, texts.len() as u64);
    for (node, text) in texts {
        put_varint(out, node.0);
        put_bytes(out, text.as_bytes());
    }
}

fn read_texts(reader: &mut WireReader) -> Result<BTreeMap<NodeId, String>, DecodeError> {
    (0..reader.count(2)?).map(|_| Ok((NodeId(reader.varint()?), reader.text()?))).collect()
}

pub(crate) fn read_member(reader: &mut WireReader) -> Result<Member, DecodeError> {
    let member = read_member_without_desired_role(reader)?;
    let desired_role = match reader.u8()? {
        0 => DesiredRole::Vote,
        1 => DesiredRole::StaysLearner,
        2 => DesiredRole::Replaces(NodeId(reader.varint()?)),
        other => return Err(DecodeError::Tag(other.into())),
    };
    Ok(Member { desired_role, ..member })
}

fn read_member_without_desired_role(reader: &mut WireReader) -> Result<Member, DecodeError> {
    Ok(Member {
        name: reader.text()?,
        instance: reader.varint()?,
        peer_addr: reader.text()?,
        client_addr: reader.text()?,
        desired_role: DesiredRole::Vote,
    })
}

impl ConfChangeMetadata {
    /// Encodes this change as the context field of a Raft configuration entry.
    pub fn encode(&self) -> Bytes {
        let (tag, numbers, member): (u8, &[u64], _) = match self {
            Self::None => (0, &[], None),
            Self::Gone(node) => (2, &[node.0], None),
            Self::Put(node, member) => (4, &[node.0], Some(member)),
            Self::Replace(old, new, member) => (5, &[old.0, new.0], Some(member)),
            Self::Succeed(old, new) => (6, &[old.0, new.0], None),
            Self::Format(format) => (7, &[*format], None),
            Self::Zone(node, _) => (8, &[node.0], None),
            Self::Policy(..) => (9, &[], None),
            Self::Reason(node, _) => (10, &[node.0], None),
            Self::Forgotten(node, _) => (11, &[node.0], None),
            Self::Layout(_) => (12, &[], None),
            Self::OfSplit(_) => (split::NOTE, &[], None),
            Self::Presentation(_) => (14, &[], None),
        };
        let mut out = vec![tag];
        numbers.iter().for_each(|number| put_varint(&mut out, *number));
        member.into_iter().for_each(|member| put_member(&mut out, member));
        match self {
            Self::Zone(_, text) | Self::Reason(_, text) | Self::Forgotten(_, text) => {
                put_bytes(&mut out, text.as_bytes());
            }
            Self::Policy(policy, learners) => {
                put_policy(&mut out, policy.as_ref());
                put_varint(&mut out, learners.len() as u64);
                learners.iter().for_each(|node| put_varint(&mut out, node.0));
            }
            Self::Layout(layout) => put_bytes(&mut out, &layout.encode()),
            Self::OfSplit(step) => step.put(&mut out),
            Self::Presentation(presentation) => put_bytes(&mut out, &presentation.encode()),
            _ => {}
        }
        out.into()
    }

    /// Reads what [`ConfChangeMetadata::encode`] wrote.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let reader = &mut WireReader::new(bytes);
        let node = |reader: &mut WireReader| reader.varint().map(NodeId);
        let note = match reader.u8()? {
            0 => Self::None,
            1 => Self::Put(node(reader)?, read_member_without_desired_role(reader)?),
            2 => Self::Gone(node(reader)?),
            3 => Self::Replace(
                node(reader)?,
                node(reader)?,
                read_member_without_desired_role(reader)?,
            ),
            4 => Self::Put(node(reader)?, read_member(reader)?),
            5 => Self::Replace(node(reader)?, node(reader)?, read_member(reader)?),
            6 => Self::Succeed(node(reader)?, node(reader)?),
            7 => Self::Format(reader.varint()?),
            8 => Self::Zone(node(reader)?, reader.text()?),
            9 => Self::Policy(
                read_policy(reader)?,
                (0..reader.count(1)?).map(|_| node(reader)).collect::<Result<_, _>>()?,
            ),
            10 => Self::Reason(node(reader)?, reader.text()?),
            11 => Self::Forgotten(node(reader)?, reader.text()?),
            12 => Self::Layout(Layout::decode(reader.bytes()?)?),
            split::NOTE => Self::OfSplit(SplitConfChange::read(reader)?),
            14 => Self::Presentation(TopologySettings::decode(reader.bytes()?)?),
            other => return Err(DecodeError::Tag(other.into())),
        };
        reader.end()?;
        Ok(note)
    }
}

impl Members {
    /// The current members, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.present.iter().map(|(node, member)| (*node, member))
    }

    /// Returns the names of the current members, and of the former members that are still recorded.
    pub(crate) fn known_names(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let current = self.iter().map(|(node, member)| (node, member.name.as_str()));
        let former = self.gone.iter().map(|(node, name)| (*node, name.as_str()));
        current.chain(former.filter(|(_, name)| !name.is_empty()))
    }

    /// Looks up a current member, or a learner for the new shard of a split.
    pub fn get(&self, node: NodeId) -> Option<&Member> {
        self.present.get(&node).or_else(|| self.forking.get(&node))
    }

    /// The learners that will form the new shard of a split, ordered by ID.
    pub fn forking(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.forking.iter().map(|(node, member)| (*node, member))
    }

    /// True if `node` is one of the learners that will form the new shard of a split.
    #[inline]
    pub fn is_forking(&self, node: NodeId) -> bool {
        !self.forking.is_empty() && self.forking.contains_key(&node)
    }

    pub(crate) fn add_forking(&mut self, node: NodeId, member: Member) {
        self.highest_in_split = self.highest_in_split.max(node);
        self.forking.insert(node, member);
    }

    /// Converts this table into the new shard's table, in which the split learners are the voters.
    pub(crate) fn fork(&mut self) {
        let vote = |row: &Member| Member { desired_role: DesiredRole::Vote, ..row.clone() };
        let present = self.forking().map(|(node, row)| (node, vote(row))).collect();
        *self = Self { present, highest_in_split: self.highest(), ..Self::default() };
    }

    /// The zone of a member; empty if it has none.
    pub fn zone(&self, node: NodeId) -> &str {
        self.zones.get(&node).map_or("", String::as_str)
    }

    /// The member policy, by which the cluster replaces failed voters automatically, if one is set.
    pub fn policy(&self) -> Option<&MemberPolicy> {
        self.policy.as_ref()
    }

    /// True if the cluster has no members.
    pub fn is_empty(&self) -> bool {
        self.present.is_empty()
    }

    /// The number of current members.
    pub fn len(&self) -> usize {
        self.present.len()
    }

    /// True when `node` was in the cluster and has left.
    pub fn has_left(&self, node: NodeId) -> bool {
        // IDs are assigned in order, so an ID below the last removed ID that belongs to no current
        // member counts as removed, even if `gone` omits it. This also matches the former learners
        // of a split, which ignore a removal notice.
        let last = self.gone.last_key_value().map_or(0, |(node, _)| node.0);
        self.gone.contains_key(&node) || ((1..last).contains(&node.0) && self.get(node).is_none())
    }

    /// Forgets all former members except the one with the highest ID. A shard's members change
    /// indefinitely, and only the root group needs to track used names.
    pub(crate) fn forget_leavers(&mut self) {
        while self.gone.len() > 1 {
            self.gone.pop_first();
        }
    }

    /// True if any member has left.
    pub fn has_leavers(&self) -> bool {
        !self.gone.is_empty()
    }

    /// The member of this name.
    pub fn by_name(&self, name: &str) -> Option<(NodeId, &Member)> {
        self.iter().find(|(_, member)| member.name == name)
    }

    /// Finds a member by name, by peer address or by client address.
    pub fn find(&self, what: &str) -> Option<NodeId> {
        let fits = |member: &Member| {
            member.name == what || member.peer_addr == what || member.client_addr == what
        };
        self.iter().find(|(_, member)| fits(member)).map(|(node, _)| node)
    }

    /// True when a node of that name was a member once and has left.
    pub fn name_was_used(&self, name: &str) -> bool {
        self.gone.values().any(|gone| gone == name)
    }

    /// The next member ID, which has never been used.
    pub fn next_node(&self) -> NodeId {
        NodeId(self.highest().0 + 1)
    }

    fn highest(&self) -> NodeId {
        self.present.keys().chain(self.gone.keys()).copied().fold(self.highest_in_split, Ord::max)
    }

    /// Applies the change from a configuration entry to the table.
    pub fn apply(&mut self, note: &ConfChangeMetadata) {
        match note {
            ConfChangeMetadata::Put(node, member) => {
                let rows =
                    if self.is_forking(*node) { &mut self.forking } else { &mut self.present };
                rows.insert(*node, member.clone());
            }
            ConfChangeMetadata::Gone(node) => {
                if let Some(member) = self.present.remove(node) {
                    self.gone.insert(*node, member.name);
                }
                self.zones.remove(node);
                self.forking.remove(node);
            }
            ConfChangeMetadata::Replace(old, new, member) => {
                self.present.remove(old);
                // The name passes to the new ID, so the old ID is recorded without a name.
                self.gone.insert(*old, String::new());
                self.present.insert(*new, member.clone());
                if let Some(zone) = self.zones.remove(old) {
                    self.zones.insert(*new, zone);
                }
            }
            ConfChangeMetadata::Succeed(old, new) => {
                self.apply(&ConfChangeMetadata::Gone(*old));
                self.free_name(*old);
                if let Some(member) = self.present.get_mut(new) {
                    member.desired_role = DesiredRole::Vote;
                }
            }
            ConfChangeMetadata::Zone(node, zone)
                if !zone.is_empty() && self.present.contains_key(node) =>
            {
                self.zones.insert(*node, zone.clone());
            }
            ConfChangeMetadata::Zone(node, _) => drop(self.zones.remove(node)),
            ConfChangeMetadata::Policy(policy, learners) => {
                self.policy.clone_from(policy);
                for (_, member) in self.present.iter_mut().filter(|it| learners.contains(it.0)) {
                    member.desired_role = DesiredRole::StaysLearner;
                }
            }
            ConfChangeMetadata::Forgotten(node, _) => {
                self.apply(&ConfChangeMetadata::Gone(*node));
                self.free_name(*node);
            }
            ConfChangeMetadata::Format(_)
            | ConfChangeMetadata::Presentation(_)
            | ConfChangeMetadata::Reason(..)
            | ConfChangeMetadata::Layout(_)
            | ConfChangeMetadata::OfSplit(_)
            | ConfChangeMetadata::None => {}
        }
    }

    /// Lets a former member's name be reused if there is a member policy. Automatically replaced
    /// nodes often reuse host names, and a new node with a used name could never join.
    fn free_name(&mut self, node: NodeId) {
        if let Some(name) = self.gone.get_mut(&node).filter(|_| self.policy.is_some()) {
            name.clear();
        }
    }

    /// Returns an empty table for a new cluster with this cluster's data. It keeps the policy
    /// without the zone restrictions: if those zones are lost, no new member could become a voter.
    #[must_use]
    pub fn of_new_cluster(&self) -> Self {
        let anywhere = |policy| MemberPolicy { lead_in: None, vote_in: Vec::new(), ..policy };
        Self { policy: self.policy.clone().map(anywhere), ..Self::default() }
    }

    /// Keeps only `node` for a recovered cluster, and returns its new ID. The other members' names
    /// may be reused. If `node` has already left, `row` is used as its entry.
    pub fn recover(&mut self, (node, row): (NodeId, &Member)) -> Option<NodeId> {
        let member = self.present.get(&node).or(self.has_left(node).then_some(row))?.clone();
        let successor = self.next_node();
        let all = self.gone.keys().chain(self.present.keys());
        let gone = all.map(|node| (*node, String::new())).collect();
        *self = Self { gone, ..self.of_new_cluster() };
        self.present.insert(successor, Member { desired_role: DesiredRole::Vote, ..member });
        Some(successor)
    }

    /// Encodes the table as a system record.
    pub fn encode(&self) -> Bytes {
        let format = match self.policy.is_some() || !self.zones.is_empty() {
            _ if self.highest_in_split.0 != 0 => FORMAT_WITH_SPLIT,
            true => FORMAT_WITH_POLICY,
            false => FORMAT,
        };
        let mut out = vec![format];
        put_rows(&mut out, &self.present);
        put_texts(&mut out, &self.gone);
        if format >= FORMAT_WITH_POLICY {
            put_texts(&mut out, &self.zones);
            put_policy(&mut out, self.policy.as_ref());
        }
        if format == FORMAT_WITH_SPLIT {
            put_rows(&mut out, &self.forking);
            put_varint(&mut out, self.highest_in_split.0);
        }
        out.into()
    }

    /// Reads what [`Members::encode`] wrote.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = WireReader::new(bytes);
        let format = reader.u8()?;
        let read_row = match format {
            FORMAT | FORMAT_WITH_POLICY | FORMAT_WITH_SPLIT => read_member,
            FORMAT_WITHOUT_DESIRED_ROLE => read_member_without_desired_role,
            other => return Err(DecodeError::Tag(other.into())),
        };
        let read_rows = |reader: &mut WireReader| -> Result<BTreeMap<_, _>, DecodeError> {
            (0..reader.count(5)?)
                .map(|_| Ok((NodeId(reader.varint()?), read_row(reader)?)))
                .collect()
        };
        let mut members = Self { present: read_rows(&mut reader)?, ..Self::default() };
        members.gone = read_texts(&mut reader)?;
        if format >= FORMAT_WITH_POLICY {
            members.zones = read_texts(&mut reader)?;
            members.policy = read_policy(&mut reader)?;
        }
        if format == FORMAT_WITH_SPLIT {
            members.forking = read_rows(&mut reader)?;
            members.highest_in_split = NodeId(reader.varint()?);
        }
        reader.end()?;
        Ok(members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str) -> Member {
        Member {
            name: name.to_owned(),
            instance: 7,
            peer_addr: "p".to_owned(),
            client_addr: "c".to_owned(),
            desired_role: DesiredRole::Vote,
        }
    }

    #[test]
    fn the_id_and_name_of_a_removed_member_are_not_reused() {
        let mut members = Members::default();
        members.apply(&ConfChangeMetadata::Put(NodeId(1), member("n1")));
        members.apply(&ConfChangeMetadata::Put(NodeId(2), member("n2")));
        members.apply(&ConfChangeMetadata::Gone(NodeId(2)));
        assert_eq!(members.next_node(), NodeId(3));
        assert!(members.name_was_used("n2"));
        assert!(members.has_left(NodeId(2)));
        assert_eq!(members.find("n2"), None);
    }

    #[test]
    fn forgetting_removed_members_keeps_the_table_small_and_their_ids_reserved() {
        let mut members = Members::default();
        members.apply(&ConfChangeMetadata::Put(NodeId(1), member("stays")));
        for node in (2..1000).map(NodeId) {
            assert_eq!(members.next_node(), node);
            members.apply(&ConfChangeMetadata::Put(node, member("moves")));
            members.apply(&ConfChangeMetadata::Gone(node));
            members.forget_leavers();
        }
        let left = [0, 1, 2, 999, 1000].map(|node| members.has_left(NodeId(node)));
        assert_eq!(left, [false, false, true, true, false]);
        assert!(members.encode().len() < 32);
    }

    #[test]
    fn the_bytes_of_the_table_are_fixed_and_come_back() {
        let mut members = Members::default();
        members.apply(&ConfChangeMetadata::Put(NodeId(1), member("a")));
        members.apply(&ConfChangeMetadata::Put(NodeId(2), member("b")));
        members.apply(&ConfChangeMetadata::Gone(NodeId(2)));
        let bytes = members.encode();
        assert_eq!(bytes.as_ref(), [2, 1, 1, 1, b'a', 7, 1, b'p', 1, b'c', 0, 1, 2, 1, b'b']);
        assert_eq!(Members::decode(bytes), Ok(members.clone()));
        let first = [1, 1, 1, 1, b'a', 7, 1, b'p', 1, b'c', 1, 2, 1, b'b'];
        assert_eq!(Members::decode(Bytes::copy_from_slice(&first)), Ok(members));
    }

    #[test]
    fn a_successor_replaces_its_predecessor_in_the_member_table() {
        let mut members = Members::default();
        members.apply(&ConfChangeMetadata::Put(NodeId(1), member("a")));
        let desired_role = DesiredRole::Replaces(NodeId(1));
        members.apply(&ConfChangeMetadata::Put(NodeId(2), Member { desired_role, ..member("b") }));
        members.apply(&ConfChangeMetadata::Succeed(NodeId(1), NodeId(2)));
        assert!(members.has_left(NodeId(1)) && members.name_was_used("a"));
        assert_eq!(members.get(NodeId(2)), Some(&member("b")));
    }

    #[test]
    fn a_recovered_cluster_has_one_member_and_may_reuse_names_but_not_ids() {
        let mut members = Members::default();
        for (node, name) in [(1, "a"), (2, "b"), (3, "c")] {
            members.apply(&ConfChangeMetadata::Put(NodeId(node), member(name)));
        }
        members.apply(&ConfChangeMetadata::Gone(NodeId(3)));
        assert_eq!(members.recover((NodeId(2), &Member::default())), Some(NodeId(4)));
        assert_eq!(members.iter().map(|(node, _)| node).collect::<Vec<_>>(), [NodeId(4)]);
        assert!(!members.name_was_used("a") && !members.name_was_used("c"));
        assert_eq!(members.next_node(), NodeId(5));
        assert!(members.has_left(NodeId(2)));
    }

    #[test]
    fn the_learner_of_a_split_is_a_member_only_of_the_child_and_its_id_is_not_reused() {
        let mut parent = Members::default();
        parent.apply(&ConfChangeMetadata::Put(NodeId(1), member("a")));
        parent.add_forking(NodeId(2), member("a"));
        let row = [1, b'a', 7, 1, b'p', 1, b'c', 0];
        assert_eq!(parent.encode(), [&[4, 1, 1][..], &row, &[0, 0, 0, 1, 2], &row, &[2]].concat());
        assert_eq!(Members::decode(parent.encode()), Ok(parent.clone()));
        let mut child = parent.clone();
        child.fork();
        parent.apply(&ConfChangeMetadata::Gone(NodeId(2)));
        for (table, own) in [(parent, 1), (child, 2)] {
            assert_eq!((table.find("a"), table.len()), (Some(NodeId(own)), 1));
            assert_eq!((table.next_node(), table.has_leavers()), (NodeId(3), false));
        }
    }

    fn policy() -> MemberPolicy {
        MemberPolicy {
            voters: 3,
            replace_after: std::time::Duration::from_millis(100),
            forget_after: Some(std::time::Duration::from_millis(101)),
            lead_in: Some("y".to_owned()),
            vote_in: vec!["y".to_owned(), "z".to_owned()],
        }
    }

    fn under_a_policy() -> Members {
        let mut members = Members::default();
        members.apply(&ConfChangeMetadata::Put(NodeId(1), member("a")));
        members.apply(&ConfChangeMetadata::Zone(NodeId(1), "z".to_owned()));
        members.apply(&ConfChangeMetadata::Policy(Some(policy()), Vec::new()));
        members
    }

    #[test]
    fn zones_and_the_policy_have_a_fixed_encoding_that_is_omitted_when_they_are_unset() {
        let mut members = under_a_policy();
        let table = b"\x01\x01\x01a\x07\x01p\x01c\x00\x00";
        let rest = b"\x01\x01\x01z\x01\x03\x64\x65\x01y\x02\x01y\x01z";
        assert_eq!(members.encode(), [&[3][..], table, rest].concat());
        assert_eq!(Members::decode(members.encode()), Ok(members.clone()));
        members.apply(&ConfChangeMetadata::Zone(NodeId(1), String::new()));
        members.apply(&ConfChangeMetadata::Policy(None, Vec::new()));
        assert_eq!(members.encode(), [&[2][..], table].concat());
    }

    #[test]
    fn the_name_of_a_forgotten_member_can_be_reused_but_its_node_id_cannot() {
        let mut members = under_a_policy();
        members.apply(&ConfChangeMetadata::Forgotten(NodeId(1), String::new()));
        assert!(members.has_left(NodeId(1)) && !members.name_was_used("a"));
        assert_eq!((members.next_node(), members.zone(NodeId(1))), (NodeId(2), ""));
    }

    #[test]
    fn a_recovered_cluster_keeps_the_policy_without_its_zones() {
        let mut members = under_a_policy();
        members.recover((NodeId(1), &Member::default()));
        let anywhere = MemberPolicy { lead_in: None, vote_in: Vec::new(), ..policy() };
        assert_eq!(members.policy(), Some(&anywhere));
    }

    #[test]
    fn every_kind_of_conf_change_metadata_round_trips() {
        let replace = ConfChangeMetadata::Replace(NodeId(1), NodeId(5), member("y"));
        let learner = Member { desired_role: DesiredRole::StaysLearner, ..member("x") };
        let heir = Member { desired_role: DesiredRole::Replaces(NodeId(300)), ..member("x") };
        for note in [
            ConfChangeMetadata::None,
            ConfChangeMetadata::Put(NodeId(3), member("x")),
            ConfChangeMetadata::Put(NodeId(3), learner),
            ConfChangeMetadata::Put(NodeId(3), heir),
            ConfChangeMetadata::Gone(NodeId(4)),
            replace,
            ConfChangeMetadata::Succeed(NodeId(1), NodeId(2)),
            ConfChangeMetadata::Format(9),
            ConfChangeMetadata::Zone(NodeId(3), "a".to_owned()),
            ConfChangeMetadata::Policy(Some(policy()), Vec::new()),
            ConfChangeMetadata::Policy(None, vec![NodeId(4), NodeId(300)]),
            ConfChangeMetadata::Reason(NodeId(3), "why".to_owned()),
            ConfChangeMetadata::Forgotten(NodeId(3), "why".to_owned()),
        ] {
            assert_eq!(ConfChangeMetadata::decode(note.encode()), Ok(note));
        }
    }
}
