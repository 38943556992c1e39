//! Encodes and decodes the messages from a shard member to a router on another node.
//! `docs/internals/format.md` specifies the wire format.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::audit::{Category, Record};
use quorate_api::functions::RunningFunction;
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::reply::ReplyCause;
use quorate_api::{Answer, Message, OwnedArgs, Reply, Topic, TopicKind};
use quorate_keyspace::reply_codec;
use quorate_node::shards::links::{DecodeError, WireReader, failure, put_bytes, put_varint};

use super::request_codec::{put_actor, put_session, read_actor, read_copy, read_session};
use crate::fields::{put_list, put_option, put_time, read_list, read_option, read_size, read_time};
use crate::machine::connections::LARGEST_MESSAGE_BYTES;
use crate::router::exchange::{SessionId, WaitState, weight_of_response};

/// The maximum size of an encoded reply. A larger reply would exceed every client's output limit
/// anyway, so it is replaced with an error.
const REPLY_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;
const _: () = assert!(REPLY_BYTES_MAX < LARGEST_MESSAGE_BYTES);

const ANSWER: u8 = 1;
const WAITING: u8 = 2;
const INVALIDATION: u8 = 3;
const RESOLVED: u8 = 4;
const RETIRED: u8 = 5;
const PROBE: u8 = 6;
const DISCONNECT: u8 = 7;
/// Only sent to a session that has asked for the messages of its scripts.
const ANSWER_WITH_MESSAGES: u8 = 8;
/// The tag of a response that contains a reply. The tags of failed requests start at 10.
const REPLY: u8 = 0;

const WAIT_STATES: [WaitState; 3] = [WaitState::No, WaitState::MayBeServed, WaitState::Unserved];

/// The status that a member reports to a remote router: the currently running function, if any, and
/// the root group revision up to which the shard has copied all users, functions and settings.
pub(super) type RemoteReport = (Option<RunningFunction>, u64);

#[derive(Debug, Default, PartialEq)]
pub(super) struct MemberMessage {
    /// This message answers the router's liveness probe after an idle period.
    pub(super) answers_probe: bool,
    /// The member is about to stop serving, so the router should disconnect once it has received
    /// all outstanding responses.
    pub(super) is_leaving: bool,
    /// The number of request batches that the member has received since its previous message.
    pub(super) batches: usize,
    /// The estimated size of the requests that the member has received but not yet answered.
    pub(super) held_bytes: usize,
    /// The member's last applied log index.
    pub(super) applied: u64,
    /// The member's status, or `None` if the status has not changed since it was last sent.
    pub(super) report: Option<RemoteReport>,
    /// Records of `FLUSHDB` and `FLUSHALL` commands, for the audit log of the router's node.
    pub(super) flushes: Vec<Record>,
    pub(super) events: Vec<(SessionId, RemoteEvent)>,
}

/// The wire form of a member's response or notification, without the local memory reservation.
#[derive(Debug, PartialEq)]
pub(super) enum RemoteEvent {
    Answer {
        answer: Answer,
        execution_time: Duration,
        large: Option<LargeResponse>,
        messages: Box<[Message]>,
    },
    Waiting(WaitState),
    Invalidation(Option<Vec<Bytes>>),
    Resolved(OwnedArgs),
    Retired,
    Probe,
    Disconnect,
}

/// Flow control data for a large response, which counts against the memory limits until the client
/// reads it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LargeResponse {
    /// Identifies the response. The router returns this number to the member once the client has
    /// read the response.
    pub(super) ticket: usize,
    /// The size of the response. It is not transmitted, because each end computes it from the
    /// reply and the messages.
    pub(super) bytes: usize,
    pub(super) is_read: bool,
}

impl MemberMessage {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![self.answers_probe.into(), self.is_leaving.into()];
        for number in [self.batches as u64, self.held_bytes as u64, self.applied] {
            put_varint(&mut out, number);
        }
        put_option(&mut out, self.report.as_ref(), |out, (running, copied_revision)| {
            put_option(out, running.as_ref(), |out, running| {
                put_bytes(out, &running.name);
                put_list(out, &running.command, |out, arg| put_bytes(out, arg));
                put_time(out, running.duration);
            });
            put_varint(out, *copied_revision);
        });
        put_list(&mut out, &self.flushes, |out, record| {
            put_option(out, record.actor.as_ref(), put_actor);
            put_option(out, record.db, Vec::push);
            put_option(out, record.detail.as_deref().map(str::as_bytes), put_bytes);
            put_bytes(out, record.action.as_bytes());
        });
        put_list(&mut out, &self.events, |out, (id, event)| {
            put_session(out, *id);
            event.put(out);
        });
        out
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let running = |reader: &mut WireReader| {
            let name = read_copy(reader)?;
            let command = read_list(reader, read_copy)?;
            Ok(RunningFunction { name, command, duration: read_time(reader)? })
        };
        let flush = |reader: &mut WireReader| {
            let actor = read_option(reader, read_actor)?;
            let db = read_option(reader, WireReader::u8)?;
            let detail = read_option(reader, WireReader::text)?;
            Ok(Record { actor, db, detail, ..Record::new(Category::Flush, reader.text()?) })
        };
        let reader = &mut WireReader::new(bytes);
        let message = Self {
            answers_probe: reader.bool()?,
            is_leaving: reader.bool()?,
            batches: read_size(reader)?,
            // Cap this untrusted value, so that adding it to other sizes cannot overflow.
            held_bytes: read_size::<usize>(reader)?.min(LARGEST_MESSAGE_BYTES),
            applied: reader.varint()?,
            report: read_option(reader, |reader| {
                Ok((read_option(reader, running)?, reader.varint()?))
            })?,
            flushes: read_list(reader, flush)?,
            events: read_list(reader, |reader| {
                Ok((read_session(reader)?, RemoteEvent::read(reader)?))
            })?,
        };
        reader.end().map(|()| message)
    }
}

/// Fuzzing entry point: decodes `bytes` as a member message, and discards the result.
pub(crate) fn decode_everything(bytes: &Bytes) {
    drop(MemberMessage::decode(bytes.clone()));
}

impl RemoteEvent {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Answer { answer, execution_time, large, messages } => {
                if messages.is_empty() {
                    out.push(ANSWER);
                } else {
                    out.push(ANSWER_WITH_MESSAGES);
                    put_list(out, &**messages, put_message);
                }
                match answer {
                    Ok(reply) => put_reply(out, reply),
                    Err(error) => failure::encode(error, out),
                }
                put_time(out, *execution_time);
                put_option(out, large.as_ref(), |out, large| {
                    put_varint(out, large.ticket as u64);
                    out.push(large.is_read.into());
                });
            }
            Self::Waiting(waiting) => {
                out.push(WAITING);
                put_varint(out, WAIT_STATES.iter().take_while(|it| *it != waiting).count() as u64);
            }
            Self::Resolved(ids) => {
                out.push(RESOLVED);
                put_list(out, &Vec::from_iter(ids.as_args().iter_from(0)), |out, id| {
                    put_bytes(out, id);
                });
            }
            Self::Retired => out.push(RETIRED),
            Self::Probe => out.push(PROBE),
            Self::Disconnect => out.push(DISCONNECT),
            Self::Invalidation(keys) => {
                out.push(INVALIDATION);
                put_option(out, keys.as_ref(), |out, keys| {
                    put_list(out, keys, |out, key| put_bytes(out, key));
                });
            }
        }
    }

    fn read(reader: &mut WireReader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            tag @ (ANSWER | ANSWER_WITH_MESSAGES) => {
                let messages = match tag {
                    ANSWER => Box::default(),
                    _ => read_list(reader, read_message)?.into(),
                };
                let answer = match reader.u8()? {
                    REPLY => Ok(read_reply(reader)?),
                    tag => Err(failure::decode(tag, reader)?),
                };
                let execution_time = read_time(reader)?;
                let large = read_option(reader, |reader| {
                    let ticket = read_size(reader)?;
                    let bytes = weight_of_response(&answer, &messages);
                    Ok(LargeResponse { ticket, bytes, is_read: reader.bool()? })
                })?;
                Self::Answer { answer, execution_time, large, messages }
            }
            WAITING => Self::Waiting(
                *WAIT_STATES.get(usize::from(reader.u8()?)).ok_or(DecodeError::Range)?,
            ),
            INVALIDATION => {
                Self::Invalidation(read_option(reader, |reader| read_list(reader, read_copy))?)
            }
            RESOLVED => Self::Resolved(OwnedArgs::new(read_list(reader, read_copy)?)),
            RETIRED => Self::Retired,
            PROBE => Self::Probe,
            DISCONNECT => Self::Disconnect,
            tag => return Err(DecodeError::Tag(tag.into())),
        })
    }
}

fn put_message(out: &mut Vec<u8>, Message { topic, payload }: &Message) {
    out.push((topic.kind == TopicKind::ShardChannel).into());
    put_bytes(out, &topic.name);
    put_bytes(out, payload);
}

fn read_message(reader: &mut WireReader) -> Result<Message, DecodeError> {
    let kind = if reader.bool()? { TopicKind::ShardChannel } else { TopicKind::Channel };
    let topic = Topic::named(kind, &reader.bytes()?).map_err(|_| DecodeError::Range)?;
    Ok(Message { topic, payload: read_copy(reader)? })
}

/// Encodes a reply with a length prefix. The prefix has a fixed width of four bytes, because it is
/// filled in after the reply is encoded.
fn put_reply(out: &mut Vec<u8>, reply: &Reply) {
    out.extend([REPLY, 0, 0, 0, 0]);
    let start = out.len();
    if !reply_codec::encode(reply, out, start + REPLY_BYTES_MAX) {
        out.truncate(start - 5);
        return put_reply(out, &ReplyCause::RelayedReplyTooLarge.reply());
    }
    let length = u32::try_from(out.len() - start).unwrap_or(u32::MAX).to_le_bytes();
    if let Some(prefix) = out.get_mut(start - 4..start) {
        prefix.copy_from_slice(&length);
    }
}

fn read_reply(reader: &mut WireReader) -> Result<Reply, DecodeError> {
    let length = u32::from_le_bytes([reader.u8()?, reader.u8()?, reader.u8()?, reader.u8()?]);
    reply_codec::decode(&reader.take(length as usize)?).ok_or(DecodeError::Range)
}
