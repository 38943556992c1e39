//! Defines the steps of a shard split as they appear in the parent group's log, and the system
//! record that tracks the split's progress (`docs/design/shards.md`).
//!
//! ```text
//!   the parent    Begin ─► Join ... ─┬─► Split ─┬─► End
//!                                    └─► Cancel ├─► Adopt
//!   its learners                                └─► Fork
//! ```

use bytes::Bytes;
use quorate_api::shards::Split;
use quorate_consensus::codec::{DecodeError, WireReader, put_varint};
use quorate_consensus::{Index, NodeId};

use crate::encoding::members::{Member, put_member, read_member};
use crate::encoding::shards::{put_split, read_split};

/// The key of the system record that tracks the split.
pub(crate) const RECORD: &[u8] = b"split";
/// The key of the system record with the index of the FORK entry. Later splits preserve it.
pub(crate) const FORKED: &[u8] = b"forked";

/// The tag that identifies a [`SplitConfChange`] in the context of a configuration entry.
pub(crate) const NOTE: u8 = 13;
const SPLIT: u8 = 3;
/// The first bytes of the context of a SPLIT entry.
pub(crate) const SPLIT_NOTE: &[u8] = &[NOTE, SPLIT];

/// One step of a split. Each step is a configuration change, so a leader proposes it only after
/// applying the previous step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SplitConfChange {
    /// Starts the split. The nodes that the plan names may now add their learners for the new
    /// shard.
    Begin(Split),
    /// Adds one node's learner, which will become a member of the new shard.
    Join(NodeId, Member),
    /// SPLIT: the parent stops serving the new shard's slots.
    Split {
        /// An index that all learners had reached at the split.
        kept_after: Index,
        /// The leader's clock time at the split. A point-in-time restore to an earlier time stops
        /// before the split.
        at_ms: u64,
    },
    /// FORK, in the new shard's log: the learners become its voters.
    Fork,
    /// The root group's shard map includes the new shard, so the parent may delete the moved keys.
    End,
    /// Cancels the split before the SPLIT step.
    Cancel,
    /// An operator has abandoned the new shard, so the parent serves the slots again.
    Adopt,
}

/// The progress of a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardSplitPhase {
    /// The learners for the new shard join the parent group, and catch up.
    Joining,
    /// The parent has given up the slots, but retains the log for lagging learners.
    Made {
        /// The log index of the SPLIT entry, at which the parent gave up the slots.
        at: Index,
        /// An index that all learners had reached. The log after it is retained.
        kept_after: Index,
    },
    /// The split is complete: the root group's shard map includes the new shard.
    Ended,
    /// The parent shard has all its slots, because the split was cancelled or the parent took the
    /// slots back.
    Cancelled,
    /// This group is the new shard.
    Forked {
        /// The log index of the FORK entry, which is the new shard's first own entry.
        at: Index,
    },
}

/// The most recent split in which a group took part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LatestShardSplit {
    /// The plan of the split.
    pub plan: Split,
    /// The progress of the split.
    pub stage: ShardSplitPhase,
}

impl SplitConfChange {
    /// The stage after this step at `index`, or `None` if the step is invalid in stage `before`.
    pub fn after(&self, before: Option<ShardSplitPhase>, index: Index) -> Option<ShardSplitPhase> {
        Some(match (self, before) {
            (Self::Begin(_), before) if !before.is_some_and(ShardSplitPhase::is_open) => {
                ShardSplitPhase::Joining
            }
            (Self::Join(..), Some(ShardSplitPhase::Joining)) => ShardSplitPhase::Joining,
            (Self::Split { kept_after, .. }, Some(ShardSplitPhase::Joining)) => {
                ShardSplitPhase::Made { at: index, kept_after: *kept_after }
            }
            (Self::Cancel, Some(ShardSplitPhase::Joining))
            | (Self::Adopt, Some(ShardSplitPhase::Made { .. })) => ShardSplitPhase::Cancelled,
            (Self::End, Some(ShardSplitPhase::Made { .. })) => ShardSplitPhase::Ended,
            (Self::Fork, Some(ShardSplitPhase::Made { .. })) => {
                ShardSplitPhase::Forked { at: index }
            }
            _ => return None,
        })
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Begin(plan) => {
                out.push(1);
                put_split(out, plan);
            }
            Self::Join(node, member) => {
                out.push(2);
                put_varint(out, node.0);
                put_member(out, member);
            }
            Self::Split { kept_after, at_ms } => {
                out.push(SPLIT);
                put_varint(out, kept_after.0);
                put_varint(out, *at_ms);
            }
            Self::Fork => out.push(4),
            Self::End => out.push(5),
            Self::Cancel => out.push(6),
            Self::Adopt => out.push(7),
        }
    }

    pub(crate) fn read(reader: &mut WireReader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            1 => Self::Begin(read_split(reader)?),
            2 => Self::Join(NodeId(reader.varint()?), read_member(reader)?),
            SPLIT => Self::Split { kept_after: Index(reader.varint()?), at_ms: reader.varint()? },
            4 => Self::Fork,
            5 => Self::End,
            6 => Self::Cancel,
            7 => Self::Adopt,
            other => return Err(DecodeError::Tag(other.into())),
        })
    }

    /// Describes the step for an operator.
    pub fn describe(&self) -> String {
        match self {
            Self::Begin(plan) => {
                format!("the split of {} into shard {} begins", plan.describe_keys(), plan.child)
            }
            Self::Join(node, Member { name, .. }) => {
                format!("node {node} is the learner of {name} for the split")
            }
            Self::Split { .. } => "the slots of the split are served here no more".to_owned(),
            Self::Fork => "the learners of the split go on as its new shard".to_owned(),
            Self::End => "the split has ended".to_owned(),
            Self::Cancel => "the split is cancelled".to_owned(),
            Self::Adopt => "the slots of the split are served here again".to_owned(),
        }
    }
}

impl ShardSplitPhase {
    /// True while the split is in progress, so that the parent shard has another step to take.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Joining | Self::Made { .. })
    }
}

impl LatestShardSplit {
    pub(crate) fn encode(&self) -> Bytes {
        let (tag, indexes): (u8, &[Index]) = match self.stage {
            ShardSplitPhase::Joining => (1, &[]),
            ShardSplitPhase::Made { at, kept_after } => (2, &[at, kept_after]),
            ShardSplitPhase::Ended => (3, &[]),
            ShardSplitPhase::Cancelled => (4, &[]),
            ShardSplitPhase::Forked { at } => (5, &[at]),
        };
        let mut out = vec![tag];
        indexes.iter().for_each(|index| put_varint(&mut out, index.0));
        put_split(&mut out, &self.plan);
        out.into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let reader = &mut WireReader::new(bytes);
        let index = |reader: &mut WireReader| reader.varint().map(Index);
        let stage = match reader.u8()? {
            1 => ShardSplitPhase::Joining,
            2 => ShardSplitPhase::Made { at: index(reader)?, kept_after: index(reader)? },
            3 => ShardSplitPhase::Ended,
            4 => ShardSplitPhase::Cancelled,
            5 => ShardSplitPhase::Forked { at: index(reader)? },
            other => return Err(DecodeError::Tag(other.into())),
        };
        let record = Self { plan: read_split(reader)?, stage };
        reader.end()?;
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::shards::{ShardId, Slots};

    use super::*;
    use crate::encoding::members::ConfChangeMetadata;

    #[test]
    fn split_steps_and_the_split_record_have_fixed_encodings_and_round_trip() {
        let (slots, machines) = (Slots::new(vec![5..=6]).unwrap(), vec!["a".to_owned()]);
        let plan = Split {
            number: 9,
            parent: ShardId(1),
            child: ShardId(2),
            slots,
            machines,
            ..Split::default()
        };
        let of_plan = [9, 1, 2, 1, 5, 6, 1, 1, b'a'];
        let learner = Member { name: "a".to_owned(), instance: 7, ..Member::default() };
        for (step, bytes) in [
            (SplitConfChange::Begin(plan.clone()), [&[13, 1][..], &of_plan].concat()),
            (SplitConfChange::Join(NodeId(4), learner), vec![13, 2, 4, 1, b'a', 7, 0, 0, 0]),
            (SplitConfChange::Split { kept_after: Index(8), at_ms: 9 }, vec![13, 3, 8, 9]),
            (SplitConfChange::Fork, vec![13, 4]),
            (SplitConfChange::End, vec![13, 5]),
            (SplitConfChange::Cancel, vec![13, 6]),
            (SplitConfChange::Adopt, vec![13, 7]),
        ] {
            let note = ConfChangeMetadata::OfSplit(step);
            assert_eq!(note.encode(), bytes);
            assert_eq!(ConfChangeMetadata::decode(note.encode()), Ok(note));
        }
        for (stage, bytes) in [
            (ShardSplitPhase::Joining, &[1][..]),
            (ShardSplitPhase::Made { at: Index(9), kept_after: Index(8) }, &[2, 9, 8]),
            (ShardSplitPhase::Ended, &[3]),
            (ShardSplitPhase::Cancelled, &[4]),
            (ShardSplitPhase::Forked { at: Index(10) }, &[5, 10]),
        ] {
            let record = LatestShardSplit { plan: plan.clone(), stage };
            assert_eq!(record.encode(), [bytes, &of_plan].concat());
            assert_eq!(LatestShardSplit::decode(record.encode()), Ok(record));
        }
    }
}
