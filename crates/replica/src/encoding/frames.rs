//! Encodes the peer messages that are not part of Raft, such as forwarded writes, read requests and
//! health reports.
//!
//! Each frame is `tag u8 | group | fields`; numbers are varints. Members send some frames before
//! they know the cluster's format. So unknown frames, and unknown fields at the end, are ignored.

pub(crate) mod tickets;

use bytes::Bytes;
use quorate_api::{Message, Topic, TopicKind};
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};
use quorate_consensus::{GroupId, Index, NodeId, Term};

use crate::encoding::frames::tickets::BlockedCommandMessage;

/// A message between members.
#[allow(missing_docs, reason = "what each carries is said in its first line")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A batch of writes for the leader of `term`. A leader of another term rejects the batch.
    Forward { term: Term, number: u64, parts: Bytes },
    /// The leader has certainly not proposed the forwarded batch `number`, for the reason `why`.
    Refused { number: u64, why: ForwardRefusal },
    /// Requests a read index. If `lease` is set, the leader may rely on its lease instead of a
    /// quorum round. The sender has voted in no term after `term`. `pops` is the number of
    /// blocking pops among its reads, and is omitted if it is 0.
    ReadAsk { number: u64, lease: bool, term: Term, pops: u64 },
    /// The leader's response to a read index request, with its clock time. Unless `term` is 0, it
    /// also announces that `index` is committed, like a [`Frame::Committed`]. `ticket` is the first
    /// of the consecutive IDs that the request's pops get if they block, and is omitted if it is 0.
    ReadAnswer { number: u64, index: Index, now_ms: u64, term: Term, ticket: u64 },
    /// The leader of `term` has committed up to `index`.
    Committed { index: Index, term: Term },
    /// To the leader: announce each commit to the sender immediately for a while, because the
    /// sender's clients wait for changes.
    Watching,
    /// Asks the leader to commit an entry with a timestamp of at least `timestamp_ms`, because a
    /// read found a key that expires by then.
    TimestampRequest { timestamp_ms: u64 },
    /// A health report, sent to the other members once a second. Includes the sender's wall clock
    /// and its state digest at a checkpoint.
    Health {
        wall_ms: u64,
        checkpoint: Option<(Index, u64)>,
        max_memory_bytes: u64,
        lagging: bool,
        disk_delay_ms: u64,
        alarms: u64,
        /// Further information about the sender's node, encoded by the node.
        more: Bytes,
    },
    /// An administrative request for the leader, encoded by the node.
    AdminAsk { number: u64, request: Bytes },
    /// Notifies the receiver that it was removed from the cluster.
    Removed,
    /// A read for the leader to execute, from a member whose disk is full.
    ReadPass { number: u64, part: Bytes },
    /// The reply to [`Frame::ReadPass`], valid at `index` and encoded by the module `relay`.
    ReadPassed { number: u64, index: Index, answer: Bytes },
    /// A lease renewal for the leader to execute, from a member whose disk is stalled or full.
    Renew { number: u64, part: Bytes },
    /// The reply to [`Frame::Renew`], encoded like that of [`Frame::ReadPassed`].
    Renewed { number: u64, index: Index, answer: Bytes },
    /// The result of the sender's daily data check (scrub): the hash of all records at `index`.
    Scrubbed { index: Index, hash: u64 },
    /// From the leader: forwarded batch `number` is not lost, but waits for a running script in
    /// this or another batch.
    Trying { number: u64 },
    /// From the leader: executing forwarded write `number` before logging it took `us`
    /// microseconds.
    Executed { number: u64, us: u64 },
    /// The response to [`Frame::AdminAsk`].
    AdminAnswer { number: u64, answer: Bytes },
    /// A Pub/Sub message for the receiver's subscribers. This frame is used only while some member
    /// still runs version 0.6.0.
    Publish { message: Message },
    /// Consecutive Pub/Sub messages from the member `from`, numbered from `first`. `feed`
    /// identifies the sending process. A receiver other than `to` relays the frame to `to`.
    FeedBatch { from: NodeId, to: NodeId, feed: u64, first: u64, batch: MessageBatch },
    /// An acknowledgement of [`Frame::FeedBatch`] frames, or their sender's position in the message
    /// sequence. The node encodes `body`.
    FeedControl { from: NodeId, to: NodeId, body: Bytes },
    /// The sender's Pub/Sub subscriber counts, encoded by the node. If `is_first` is set, they
    /// replace all counts that the sender has reported before.
    Subscriptions { is_first: bool, counts: Bytes },
    /// A message about blocked commands, such as BLPOP.
    Tickets { message: BlockedCommandMessage },
    /// Asks the receiver to confirm when it has applied `index`, for an ACL change or a split.
    UsersAsk { index: Index },
    /// Confirms that the sender has applied the entry at `index`.
    UsersHave { index: Index },
    /// Input for eviction: the memory use of the sender's data (0 with the disk engine), and its
    /// key reads, encoded by [`quorate_keyspace::AccessTable`].
    Usage { applied: Index, bytes: u64, reads: Bytes },
    /// Asks for a [`Frame::Pong`], to measure the round trip.
    Ping { sent_ns: u64 },
    /// The response to a ping, which echoes `sent_ns`.
    Pong { sent_ns: u64 },
    /// The receiver of a snapshot is still processing the snapshot if `refusal` is empty, and
    /// otherwise rejects the snapshot for that reason.
    Transfer { transfer: u64, refusal: String },
    /// The sender of a snapshot asks for the offset at which to resume after a broken connection.
    TransferAsk { transfer: u64 },
    /// The receiver of a snapshot reports that `offset` bytes have arrived.
    TransferAt { transfer: u64, offset: u64 },
    /// To the leader: the sender's log ends at `last`, and its disk is full. The sender could use a
    /// snapshot of at most `bytes_max`.
    SnapshotAsk { last: Index, bytes_max: u64 },
    /// From the leader: which members fail to catch up, and why. Empty once all have recovered.
    Behind { text: String },
    /// The sender's archiving progress and ability to archive, encoded by the node.
    Archive { report: Bytes },
    /// To the leader: the sender's zone, which differs from its zone in the member table.
    Zone { zone: String },
    /// From the leader: an operator chose the leader, so the member policy must not move
    /// leadership.
    LeaderChosen,
    /// From the leader of a sharded cluster to the learners: the leader can't reach `node`.
    Missed { node: NodeId },
    /// To the root group's leader: the sender's load and shards, encoded by the node.
    Report { report: Bytes },
    /// From the root group's leader: the load and shard reports of all nodes.
    Table { table: Bytes },
}

/// The consecutive Pub/Sub messages in a [`Frame::FeedBatch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageBatch {
    /// Small messages, encoded by the node.
    pub packed: Bytes,
    /// A last message, which is not packed because it is expensive to copy.
    pub large: Option<Box<Message>>,
}

/// Why a forwarded batch was not proposed. The discriminants are the tags in [`Frame::Refused`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwardRefusal {
    /// The receiver is not the leader of the batch's term. Invariant: the receiver accepts no later
    /// batch of that term either, or the retry of a 0.6.0 member could be applied after its error.
    NotLeader = 1,
    /// The leader's disk is full.
    Full = 2,
    /// The leader is overloaded.
    Busy = 3,
    /// The batch does not fit into a log segment, so a retry can't succeed.
    TooLarge = 5,
    /// The batch arrived after a later batch, or is malformed. It must not be sent again.
    Unusable = 4,
    /// A script has blocked writes for longer than the busy reply threshold.
    Script = 6,
    /// The forwarding member needs a snapshot, so it would skip the entries that produce the
    /// batch's replies. The member should retry later.
    NeedsSnapshot = 7,
}

impl ForwardRefusal {
    const ALL: [Self; 7] = [
        Self::NotLeader,
        Self::Full,
        Self::Busy,
        Self::Unusable,
        Self::TooLarge,
        Self::Script,
        Self::NeedsSnapshot,
    ];

    /// Returns whether the batch can succeed unchanged after a pause.
    pub(crate) fn is_temporary(self) -> bool {
        matches!(self, Self::NotLeader | Self::NeedsSnapshot)
    }

    fn from_tag(tag: u8) -> Result<Self, DecodeError> {
        Self::ALL.into_iter().find(|why| *why as u8 == tag).ok_or(DecodeError::Tag(tag.into()))
    }
}

impl Frame {
    /// True if the frame shows that the sender's clients wait for entries, or soon will.
    pub(crate) fn is_for_clients(&self) -> bool {
        matches!(
            self,
            Self::Forward { .. }
                | Self::ReadAsk { .. }
                | Self::ReadPass { .. }
                | Self::Watching
                | Self::TimestampRequest { .. }
                | Self::Tickets { .. }
                // A leader with the disk engine evicts by the size that this member reports.
                | Self::Usage { bytes: 1.., .. }
        )
    }

    /// Appends the frame's wire encoding to `out`.
    pub fn encode(&self, group: GroupId, out: &mut Vec<u8>) {
        self.encode_head(group, out);
        self.encode_tail(out);
    }

    /// Appends the frame's tag, its group and its numeric fields.
    fn encode_head(&self, group: GroupId, out: &mut Vec<u8>) {
        let mut head = |tag: u8, numbers: &[u64]| {
            out.push(tag);
            put_varint(out, group.0);
            numbers.iter().for_each(|number| put_varint(out, *number));
        };
        match self {
            Self::Forward { term, number, .. } => head(1, &[term.0, *number]),
            Self::Refused { number, why } => head(2, &[*number, *why as u64]),
            Self::ReadAsk { number, lease, term, pops } => {
                head(3, without_last_zero(&[*number, (*lease).into(), term.0, *pops]));
            }
            Self::ReadAnswer { number, index, now_ms, term, ticket } => {
                head(4, without_last_zero(&[*number, index.0, *now_ms, term.0, *ticket]));
            }
            Self::TimestampRequest { timestamp_ms } => head(5, &[*timestamp_ms]),
            &Self::Health {
                wall_ms,
                checkpoint,
                max_memory_bytes,
                lagging,
                disk_delay_ms,
                alarms,
                ..
            } => {
                let ((index, digest), lagging) = (checkpoint.unwrap_or_default(), lagging.into());
                head(
                    6,
                    &[wall_ms, index.0, digest, max_memory_bytes, lagging, disk_delay_ms, alarms],
                );
            }
            Self::AdminAsk { number, .. } => head(7, &[*number]),
            Self::AdminAnswer { number, .. } => head(8, &[*number]),
            Self::Removed => head(9, &[]),
            Self::ReadPass { number, .. } => head(10, &[*number]),
            Self::ReadPassed { number, index, .. } => head(11, &[*number, index.0]),
            Self::Scrubbed { index, hash } => head(12, &[index.0, *hash]),
            Self::Publish { .. } => head(13, &[]),
            Self::Subscriptions { is_first, .. } => head(14, &[(*is_first).into()]),
            Self::Trying { number } => head(15, &[*number]),
            Self::Tickets { .. } => head(16, &[]),
            Self::UsersAsk { index } => head(17, &[index.0]),
            Self::UsersHave { index } => head(18, &[index.0]),
            Self::FeedBatch { from, to, feed, first, .. } => {
                head(19, &[from.0, to.0, *feed, *first]);
            }
            Self::FeedControl { from, to, .. } => head(20, &[from.0, to.0]),
            Self::Usage { applied, bytes, .. } => head(24, &[applied.0, *bytes]),
            Self::Ping { sent_ns } => head(25, &[*sent_ns]),
            Self::Pong { sent_ns } => head(26, &[*sent_ns]),
            Self::Committed { index, term } => head(27, &[index.0, term.0]),
            Self::Watching => head(28, &[]),
            Self::Renew { number, .. } => head(29, &[*number]),
            Self::Renewed { number, index, .. } => head(30, &[*number, index.0]),
            Self::Transfer { transfer, .. } => head(40, &[*transfer]),
            Self::Behind { .. } => head(41, &[]),
            Self::TransferAsk { transfer } => head(42, &[*transfer]),
            Self::TransferAt { transfer, offset } => head(43, &[*transfer, *offset]),
            Self::Executed { number, us } => head(44, &[*number, *us]),
            Self::SnapshotAsk { last, bytes_max } => head(45, &[last.0, *bytes_max]),
            Self::Archive { .. } => head(50, &[]),
            Self::Zone { .. } => head(52, &[]),
            Self::LeaderChosen => head(53, &[]),
            Self::Missed { node } => head(60, &[node.0]),
            Self::Report { .. } => head(54, &[]),
            Self::Table { .. } => head(55, &[]),
        }
    }

    /// Appends the frame's remaining fields, which follow its tag and its numeric fields.
    fn encode_tail(&self, out: &mut Vec<u8>) {
        match self {
            Self::Forward { parts: rest, .. }
            | Self::ReadPass { part: rest, .. }
            | Self::ReadPassed { answer: rest, .. }
            | Self::Renew { part: rest, .. }
            | Self::Renewed { answer: rest, .. }
            | Self::Archive { report: rest }
            | Self::Health { more: rest, .. }
            | Self::Report { report: rest }
            | Self::Table { table: rest }
            | Self::FeedControl { body: rest, .. }
            | Self::Subscriptions { counts: rest, .. } => out.extend_from_slice(rest),
            Self::AdminAsk { request: bytes, .. }
            | Self::AdminAnswer { answer: bytes, .. }
            | Self::Usage { reads: bytes, .. } => put_bytes(out, bytes),
            Self::Publish { message } => put_message(out, message),
            Self::FeedBatch { batch, .. } => {
                put_bytes(out, &batch.packed);
                batch.large.iter().for_each(|message| put_message(out, message));
            }
            Self::Tickets { message } => message.encode(out),
            Self::Transfer { refusal: text, .. }
            | Self::Behind { text }
            | Self::Zone { zone: text } => {
                put_bytes(out, text.as_bytes());
            }
            _ => {}
        }
    }

    /// Reads what [`Frame::encode`] wrote.
    pub fn decode(bytes: Bytes) -> Result<(GroupId, Self), DecodeError> {
        let mut reader = WireReader::new(bytes);
        let tag = reader.u8()?;
        let group = GroupId(reader.varint()?);
        let frame = match tag {
            1 => Self::Forward {
                term: Term(reader.varint()?),
                number: reader.varint()?,
                parts: reader.rest(),
            },
            2 => Self::Refused {
                number: reader.varint()?,
                why: ForwardRefusal::from_tag(reader.u8()?)?,
            },
            3 => Self::ReadAsk {
                number: reader.varint()?,
                lease: reader.bool()?,
                term: Term(reader.varint()?),
                pops: varint_or_zero(&mut reader)?,
            },
            4 => Self::ReadAnswer {
                number: reader.varint()?,
                index: Index(reader.varint()?),
                now_ms: reader.varint()?,
                term: Term(reader.varint()?),
                ticket: varint_or_zero(&mut reader)?,
            },
            5 => Self::TimestampRequest { timestamp_ms: reader.varint()? },
            6 => read_health(&mut reader)?,
            7 => Self::AdminAsk { number: reader.varint()?, request: reader.bytes()? },
            8 => Self::AdminAnswer { number: reader.varint()?, answer: reader.bytes()? },
            9 => Self::Removed,
            10 => Self::ReadPass { number: reader.varint()?, part: reader.rest() },
            11 => Self::ReadPassed {
                number: reader.varint()?,
                index: Index(reader.varint()?),
                answer: reader.rest(),
            },
            12 => Self::Scrubbed { index: Index(reader.varint()?), hash: reader.varint()? },
            13 | 19 | 20 => read_about_messages(tag, &mut reader)?,
            14 => Self::Subscriptions { is_first: reader.bool()?, counts: reader.rest() },
            15 => Self::Trying { number: reader.varint()? },
            16 => Self::Tickets { message: BlockedCommandMessage::decode(&mut reader)? },
            17 => Self::UsersAsk { index: Index(reader.varint()?) },
            18 => Self::UsersHave { index: Index(reader.varint()?) },
            25 => Self::Ping { sent_ns: reader.varint()? },
            26 => Self::Pong { sent_ns: reader.varint()? },
            27 => Self::Committed { index: Index(reader.varint()?), term: Term(reader.varint()?) },
            28 => Self::Watching,
            29 => Self::Renew { number: reader.varint()?, part: reader.rest() },
            30 => Self::Renewed {
                number: reader.varint()?,
                index: Index(reader.varint()?),
                answer: reader.rest(),
            },
            24 => Self::Usage {
                applied: Index(reader.varint()?),
                bytes: reader.varint()?,
                reads: reader.bytes()?,
            },
            40..=43 | 45 => read_about_catching_up(tag, &mut reader)?,
            44 => Self::Executed { number: reader.varint()?, us: reader.varint()? },
            50 => Self::Archive { report: reader.rest() },
            52 => Self::Zone { zone: reader.text()? },
            53 => Self::LeaderChosen,
            60 => Self::Missed { node: NodeId(reader.varint()?) },
            54 => Self::Report { report: reader.rest() },
            55 => Self::Table { table: reader.rest() },
            other => return Err(DecodeError::Tag(other.into())),
        };
        Ok((group, frame))
    }
}

/// Reads a frame about a snapshot transfer or a lagging member.
fn read_about_catching_up(tag: u8, reader: &mut WireReader) -> Result<Frame, DecodeError> {
    Ok(match tag {
        40 => Frame::Transfer { transfer: reader.varint()?, refusal: reader.text()? },
        41 => Frame::Behind { text: reader.text()? },
        42 => Frame::TransferAsk { transfer: reader.varint()? },
        43 => Frame::TransferAt { transfer: reader.varint()?, offset: reader.varint()? },
        45 => Frame::SnapshotAsk { last: Index(reader.varint()?), bytes_max: reader.varint()? },
        other => return Err(DecodeError::Tag(other.into())),
    })
}

/// Reads a frame that contains or acknowledges Pub/Sub messages.
fn read_about_messages(tag: u8, reader: &mut WireReader) -> Result<Frame, DecodeError> {
    if tag == 13 {
        return Ok(Frame::Publish { message: read_message(reader)? });
    }
    let (from, to) = (NodeId(reader.varint()?), NodeId(reader.varint()?));
    if tag == 20 {
        return Ok(Frame::FeedControl { from, to, body: reader.rest() });
    }
    let (feed, first, packed) = (reader.varint()?, reader.varint()?, reader.bytes()?);
    let large = (reader.left() > 0).then(|| read_message(reader).map(Box::new)).transpose()?;
    Ok(Frame::FeedBatch { from, to, feed, first, batch: MessageBatch { packed, large } })
}

fn put_message(out: &mut Vec<u8>, message: &Message) {
    put_topic(out, &message.topic);
    out.extend_from_slice(&message.payload);
}

fn read_message(reader: &mut WireReader) -> Result<Message, DecodeError> {
    Ok(Message { topic: read_topic(reader)?, payload: reader.rest() })
}

fn read_health(reader: &mut WireReader) -> Result<Frame, DecodeError> {
    let wall_ms = reader.varint()?;
    let (index, digest) = (Index(reader.varint()?), reader.varint()?);
    Ok(Frame::Health {
        wall_ms,
        checkpoint: (index.0 != 0).then_some((index, digest)),
        max_memory_bytes: reader.varint()?,
        lagging: reader.bool()?,
        disk_delay_ms: reader.varint()?,
        alarms: reader.varint()?,
        more: reader.rest(),
    })
}

/// Appends a topic.
pub fn put_topic(out: &mut Vec<u8>, topic: &Topic) {
    out.push(match topic.kind {
        TopicKind::Channel => 1,
        TopicKind::Pattern => 2,
        TopicKind::ShardChannel => 3,
    });
    put_bytes(out, &topic.name);
}

/// Reads what [`put_topic`] wrote.
pub fn read_topic(reader: &mut WireReader) -> Result<Topic, DecodeError> {
    let kind = match reader.u8()? {
        1 => TopicKind::Channel,
        2 => TopicKind::Pattern,
        3 => TopicKind::ShardChannel,
        other => return Err(DecodeError::Tag(other.into())),
    };
    // Copy the name: it is kept for long, and must not keep the frame's large buffer alive.
    Ok(Topic { kind, name: Bytes::copy_from_slice(&reader.bytes()?) })
}

/// Omits an optional last field, so that a member without that field can read the frame.
fn without_last_zero(fields: &[u64]) -> &[u64] {
    fields.strip_suffix(&[0]).unwrap_or(fields)
}

fn varint_or_zero(reader: &mut WireReader) -> Result<u64, DecodeError> {
    if reader.left() == 0 { Ok(0) } else { reader.varint() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_frame_comes_back_as_it_was_sent() {
        let frames = [
            Frame::Forward { term: Term(3), number: 9, parts: Bytes::from_static(b"parts") },
            Frame::Refused { number: 300, why: ForwardRefusal::Busy },
            Frame::Refused { number: 301, why: ForwardRefusal::Script },
            Frame::Refused { number: 302, why: ForwardRefusal::NeedsSnapshot },
            Frame::Trying { number: 300 },
            Frame::Executed { number: 300, us: 25_000 },
            Frame::ReadAsk { number: 1, lease: true, term: Term(4), pops: 0 },
            Frame::ReadAnswer { number: 1, index: Index(5), now_ms: 77, term: Term(4), ticket: 0 },
            Frame::Committed { index: Index(9), term: Term(4) },
            Frame::Watching,
            Frame::Archive { report: Bytes::from_static(b"r") },
            Frame::Transfer { transfer: 1 << 60, refusal: "no space".to_owned() },
            Frame::Behind { text: String::new() },
            Frame::Zone { zone: "a".to_owned() },
            Frame::LeaderChosen,
            Frame::FeedControl { from: NodeId(1), to: NodeId(2), body: Bytes::from_static(b"b") },
            Frame::SnapshotAsk { last: Index(9), bytes_max: 1 << 40 },
            Frame::Missed { node: NodeId(300) },
            Frame::TransferAsk { transfer: 1 << 60 },
            Frame::TransferAt { transfer: 1 << 60, offset: 1 << 40 },
            Frame::TimestampRequest { timestamp_ms: 1 << 40 },
            Frame::Removed,
            Frame::Tickets { message: BlockedCommandMessage::Ask },
            Frame::UsersAsk { index: Index(300) },
            Frame::UsersHave { index: Index(300) },
            Frame::Ping { sent_ns: 1 << 50 },
            Frame::Pong { sent_ns: 1 << 50 },
            Frame::Usage { applied: Index(9), bytes: 1 << 33, reads: Bytes::from_static(b"reads") },
            Frame::Health {
                wall_ms: 5,
                checkpoint: Some((Index(64), u64::MAX)),
                max_memory_bytes: u64::MAX,
                lagging: false,
                disk_delay_ms: 0,
                alarms: 0,
                more: Bytes::new(),
            },
            Frame::Health {
                wall_ms: 5,
                checkpoint: None,
                max_memory_bytes: 0,
                lagging: true,
                disk_delay_ms: 1 << 20,
                alarms: 1 << 10,
                more: Bytes::from_static(b"more"),
            },
            Frame::AdminAsk { number: 2, request: Bytes::from_static(b"r") },
            Frame::AdminAnswer { number: 2, answer: Bytes::from_static(b"a") },
            Frame::ReadPass { number: 1 << 50, part: Bytes::from_static(b"p") },
            Frame::Renew { number: 1 << 50, part: Bytes::from_static(b"p") },
            Frame::Renewed { number: 7, index: Index(3), answer: Bytes::from_static(b"a") },
            Frame::Scrubbed { index: Index(1), hash: u64::MAX },
            Frame::ReadPassed { number: 7, index: Index(3), answer: Bytes::from_static(b"a") },
            Frame::Subscriptions { is_first: true, counts: Bytes::from_static(b"c") },
            Frame::Publish {
                message: Message {
                    topic: Topic {
                        kind: TopicKind::ShardChannel,
                        name: Bytes::from_static(b"news"),
                    },
                    payload: Bytes::from_static(b"hello"),
                },
            },
        ];
        for frame in frames {
            let mut out = Vec::new();
            frame.encode(GroupId(1), &mut out);
            assert_eq!(Frame::decode(out.into()), Ok((GroupId(1), frame)));
        }
    }

    #[test]
    fn a_frame_of_pubsub_messages_round_trips_with_and_without_a_large_message() {
        let topic = Topic { kind: TopicKind::Channel, name: Bytes::from_static(b"news") };
        let large = Box::new(Message { topic, payload: Bytes::from_static(b"hello") });
        for (packed, large) in [("p", None), ("p", Some(large.clone())), ("", Some(large))] {
            let batch = MessageBatch { packed: packed.into(), large };
            let frame =
                Frame::FeedBatch { from: NodeId(1), to: NodeId(2), feed: 7, first: 300, batch };
            let mut out = Vec::new();
            frame.encode(GroupId(1), &mut out);
            assert_eq!(Frame::decode(out.into()), Ok((GroupId(1), frame)));
        }
    }

    #[test]
    fn a_health_frame_keeps_trailing_bytes_added_by_a_later_version() {
        let health = |more| Frame::Health {
            wall_ms: 5,
            checkpoint: Some((Index(64), 7)),
            max_memory_bytes: 1,
            lagging: true,
            disk_delay_ms: 9,
            alarms: 0,
            more: Bytes::from_static(more),
        };
        let mut out = Vec::new();
        health(b"").encode(GroupId(1), &mut out);
        out.extend_from_slice(b"\x01\xff and more");
        assert_eq!(Frame::decode(out.into()), Ok((GroupId(1), health(b"\x01\xff and more"))));
        let unknown = Frame::decode(Bytes::from_static(b"\xc8\x01to come"));
        assert_eq!(unknown, Err(DecodeError::Tag(200)));
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            drop(Frame::decode(bytes.into()));
        }
    }
}
