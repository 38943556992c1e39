//! Defines the membership of a Raft group: its voters, its learners and, during joint consensus,
//! its outgoing voters.

use bytes::Bytes;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};

use crate::codec::{DecodeError, WireReader, put_varint};
use crate::id::NodeId;

/// A group's members by role. The order of ids has no meaning; they are kept sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipConfig {
    /// The voters. During joint consensus, these are the voters of the new configuration.
    pub voters: Vec<NodeId>,
    /// Members without a vote.
    pub learners: Vec<NodeId>,
    /// The outgoing voters of a joint change; empty otherwise.
    pub voters_outgoing: Vec<NodeId>,
    /// Voters which become learners when the joint change ends.
    pub learners_next: Vec<NodeId>,
}

impl MembershipConfig {
    /// Returns the membership of a group whose only member is the voter `node`.
    pub fn of_one(node: NodeId) -> Self {
        Self { voters: vec![node], ..Self::default() }
    }

    /// True during joint consensus, when a quorum needs a majority of both the old and new voters.
    pub fn is_joint(&self) -> bool {
        !self.voters_outgoing.is_empty()
    }

    /// True when `node` has a vote, including as an outgoing voter during joint consensus.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.voters_outgoing.contains(&node)
    }

    /// Returns the IDs of all voters and learners.
    pub fn members(&self) -> Vec<NodeId> {
        let lists = [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next];
        let mut all: Vec<_> = lists.into_iter().flatten().copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// True when `holds` is true for a majority of the voters (during joint consensus, for a
    /// majority of both the old and the new voters).
    pub fn has_quorum(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        let majority = |voters: &[NodeId]| {
            voters.is_empty()
                || voters.iter().filter(|node| holds(**node)).count() > voters.len() / 2
        };
        majority(&self.voters) && majority(&self.voters_outgoing)
    }

    /// Encodes the configuration for a snapshot: one length-prefixed list of varints per field.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for list in [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next] {
            put_varint(&mut out, list.len() as u64);
            for node in list {
                put_varint(&mut out, node.0);
            }
        }
        out
    }

    /// Reads what [`MembershipConfig::encode`] wrote.
    ///
    /// # Errors
    /// The bytes are not a configuration.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = WireReader::new(bytes);
        let mut list = || -> Result<Vec<NodeId>, DecodeError> {
            let count = reader.count(1)?;
            (0..count).map(|_| reader.varint().map(NodeId)).collect()
        };
        let read = Self {
            voters: list()?,
            learners: list()?,
            voters_outgoing: list()?,
            learners_next: list()?,
        };
        reader.end()?;
        Ok(read)
    }

    /// Returns the configuration after `change`, as raft-rs computes it. Several steps enter joint
    /// consensus, and an empty change leaves it. A shard split keeps only the members that it
    /// names.
    #[must_use]
    pub fn after(&self, change: &ConfigurationChange) -> Self {
        let mut next = if change.is_fork() { Self::default() } else { self.clone() };
        if change.steps.is_empty() {
            next.voters_outgoing.clear();
            next.learners.append(&mut next.learners_next);
        }
        if change.steps.len() > 1 && !change.is_fork() {
            next.voters_outgoing.clone_from(&self.voters);
        }
        for step in &change.steps {
            let (_, node) = step.tag();
            for list in [&mut next.voters, &mut next.learners, &mut next.learners_next] {
                list.retain(|member| *member != node);
            }
            match step {
                MemberChange::Promote(_) | MemberChange::Fork(_) => next.voters.push(node),
                // A demoted voter still votes in the old configuration until joint consensus ends.
                MemberChange::AddLearner(_) if next.voters_outgoing.contains(&node) => {
                    next.learners_next.push(node);
                }
                MemberChange::AddLearner(_) => next.learners.push(node),
                MemberChange::Remove(_) => {}
            }
        }
        for list in [&mut next.voters, &mut next.learners, &mut next.learners_next] {
            list.sort_unstable();
        }
        next
    }

    pub(crate) fn to_raft(&self) -> ConfState {
        let ids = |list: &[NodeId]| list.iter().map(|node| node.0).collect::<Vec<_>>();
        let mut state = ConfState::default();
        state.set_voters(ids(&self.voters));
        state.set_learners(ids(&self.learners));
        state.set_voters_outgoing(ids(&self.voters_outgoing));
        state.set_learners_next(ids(&self.learners_next));
        state
    }

    pub(crate) fn from_raft(state: &ConfState) -> Self {
        let nodes = |ids: &[u64]| {
            let mut nodes: Vec<_> = ids.iter().copied().map(NodeId).collect();
            nodes.sort_unstable();
            nodes
        };
        Self {
            voters: nodes(state.get_voters()),
            learners: nodes(state.get_learners()),
            voters_outgoing: nodes(state.get_voters_outgoing()),
            learners_next: nodes(state.get_learners_next()),
        }
    }
}

/// One step of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Add a member without a vote, or take a voter's vote away.
    AddLearner(NodeId),
    /// Give a member a vote.
    Promote(NodeId),
    /// Remove a member.
    Remove(NodeId),
    /// Make a learner a voter of the child group that a shard split creates at this entry. Such a
    /// change contains only `Fork` steps, and appears only in the child's log.
    Fork(NodeId),
}

impl MemberChange {
    fn tag(self) -> (u8, NodeId) {
        match self {
            Self::AddLearner(node) => (1, node),
            Self::Promote(node) => (2, node),
            Self::Remove(node) => (3, node),
            Self::Fork(node) => (4, node),
        }
    }
}

/// A membership change whose steps take effect together, through joint consensus if there are
/// several. A change without steps leaves joint consensus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigurationChange {
    /// The additions, promotions, demotions and removals that make up the change.
    pub steps: Vec<MemberChange>,
    /// Opaque bytes that the proposer attaches. Each member receives them with the committed
    /// change.
    pub context: Bytes,
}

impl ConfigurationChange {
    /// True if this change is the first entry of a child group that a shard split has created.
    pub fn is_fork(&self) -> bool {
        matches!(self.steps.first(), Some(MemberChange::Fork(_)))
    }

    /// Encodes the change for a log entry: the step count, each step's tag and node, then the
    /// context.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_varint(&mut out, self.steps.len() as u64);
        for step in &self.steps {
            let (tag, node) = step.tag();
            out.push(tag);
            put_varint(&mut out, node.0);
        }
        out.extend_from_slice(&self.context);
        out.into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = WireReader::new(bytes);
        let count = reader.count(2)?;
        let mut steps = Vec::with_capacity(count);
        for _ in 0..count {
            let tag = reader.u8()?;
            let node = NodeId(reader.varint()?);
            steps.push(match tag {
                1 => MemberChange::AddLearner(node),
                2 => MemberChange::Promote(node),
                3 => MemberChange::Remove(node),
                4 => MemberChange::Fork(node),
                other => return Err(DecodeError::Tag(other.into())),
            });
        }
        Ok(Self { steps, context: reader.rest() })
    }

    /// Converts the change for raft-rs. Several steps enter joint consensus, which the caller must
    /// end with an empty change, because the `auto_leave` of raft-rs may never happen after a
    /// leader change.
    pub(crate) fn to_raft(&self) -> ConfChangeV2 {
        let mut change = ConfChangeV2::default();
        let transition = if self.steps.len() > 1 {
            ConfChangeTransition::Explicit
        } else {
            ConfChangeTransition::Auto
        };
        change.set_transition(transition);
        let singles = self.steps.iter().map(|step| {
            let mut single = ConfChangeSingle::default();
            let (kind, node) = match *step {
                MemberChange::AddLearner(node) => (ConfChangeType::AddLearnerNode, node),
                MemberChange::Promote(node) | MemberChange::Fork(node) => {
                    (ConfChangeType::AddNode, node)
                }
                MemberChange::Remove(node) => (ConfChangeType::RemoveNode, node),
            };
            single.set_change_type(kind);
            single.node_id = node.0;
            single
        });
        change.set_changes(singles.collect::<Vec<_>>().into());
        change
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let joint = MembershipConfig {
            voters: nodes(&[1, 2, 3]),
            voters_outgoing: nodes(&[1, 4, 5]),
            ..MembershipConfig::default()
        };
        assert!(joint.has_quorum(|node| [1, 2, 4].contains(&node.0)));
        assert!(!joint.has_quorum(|node| [1, 2, 3].contains(&node.0)));
    }

    /// Returns the configuration that raft-rs computes when it applies `change`.
    fn by_raft(configuration: &MembershipConfig, change: &ConfigurationChange) -> MembershipConfig {
        let store = raft::storage::MemStorage::new_with_conf_state(configuration.to_raft());
        let config = raft::Config { id: 1, ..raft::Config::default() };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut node = raft::RawNode::new(&config, store, &logger).unwrap();
        MembershipConfig::from_raft(&node.apply_conf_change(&change.to_raft()).unwrap())
    }

    #[test]
    fn applying_a_membership_change_gives_the_same_configuration_as_raft_rs() {
        use MemberChange::{AddLearner, Promote, Remove};
        let mut configuration = MembershipConfig::of_one(NodeId(1));
        for steps in [
            &[AddLearner(NodeId(2))][..],
            &[Promote(NodeId(2))],
            &[AddLearner(NodeId(3))],
            // One member replaces another one.
            &[Promote(NodeId(3)), Remove(NodeId(2))],
            &[],
            &[AddLearner(NodeId(4)), Promote(NodeId(5))],
            &[],
            // One voter loses its vote while another member gets one.
            &[AddLearner(NodeId(5)), Promote(NodeId(4))],
            &[],
            &[Remove(NodeId(5))],
            &[AddLearner(NodeId(4))],
        ] {
            let change = ConfigurationChange { steps: steps.to_vec(), context: Bytes::new() };
            let expected = by_raft(&configuration, &change);
            configuration = configuration.after(&change);
            assert_eq!(configuration, expected, "{steps:?}");
        }
    }

    #[test]
    fn a_membership_configuration_has_a_stable_binary_encoding() {
        let configuration = MembershipConfig {
            voters: vec![NodeId(1), NodeId(300)],
            learners: vec![NodeId(2)],
            ..MembershipConfig::default()
        };
        assert_eq!(configuration.encode(), [2, 1, 0xac, 2, 1, 2, 0, 0]);
        assert_eq!(MembershipConfig::decode(configuration.encode().into()), Ok(configuration));
    }

    #[test]
    fn a_membership_change_has_a_stable_binary_encoding() {
        let change = ConfigurationChange {
            steps: vec![MemberChange::AddLearner(NodeId(4)), MemberChange::Remove(NodeId(2))],
            context: Bytes::from_static(b"x"),
        };
        assert_eq!(change.encode().as_ref(), [2, 1, 4, 3, 2, b'x']);
        assert_eq!(ConfigurationChange::decode(change.encode()), Ok(change));
    }
}
