//! Encodes and decodes Raft messages in a custom format, which avoids the protobuf decoder of
//! raft-rs (RUSTSEC-2024-0437).
//!
//! A message is `kind, from, to, term, log term, index, commit, commit term, reject hint, flags`,
//! then the fields that its flags announce. Proposals and read requests are not messages here: they
//! have frames of their own, so that a peer can't make raft-rs forward them to the leader
//! unnoticed.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use crate::codec::{DecodeError, WireReader, put_bytes, put_varint};
use crate::configuration::ConfigurationChange;
use crate::log::LogEntry;
use crate::observer::SentMessage;
use crate::{Index, NodeId, Term};

/// Entry kinds, as stored in the log and sent to other members.
pub(crate) mod kind {
    /// An entry with an opaque payload from the proposer. A leader's first entry in its term has an
    /// empty payload.
    pub(crate) const NORMAL: u8 = 0;
    /// A [`crate::configuration::ConfigurationChange`].
    pub(crate) const CHANGE: u8 = 1;
}

const REJECT: u8 = 1;
const CONTEXT: u8 = 1 << 1;
const ENTRIES: u8 = 1 << 2;
const REQUEST_SNAPSHOT: u8 = 1 << 3;

/// The message types that are sent to peers, with their wire tags. `MsgSnapshot` is not among them,
/// because the snapshot transfer replaces it.
const KINDS: [(u8, MessageType); 9] = [
    (1, MessageType::MsgAppend),
    (2, MessageType::MsgAppendResponse),
    (3, MessageType::MsgRequestVote),
    (4, MessageType::MsgRequestVoteResponse),
    (5, MessageType::MsgHeartbeat),
    (6, MessageType::MsgHeartbeatResponse),
    (7, MessageType::MsgTimeoutNow),
    (8, MessageType::MsgRequestPreVote),
    (9, MessageType::MsgRequestPreVoteResponse),
];

/// True if messages of this type are sent to peers.
pub(crate) fn travels(kind: MessageType) -> bool {
    tag(kind).is_some()
}

fn tag(kind: MessageType) -> Option<u8> {
    KINDS.iter().find(|(_, known)| *known == kind).map(|(tag, _)| *tag)
}

/// Summarizes `message` for an observer; `None` for a message type that is not sent to peers.
#[cold]
pub(crate) fn summary(message: &Message) -> Option<SentMessage> {
    let (kind, is_response) = match message.get_msg_type() {
        MessageType::MsgAppend => ("append", false),
        MessageType::MsgAppendResponse => ("append", true),
        MessageType::MsgRequestVote => ("vote", false),
        MessageType::MsgRequestVoteResponse => ("vote", true),
        MessageType::MsgHeartbeat => ("heartbeat", false),
        MessageType::MsgHeartbeatResponse => ("heartbeat", true),
        MessageType::MsgRequestPreVote => ("pre-vote", false),
        MessageType::MsgRequestPreVoteResponse => ("pre-vote", true),
        MessageType::MsgTimeoutNow => ("timeout-now", false),
        _ => return None,
    };
    Some(SentMessage {
        kind,
        is_response,
        is_rejection: message.reject,
        to: NodeId(message.to),
        term: Term(message.term),
        entries: message.entries.len(),
    })
}

/// Appends `message` to `out`. Appends nothing for a kind that is not sent.
pub(crate) fn encode(message: &Message, out: &mut Vec<u8>) {
    encode_head(message, out);
    out.extend_from_slice(tail(message).map_or(&[], Bytes::as_ref));
}

/// Returns the data of the last entry, which ends the encoded message. A large entry is always the
/// last one, because it is sent alone.
pub(crate) fn tail(message: &Message) -> Option<&Bytes> {
    message.entries.last().filter(|_| travels(message.get_msg_type())).map(|last| stored(last).1)
}

/// Appends `message` without the data of its last entry, which [`tail`] returns.
pub(crate) fn encode_head(message: &Message, out: &mut Vec<u8>) {
    let Some(tag) = tag(message.get_msg_type()) else { return };
    out.push(tag);
    for number in [
        message.from,
        message.to,
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.reject_hint,
    ] {
        put_varint(out, number);
    }
    let mut flags = 0;
    flags |= if message.reject { REJECT } else { 0 };
    flags |= if message.context.is_empty() { 0 } else { CONTEXT };
    flags |= if message.entries.is_empty() { 0 } else { ENTRIES };
    flags |= if message.request_snapshot == 0 { 0 } else { REQUEST_SNAPSHOT };
    out.push(flags);
    if flags & CONTEXT != 0 {
        put_bytes(out, &message.context);
    }
    if flags & REQUEST_SNAPSHOT != 0 {
        put_varint(out, message.request_snapshot);
    }
    if let Some((last, others)) = message.get_entries().split_last() {
        put_varint(out, message.entries.len() as u64);
        for entry in others {
            encode_entry_head(entry, out);
            out.extend_from_slice(stored(entry).1);
        }
        encode_entry_head(last, out);
    }
}

fn encode_entry_head(entry: &Entry, out: &mut Vec<u8>) {
    put_varint(out, entry.index);
    put_varint(out, entry.term);
    let (kind, data) = stored(entry);
    out.push(kind);
    put_varint(out, data.len() as u64);
}

/// Reads one message; entries share the buffer of `bytes`.
pub(crate) fn decode(bytes: Bytes) -> Result<Message, DecodeError> {
    let mut reader = WireReader::new(bytes);
    let tag = reader.u8()?;
    let Some((_, kind)) = KINDS.iter().find(|(known, _)| *known == tag) else {
        return Err(DecodeError::Tag(tag.into()));
    };
    let mut message = Message::default();
    message.set_msg_type(*kind);
    message.from = reader.varint()?;
    message.to = reader.varint()?;
    message.term = reader.varint()?;
    message.log_term = reader.varint()?;
    message.index = reader.varint()?;
    message.commit = reader.varint()?;
    message.commit_term = reader.varint()?;
    message.reject_hint = reader.varint()?;
    let flags = reader.u8()?;
    message.reject = flags & REJECT != 0;
    if flags & CONTEXT != 0 {
        message.context = reader.bytes()?;
    }
    if flags & REQUEST_SNAPSHOT != 0 {
        message.request_snapshot = reader.varint()?;
    }
    if flags & ENTRIES != 0 {
        let count = reader.count(4)?;
        let mut entries = Vec::with_capacity(count);
        for _ in 0..count {
            let index = Index(reader.varint()?);
            let term = Term(reader.varint()?);
            let kind = reader.u8()?;
            entries.push(from_log(&LogEntry { index, term, kind, data: reader.bytes()? })?);
        }
        message.set_entries(entries.into());
    }
    reader.end()?;
    check(&message)?;
    Ok(message)
}

/// Rejects messages that violate invariants on which raft-rs would panic.
fn check(message: &Message) -> Result<(), DecodeError> {
    if message.term == 0 || message.from == 0 {
        return Err(DecodeError::Range);
    }
    let mut expected = message.index;
    for entry in message.get_entries() {
        expected = expected.checked_add(1).ok_or(DecodeError::Range)?;
        if entry.index != expected || entry.term == 0 || entry.term > message.term {
            return Err(DecodeError::Range);
        }
    }
    Ok(())
}

/// Converts a log entry to a raft-rs entry. For a membership change, it builds the protobuf that
/// raft-rs parses from steps that this crate has validated.
pub(crate) fn from_log(entry: &LogEntry) -> Result<Entry, DecodeError> {
    let mut out = Entry { index: entry.index.0, term: entry.term.0, ..Entry::default() };
    match entry.kind {
        kind::NORMAL => out.data = entry.data.clone(),
        kind::CHANGE => {
            let change = ConfigurationChange::decode(entry.data.clone())?;
            out.set_entry_type(EntryType::EntryConfChangeV2);
            // Writing to memory fails only for an uninitialized message, which proto3 does not
            // have.
            out.data = change.to_raft().write_to_bytes().unwrap_or_default().into();
            // The context keeps our encoding of the change, which `to_log` returns unchanged.
            out.context = entry.data.clone();
        }
        other => return Err(DecodeError::Tag(other.into())),
    }
    Ok(out)
}

/// Converts a raft-rs entry to the form that is written to the log and sent to other members.
pub(crate) fn to_log(entry: &Entry) -> LogEntry {
    let (kind, data) = stored(entry);
    LogEntry { index: Index(entry.index), term: Term(entry.term), kind, data: data.clone() }
}

/// Returns the kind and the data with which `entry` is written to the log and sent to peers.
fn stored(entry: &Entry) -> (u8, &Bytes) {
    match entry.get_entry_type() {
        EntryType::EntryNormal => (kind::NORMAL, &entry.data),
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => (kind::CHANGE, &entry.context),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::MemberChange;
    use proptest::prelude::*;

    fn append() -> Message {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.from, message.to, message.term) = (1, 2, 7);
        (message.log_term, message.index, message.commit) = (6, 40, 39);
        let change = ConfigurationChange {
            steps: vec![MemberChange::Promote(NodeId(3))],
            context: Bytes::from_static(b"ctx"),
        };
        let entry = |index, kind, data| {
            from_log(&LogEntry { index: Index(index), term: Term(7), kind, data }).unwrap()
        };
        let entries = vec![
            entry(41, kind::NORMAL, Bytes::from_static(b"abc")),
            entry(42, kind::CHANGE, change.encode()),
        ];
        message.set_entries(entries.into());
        message
    }

    #[test]
    fn an_append_entries_message_round_trips() {
        let mut bytes = Vec::new();
        encode(&append(), &mut bytes);
        assert_eq!(decode(bytes.into()), Ok(append()));
    }

    #[test]
    fn an_append_entries_message_has_a_stable_encoding() {
        let mut bytes = Vec::new();
        encode(&append(), &mut bytes);
        let golden = [
            &[1_u8, 1, 2, 7, 6, 40, 39, 0, 0, 4, 2][..],
            &[41, 7, 0, 3, b'a', b'b', b'c'],
            &[42, 7, 1, 6, 1, 2, 3, b'c', b't', b'x'],
        ];
        assert_eq!(bytes, golden.concat());
    }

    #[test]
    fn a_gap_between_entries_is_refused() {
        let mut message = append();
        message.index = 12;
        let mut bytes = Vec::new();
        encode(&message, &mut bytes);
        assert_eq!(decode(bytes.into()), Err(DecodeError::Range));
    }

    #[test]
    fn proposal_messages_are_not_sent_to_peers() {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        assert!(!travels(message.get_msg_type()));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            drop(decode(bytes.into()));
        }

        #[test]
        fn a_damaged_append_never_panics(at in 0..40_usize, byte: u8) {
            let mut bytes = Vec::new();
            encode(&append(), &mut bytes);
            if let Some(target) = bytes.get_mut(at) { *target = byte; }
            drop(decode(bytes.into()));
        }
    }
}
