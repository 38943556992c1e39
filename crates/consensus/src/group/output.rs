//! Defines the work that a group returns to its owner: entries to apply, and messages to send.

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};

use crate::configuration::{ConfigurationChange, MembershipConfig};
use crate::tail::SnapshotMetadata;
use crate::{Index, NodeId, Term, message};

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// The entry's log index.
    pub index: Index,
    /// The entry's term.
    pub term: Term,
    /// The entry's content.
    pub body: EntryBody,
}

/// What a committed entry contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryBody {
    /// A leader's first entry in its term, or a rejected membership change. Applying it only
    /// advances the applied index.
    Empty,
    /// An opaque payload that the leader passed to `Group::propose`.
    Normal(Bytes),
    /// A membership change. It has already taken effect in Raft when the caller receives this
    /// entry.
    Change {
        /// The change with its context.
        change: ConfigurationChange,
        /// The group's membership from this entry on.
        configuration: MembershipConfig,
    },
}

/// The work that [`advance`](super::Group::advance) returns to its caller. Reused across calls.
#[derive(Debug, Default)]
pub struct GroupOutput {
    /// Messages to send.
    pub messages: Vec<OutgoingMessage>,
    /// Entries to apply, in order.
    pub committed: Vec<CommittedEntry>,
    /// The number and read index of each completed read round (a leadership check with a quorum).
    /// The read index covers every entry that was committed when the round began.
    pub reads: Vec<(u64, Index)>,
    /// Members that need a snapshot. Report each transfer's result with
    /// [`snapshot_sent`](super::Group::snapshot_sent).
    pub send_snapshot: Vec<(NodeId, SnapshotMetadata)>,
    /// A snapshot from the leader that Raft has accepted. The caller must replace the state
    /// machine's content with this snapshot now.
    pub install: Option<SnapshotMetadata>,
    /// The lowest index at which the log was written since the caller last took this value. Any
    /// earlier entries from that index on were replaced.
    pub written_from: Option<Index>,
    /// True if the role, the term or the leader has changed.
    pub role_changed: bool,
}

/// A message for another member.
#[derive(Debug)]
pub struct OutgoingMessage {
    /// The receiver.
    pub to: NodeId,
    /// True for appends, which may be large and must not delay other messages.
    pub bulk: bool,
    /// True for an append that the caller may delay, because faster followers already form a
    /// quorum.
    pub may_wait: bool,
    pub(super) message: Message,
}

impl OutgoingMessage {
    /// Returns the total size of the entry data in the message.
    pub fn entry_bytes(&self) -> usize {
        self.message.entries.iter().map(|entry| entry.data.len()).sum()
    }

    /// Returns the index of the first entry in the message.
    pub fn first_entry(&self) -> Option<Index> {
        self.message.entries.first().map(|entry| Index(entry.index))
    }

    /// True for a heartbeat.
    pub fn is_heartbeat(&self) -> bool {
        self.message.get_msg_type() == MessageType::MsgHeartbeat
    }

    /// Appends the encoded message to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        message::encode(&self.message, out);
    }

    /// Appends the encoded message to `out`, without the data of its last entry (the
    /// [tail](Self::tail)).
    pub fn encode_head(&self, out: &mut Vec<u8>) {
        message::encode_head(&self.message, out);
    }

    /// Returns the data of the last entry, which ends the encoded message. The data may be large,
    /// so it is shared with the log instead of copied.
    pub fn tail(&self) -> Option<&Bytes> {
        message::tail(&self.message)
    }
}
