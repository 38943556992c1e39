//! Encodes and decodes internal shard requests and their responses. `docs/internals/format.md`
//! specifies the wire format.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::backup::{ExportOptions, Target};
use quorate_api::log::{Command, Entry, Excerpt};
use quorate_api::namespace::Namespaces;
use quorate_api::{AdminReply, AdminRequest, Error};
use quorate_env::Mono;
use quorate_node::shards::links::{
    DecodeError, Position, StartPosition, WireReader, decode_outcome, decode_request,
    encode_outcome, encode_request, failure, put_bytes, put_varint,
};

use super::{ChunkResult, PartRequest, ShardRequest};
use crate::fields::{
    put_consistency, put_list, put_option, put_time, read_consistency, read_list, read_option,
    read_size, read_time, read_word,
};

// Request tags start at 2, because tag 1 opens a connection that forwards client commands.
const ADMIN: u8 = 2;
const WAIT: u8 = 3;
const LIST_LOG: u8 = 4;
const KEY_EVENTS: u8 = 5;
const MEDIAN: u8 = 9;
const PART: u8 = 6;
const KEPT_BYTES: u8 = 10;
const INDEX_CONFLICT: u8 = 11;

const PIECE: u8 = 1;
const END: u8 = 2;

const ENTRY_KINDS: &[&str] = &["command", "configuration", "empty"];

fn tagged(tag: u8, numbers: &[u64]) -> Vec<u8> {
    let mut out = vec![tag];
    for number in numbers {
        put_varint(&mut out, *number);
    }
    out
}

impl ShardRequest {
    /// Encodes the request. Monotonic clocks differ between nodes, so a timestamp is encoded as its
    /// age at `now`.
    pub(in crate::machine) fn encode(&self, now: Mono) -> Vec<u8> {
        match *self {
            Self::Admin(AdminRequest::Wait { index, replicas, timeout_ms }) => {
                tagged(WAIT, &[index, replicas, timeout_ms])
            }
            Self::Admin(AdminRequest::ListLog { before, limit }) => {
                tagged(LIST_LOG, &[before, limit])
            }
            Self::Admin(ref request) => [&[ADMIN][..], &encode_request(request)].concat(),
            Self::KeptBytes => vec![KEPT_BYTES],
            Self::IndexConflict(ref namespaces) => {
                let mut out = vec![INDEX_CONFLICT];
                put_bytes(&mut out, &namespaces.encode());
                out
            }
            Self::Median(ref slots) => {
                let mut out = vec![MEDIAN];
                put_bytes(&mut out, slots.to_string().as_bytes());
                out
            }
            Self::Part(PartRequest { export, consistency, slots, version, is_remote: _ }) => {
                let target = export.and_then(|export| {
                    Target::ALL.iter().position(|target| *target == export.target)
                });
                let mut out = tagged(PART, &[slots as u64, target.map_or(0, |at| at as u64 + 1)]);
                put_consistency(&mut out, consistency);
                // The version is always 0 below cluster format 5, whose nodes expect no such field.
                if version != 0 {
                    put_varint(&mut out, version.into());
                }
                out
            }
            Self::KeyEvents(StartPosition { after, since, is_exact }) => {
                let mut out = tagged(KEY_EVENTS, &[after.index, after.chunk, is_exact.into()]);
                put_option(&mut out, since, |out, since| put_time(out, now.since(since)));
                out
            }
        }
    }

    /// Decodes a request. An encoded age is converted to a timestamp relative to `began`, a local
    /// time before the sender encoded the request. The result can thus be early, but never late.
    pub(in crate::machine) fn decode(bytes: Bytes, began: Mono) -> Result<Self, DecodeError> {
        let reader = &mut WireReader::new(bytes);
        let request = match reader.u8()? {
            ADMIN => Self::Admin(decode_request(reader.rest()).ok_or(DecodeError::Range)?),
            WAIT => Self::Admin(AdminRequest::Wait {
                index: reader.varint()?,
                replicas: reader.varint()?,
                timeout_ms: reader.varint()?,
            }),
            LIST_LOG => Self::Admin(AdminRequest::ListLog {
                before: reader.varint()?,
                limit: reader.varint()?,
            }),
            KEPT_BYTES => Self::KeptBytes,
            INDEX_CONFLICT => {
                Self::IndexConflict(Namespaces::decode(&reader.bytes()?).ok_or(DecodeError::Range)?)
            }
            MEDIAN => Self::Median(reader.text()?.parse().map_err(|_| DecodeError::Range)?),
            PART => Self::Part(PartRequest {
                slots: read_size(reader)?,
                export: read_export(reader)?,
                consistency: read_consistency(reader)?,
                version: match reader.left() {
                    0 => 0,
                    _ => u32::try_from(reader.varint()?).map_err(|_| DecodeError::Range)?,
                },
                is_remote: true,
            }),
            KEY_EVENTS => Self::KeyEvents(StartPosition {
                after: Position { index: reader.varint()?, chunk: reader.varint()? },
                is_exact: reader.bool()?,
                since: read_option(reader, read_time)?
                    .map(|ago: Duration| Mono(began.0.saturating_sub(ago))),
            }),
            tag => return Err(DecodeError::Tag(tag.into())),
        };
        reader.end().map(|()| request)
    }
}

fn read_export(reader: &mut WireReader) -> Result<Option<ExportOptions>, DecodeError> {
    let Some(at) = read_size::<usize>(reader)?.checked_sub(1) else { return Ok(None) };
    let target = *Target::ALL.get(at).ok_or(DecodeError::Range)?;
    Ok(Some(ExportOptions { target, is_functions_only: false }))
}

fn unreadable(error: DecodeError) -> Error {
    Error::unknown(format!("the shard's response can't be decoded: {error}"))
}

pub(super) fn encode_item(item: &ChunkResult) -> Vec<u8> {
    let mut out = Vec::new();
    match item {
        Ok(Some(piece)) => out = [&[PIECE][..], piece].concat(),
        Ok(None) => out.push(END),
        Err(error) => failure::encode(error, &mut out),
    }
    out
}

pub(super) fn decode_item(bytes: Bytes) -> ChunkResult {
    let reader = &mut WireReader::new(bytes);
    match reader.u8().map_err(unreadable)? {
        PIECE => Ok(Some(reader.rest())),
        END => Ok(None),
        tag => Err(failure::decode(tag, reader).map_err(unreadable)?),
    }
}

pub(super) fn encode_median((slot, bytes): (u16, u64)) -> Bytes {
    let mut out = Vec::new();
    put_varint(&mut out, slot.into());
    put_varint(&mut out, bytes);
    out.into()
}

pub(in crate::machine) fn decode_median(bytes: Bytes) -> Result<(u16, u64), Error> {
    let reader = &mut WireReader::new(bytes);
    Ok((read_size(reader).map_err(unreadable)?, reader.varint().map_err(unreadable)?))
}

pub(super) fn encode_size(bytes: u64) -> Bytes {
    let mut out = Vec::new();
    put_varint(&mut out, bytes);
    out.into()
}

pub(in crate::machine) fn decode_size(bytes: Bytes) -> Result<u64, Error> {
    WireReader::new(bytes).varint().map_err(unreadable)
}

pub(super) fn encode_reply(reply: AdminReply) -> Bytes {
    match reply {
        AdminReply::Replicas(count) => tagged(WAIT, &[count]).into(),
        AdminReply::Log(Excerpt { first, last, commit, entries }) => {
            let mut out = tagged(LIST_LOG, &[first, last, commit]);
            put_list(&mut out, &entries, put_entry);
            out.into()
        }
        reply => [&[ADMIN][..], &encode_outcome(&Ok(reply))].concat().into(),
    }
}

pub(super) fn decode_reply(bytes: Bytes) -> Result<AdminReply, Error> {
    let reader = &mut WireReader::new(bytes);
    match reader.u8().map_err(unreadable)? {
        ADMIN => decode_outcome(reader.rest()),
        WAIT => reader.varint().map(AdminReply::Replicas).map_err(unreadable),
        LIST_LOG => read_excerpt(reader).map(AdminReply::Log).map_err(unreadable),
        tag => Err(unreadable(DecodeError::Tag(tag.into()))),
    }
}

fn put_entry(out: &mut Vec<u8>, entry: &Entry) {
    for number in [entry.index, entry.term, entry.bytes as u64, entry.more as u64] {
        put_varint(out, number);
    }
    put_bytes(out, entry.kind.as_bytes());
    put_option(out, entry.at_ms, put_varint);
    put_option(out, entry.text.as_deref().map(str::as_bytes), put_bytes);
    put_list(out, &entry.commands, |out, command| {
        out.extend([command.db, command.is_cut.into()]);
        put_list(out, &command.args, |out, arg| put_bytes(out, arg));
    });
}

fn read_excerpt(reader: &mut WireReader) -> Result<Excerpt, DecodeError> {
    let command = |reader: &mut WireReader| {
        Ok(Command {
            db: reader.u8()?,
            is_cut: reader.bool()?,
            args: read_list(reader, WireReader::bytes)?,
        })
    };
    let entry = |reader: &mut WireReader| {
        Ok(Entry {
            index: reader.varint()?,
            term: reader.varint()?,
            bytes: read_size(reader)?,
            more: read_size(reader)?,
            kind: read_word(reader, ENTRY_KINDS)?,
            at_ms: read_option(reader, WireReader::varint)?,
            text: read_option(reader, WireReader::text)?,
            commands: read_list(reader, command)?,
        })
    };
    let first = reader.varint()?;
    let last = reader.varint()?;
    let commit = reader.varint()?;
    Ok(Excerpt { first, last, commit, entries: read_list(reader, entry)? })
}

/// Runs the request, stream item and reply decoders on `bytes`, for fuzzing.
pub(crate) fn decode_everything(bytes: &Bytes) {
    drop(ShardRequest::decode(bytes.clone(), Mono::default()));
    drop((decode_item(bytes.clone()), decode_reply(bytes.clone())));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_round_trip_and_a_decoded_time_is_never_later_than_the_original() {
        let at = |seconds| Mono(Duration::from_secs(seconds));
        let after = Position { index: 9, chunk: u64::MAX };
        let events =
            |since| ShardRequest::KeyEvents(StartPosition { after, since, is_exact: true });
        let wait = AdminRequest::Wait { index: 7, replicas: 2, timeout_ms: 1000 };
        assert_eq!(ShardRequest::Admin(wait.clone()).encode(at(0)), b"\x03\x07\x02\xe8\x07");
        let log = AdminRequest::ListLog { before: 5, limit: 3 };
        let admin = [wait, log, AdminRequest::KillScript, AdminRequest::ClusterStatus];
        let others = [
            events(None),
            ShardRequest::KeptBytes,
            ShardRequest::IndexConflict(Namespaces::whole()),
            ShardRequest::Median("1-5,9".parse().unwrap()),
        ];
        for request in admin.map(ShardRequest::Admin).into_iter().chain(others) {
            assert_eq!(ShardRequest::decode(request.encode(at(0)).into(), at(0)), Ok(request));
        }
        let export = Some(ExportOptions { target: Target::Valkey, is_functions_only: false });
        let consistency = quorate_api::Consistency::Linearizable;
        for (version, bytes) in [(0, &[6_u8, 9, 4, 1][..]), (7, &[6, 9, 4, 1, 7][..])] {
            let part = PartRequest { export, consistency, slots: 9, version, is_remote: true };
            let part = ShardRequest::Part(part);
            assert_eq!(part.encode(at(0)), bytes);
            assert_eq!(ShardRequest::decode(part.encode(at(0)).into(), at(0)), Ok(part));
        }
        let bytes = Bytes::from(events(Some(at(10))).encode(at(13)));
        assert_eq!(ShardRequest::decode(bytes.clone(), at(100)), Ok(events(Some(at(97)))));
        assert_eq!(ShardRequest::decode(bytes, at(1)), Ok(events(Some(at(0)))));
    }

    #[test]
    fn pieces_and_replies_round_trip() {
        for item in [Ok(Some(Bytes::new())), Ok(Some("x".into())), Ok(None), Err(Error::moved())] {
            assert_eq!(decode_item(encode_item(&item).into()), item);
        }
        let commands = vec![Command { db: 3, args: vec!["SET".into(), "k".into()], is_cut: true }];
        let at_ms = Some(77);
        let text = Some("text".to_owned());
        let entry =
            Entry { index: 4, term: 2, kind: "command", at_ms, bytes: 9, commands, more: 1, text };
        let log = AdminReply::Log(Excerpt { first: 1, last: 5, commit: 4, entries: vec![entry] });
        for reply in [log, AdminReply::Replicas(2), AdminReply::Done] {
            let bytes = encode_reply(reply.clone());
            assert_eq!(decode_reply(bytes.clone()), Ok(reply));
            assert!((0..bytes.len()).all(|len| decode_reply(bytes.slice(..len)).is_err()));
        }
    }
}
