//! The messages from a member to a router on another machine. `docs/internals/format.md` draws
//! their bytes.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::audit::{Record, Subject};
use quorate_api::functions::Running;
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::{Answer, OwnedArgs, Reply};
use quorate_keyspace::reply_codec;
use quorate_keyspace::reply_size::bytes_of;
use quorate_node::shards::client_table::{DecodeError, Reader, failure, put_bytes, put_varint};

use super::request_codec::{put_actor, put_session, read_actor, read_copy, read_session};
use crate::fields::{put_list, put_option, put_time, read_list, read_option, read_size, read_time};
use crate::machine::connections::LARGEST_MESSAGE_BYTES;
use crate::router::exchange::{SessionId, Waiting};

/// No client would get a reply of more bytes.
const REPLY_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;
const _: () = assert!(REPLY_BYTES_MAX < LARGEST_MESSAGE_BYTES);

const ANSWER: u8 = 1;
const WAITING: u8 = 2;
const INVALIDATION: u8 = 3;
const RESOLVED: u8 = 4;
const RETIRED: u8 = 5;
/// The tags of failures begin at 10.
const REPLY: u8 = 0;

const WAITINGS: [Waiting; 3] = [Waiting::No, Waiting::MayBeServed, Waiting::Unserved];

/// The function that runs, and the root's revision up to which the shard has every change.
pub(super) type Reported = (Option<Running>, u64);

#[derive(Debug, Default, PartialEq)]
pub(super) struct MemberMessage {
    /// It answers a probe.
    pub(super) is_woken: bool,
    /// The member leaves: the link should end when all are answered.
    pub(super) is_leaving: bool,
    /// How many batches have arrived since the last message.
    pub(super) batches: usize,
    /// The weight of the requests that have arrived, and are not answered.
    pub(super) held_bytes: usize,
    /// The member's last entry.
    pub(super) applied: u64,
    /// `None` if it is as before.
    pub(super) report: Option<Reported>,
    /// Lines for the audit log.
    pub(super) flushes: Vec<Record>,
    pub(super) events: Vec<(SessionId, RemoteEvent)>,
}

/// An event without its load.
#[derive(Debug, PartialEq)]
pub(super) enum RemoteEvent {
    Answer { answer: Answer, took: Duration, large: Option<Large> },
    Waiting(Waiting),
    Invalidation(Option<Vec<Bytes>>),
    Resolved(OwnedArgs),
    Retired,
}

/// An answer that is counted until its client takes it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Large {
    /// Names it when that has happened.
    pub(super) ticket: usize,
    /// Each end counts them itself.
    pub(super) bytes: usize,
    pub(super) is_of_read: bool,
}

impl MemberMessage {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![self.is_woken.into(), self.is_leaving.into()];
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
        put_list(&mut out, &self.events, |out, (id, told)| {
            put_session(out, *id);
            told.put(out);
        });
        out
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let running = |reader: &mut Reader| {
            let (name, command) = (read_copy(reader)?, read_list(reader, read_copy)?);
            Ok(Running { name, command, duration: read_time(reader)? })
        };
        let flush = |reader: &mut Reader| {
            let (actor, db) = (read_option(reader, read_actor)?, read_option(reader, Reader::u8)?);
            let detail = read_option(reader, Reader::text)?;
            Ok(Record { actor, db, detail, ..Record::new(Subject::Flush, reader.text()?) })
        };
        let reader = &mut Reader::new(bytes);
        let down = Self {
            is_woken: reader.bool()?,
            is_leaving: reader.bool()?,
            batches: read_size(reader)?,
            // It is added to other weights.
            held_bytes: read_size::<usize>(reader)?.min(LARGEST_MESSAGE_BYTES),
            applied: reader.varint()?,
            report: read_option(reader, |it| Ok((read_option(it, running)?, it.varint()?)))?,
            flushes: read_list(reader, flush)?,
            events: read_list(reader, |it| Ok((read_session(it)?, RemoteEvent::read(it)?)))?,
        };
        reader.end().map(|()| down)
    }
}

/// Gives `bytes` to the decoder of this file.
pub(crate) fn decode_everything(bytes: &Bytes) {
    drop(MemberMessage::decode(bytes.clone()));
}

impl RemoteEvent {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Answer { answer, took, large } => {
                out.push(ANSWER);
                match answer {
                    Ok(reply) => put_reply(out, reply),
                    Err(error) => failure::encode(error, out),
                }
                put_time(out, *took);
                put_option(out, large.as_ref(), |out, large| {
                    put_varint(out, large.ticket as u64);
                    out.push(large.is_of_read.into());
                });
            }
            Self::Waiting(waiting) => {
                out.push(WAITING);
                put_varint(out, WAITINGS.iter().take_while(|it| *it != waiting).count() as u64);
            }
            Self::Resolved(ids) => {
                out.push(RESOLVED);
                put_list(out, &Vec::from_iter(ids.as_args().iter_from(0)), |out, id| {
                    put_bytes(out, id);
                });
            }
            Self::Retired => out.push(RETIRED),
            Self::Invalidation(keys) => {
                out.push(INVALIDATION);
                put_option(out, keys.as_ref(), |out, keys| {
                    put_list(out, keys, |out, key| put_bytes(out, key));
                });
            }
        }
    }

    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            ANSWER => {
                let answer = match reader.u8()? {
                    REPLY => Ok(read_reply(reader)?),
                    tag => Err(failure::decode(tag, reader)?),
                };
                let took = read_time(reader)?;
                let large = read_option(reader, |reader| {
                    let (ticket, bytes) = (read_size(reader)?, answer.as_ref().map_or(0, bytes_of));
                    Ok(Large { ticket, bytes, is_of_read: reader.bool()? })
                })?;
                Self::Answer { answer, took, large }
            }
            WAITING => {
                Self::Waiting(*WAITINGS.get(usize::from(reader.u8()?)).ok_or(DecodeError::Range)?)
            }
            INVALIDATION => Self::Invalidation(read_option(reader, |it| read_list(it, read_copy))?),
            RESOLVED => Self::Resolved(OwnedArgs::new(read_list(reader, read_copy)?)),
            RETIRED => Self::Retired,
            tag => return Err(DecodeError::Tag(tag.into())),
        })
    }
}

/// The length is known only afterwards, so it has a fixed width.
fn put_reply(out: &mut Vec<u8>, reply: &Reply) {
    out.extend([REPLY, 0, 0, 0, 0]);
    let start = out.len();
    if !reply_codec::encode(reply, out, start + REPLY_BYTES_MAX) {
        out.truncate(start - 5);
        return put_reply(
            out,
            &Reply::err("executed, but the reply is too large; read less at a time"),
        );
    }
    let length = u32::try_from(out.len() - start).unwrap_or(u32::MAX).to_le_bytes();
    out.get_mut(start - 4..start).into_iter().for_each(|place| place.copy_from_slice(&length));
}

fn read_reply(reader: &mut Reader) -> Result<Reply, DecodeError> {
    let length = u32::from_le_bytes([reader.u8()?, reader.u8()?, reader.u8()?, reader.u8()?]);
    reply_codec::decode(&reader.take(length as usize)?).ok_or(DecodeError::Range)
}
