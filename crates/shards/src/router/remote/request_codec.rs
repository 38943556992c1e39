//! The messages from a router to a member on another machine. `docs/internals/format.md` draws
//! their bytes.

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::audit::{Actor, Audit, Sender};
use quorate_api::command::by_id;
use quorate_api::limits::{ARGS_MAX, DATABASES};
use quorate_api::scope::Scope;
use quorate_api::slot::SLOTS;
use quorate_api::{
    Args, Consistency, Idempotency, OwnedArgs, OwnedCall, Span, Spec, Transaction, Watch,
};
use quorate_node::shards::client_table::{DecodeError, Reader, put_bytes, put_varint};

use crate::fields::{
    put_consistency, put_list, put_option, read_consistency, read_list, read_option, read_size,
    read_word,
};
use crate::router::exchange::{Batch, BoxedRequest, Caller, Request, SessionId};

/// A relay's table of sessions is as long as the highest place. No machine has so many clients.
const SESSIONS_MAX: usize = 1 << 20;

const WORK: u8 = 1;
const REST: u8 = 2;
const WAKE: u8 = 3;

const CALL: u8 = 1;
const CALLER: u8 = 2;
const NAMED_CALL: u8 = 3;
const TRANSACT: u8 = 4;
const CUT_SHORT: u8 = 5;
const CLOSE: u8 = 6;
const BEGIN_TRACKING: u8 = 7;
const TRACK_KEYS: u8 = 8;
const TRACK_PREFIXES: u8 = 9;
const HEAR_OWN_WRITES: u8 = 10;
const END_TRACKING: u8 = 11;

#[derive(Debug)]
pub(super) enum RouterMessage {
    /// Requests, and the tickets of the large answers that clients have taken.
    Work { taken: Vec<usize>, batch: Batch },
    /// Nobody waits: both ends may be silent.
    Rest,
    /// Ends the rest, and asks for an answer.
    Wake,
}

/// False for a request about the member as a whole, which only its own machine may make.
pub(super) fn is_sent(request: &Request) -> bool {
    !matches!(request, Request::BoxedRequest(other) if matches!(**other, BoxedRequest::LimitTracking(_)))
}

impl RouterMessage {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (taken, batch) = match self {
            Self::Work { taken, batch } => (taken, batch),
            Self::Rest => return vec![REST],
            Self::Wake => return vec![WAKE],
        };
        let mut out = Vec::with_capacity(batch.weight);
        out.push(WORK);
        put_list(&mut out, taken, |out, ticket| put_varint(out, *ticket as u64));
        put_list(&mut out, &batch.requests, |out, (id, request)| {
            put_session(out, *id);
            match request {
                Request::Call { scope, spec, db, consistency, spans } => {
                    let spans = batch.spans.get(spans.clone());
                    let args = spans.and_then(|spans| Args::new(&batch.bytes, spans));
                    let Some(args) = args else { unreachable!("a span outside of its batch") };
                    put_scope(out, CALL, *scope);
                    put_call(out, (spec, *db, *consistency), args);
                }
                Request::BoxedRequest(other) => put_other(out, other),
            }
        });
        out
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let bytes = reader.clone().rest();
        let up = match reader.u8()? {
            WORK => Self::Work {
                taken: read_list(reader, read_size)?,
                batch: read_batch(reader, &bytes)?,
            },
            REST => Self::Rest,
            WAKE => Self::Wake,
            tag => return Err(DecodeError::Tag(tag.into())),
        };
        reader.end().map(|()| up)
    }
}

/// Gives `bytes` to the decoder of this file.
pub(crate) fn decode_everything(bytes: &Bytes) {
    drop(RouterMessage::decode(bytes.clone()));
}

pub(super) fn put_session(out: &mut Vec<u8>, id: SessionId) {
    put_varint(out, id.index as u64);
    put_varint(out, id.generation);
}

pub(super) fn read_session(reader: &mut Reader) -> Result<SessionId, DecodeError> {
    let id = SessionId { index: read_size(reader)?, generation: reader.varint()? };
    if id.index < SESSIONS_MAX { Ok(id) } else { Err(DecodeError::Range) }
}

/// The arguments of the batch's commands stay where they are in `message`.
fn read_batch(reader: &mut Reader, message: &[u8]) -> Result<Batch, DecodeError> {
    let mut spans = Vec::new();
    let requests = read_list(reader, |reader| {
        let (id, tag) = (read_session(reader)?, reader.u8()?);
        if tag != CALL {
            return Ok((id, Request::BoxedRequest(Box::new(read_other(reader, tag)?))));
        }
        let (scope, ((spec, db, consistency), count)) = (read_scope(reader)?, read_head(reader)?);
        let first = spans.len();
        for _ in 0..count {
            let (len, end) = (reader.bytes()?.len(), reader.position());
            let offset = |at: usize| u32::try_from(at).map_err(|_| DecodeError::Range);
            spans.push(Span { start: offset(end - len)?, end: offset(end)? });
        }
        Ok((id, Request::Call { scope, spec, db, consistency, spans: first..spans.len() }))
    })?;
    let weight = message.len() + size_of_val(spans.as_slice()) + size_of_val(requests.as_slice());
    Ok(Batch { requests, bytes: message.to_vec(), spans, weight })
}

fn put_other(out: &mut Vec<u8>, other: &BoxedRequest) {
    match other {
        BoxedRequest::Caller(Caller { consistency, acl_version, sender }) => {
            out.push(CALLER);
            put_option(out, *consistency, put_consistency);
            put_option(out, acl_version.map(|it| it.0), put_varint);
            put_option(out, sender.as_ref().map(|it| &it.actor), put_actor);
        }
        BoxedRequest::Call(scope, call) => {
            put_scope(out, NAMED_CALL, *scope);
            put_owned_call(out, call);
        }
        BoxedRequest::Transact(scope, Transaction { watches, calls, idempotency }) => {
            put_scope(out, TRANSACT, *scope);
            put_list(out, watches, |out, watch| {
                out.push(watch.db);
                put_bytes(out, &watch.key);
                put_varint(out, watch.revision);
                put_varint(out, watch.seen);
            });
            put_list(out, calls, put_owned_call);
            put_option(out, idempotency.as_ref(), put_idempotency);
        }
        BoxedRequest::CutShort => out.push(CUT_SHORT),
        BoxedRequest::Close => out.push(CLOSE),
        BoxedRequest::BeginTracking => out.push(BEGIN_TRACKING),
        BoxedRequest::TrackKeys(keys) => {
            out.push(TRACK_KEYS);
            put_list(out, keys.as_args().iter_from(0), put_bytes);
        }
        BoxedRequest::TrackPrefixes(prefixes) => {
            out.push(TRACK_PREFIXES);
            put_list(out, prefixes, |out, prefix| put_bytes(out, prefix));
        }
        BoxedRequest::HearOwnWrites(hears) => out.extend([HEAR_OWN_WRITES, (*hears).into()]),
        BoxedRequest::EndTracking => out.push(END_TRACKING),
        BoxedRequest::LimitTracking(_) => unreachable!("it is not sent"),
    }
}

fn read_other(reader: &mut Reader, tag: u8) -> Result<BoxedRequest, DecodeError> {
    let watch = |reader: &mut Reader| {
        let (db, key) = (read_db(reader)?, read_copy(reader)?);
        Ok(Watch { db, key, revision: reader.varint()?, seen: reader.varint()? })
    };
    Ok(match tag {
        CALLER => BoxedRequest::Caller(Caller {
            consistency: read_option(reader, read_consistency)?,
            acl_version: read_option(reader, Reader::varint)?.map(AclVersion),
            sender: read_option(reader, read_actor)?
                .map(|actor| Sender { actor, audit: Audit::default() }),
        }),
        NAMED_CALL => BoxedRequest::Call(read_scope(reader)?, read_owned_call(reader)?),
        TRANSACT => {
            let (scope, watches) = (read_scope(reader)?, read_list(reader, watch)?);
            let calls = read_list(reader, read_owned_call)?;
            let idempotency = read_option(reader, read_idempotency)?;
            BoxedRequest::Transact(scope, Transaction { watches, calls, idempotency })
        }
        CUT_SHORT => BoxedRequest::CutShort,
        CLOSE => BoxedRequest::Close,
        BEGIN_TRACKING => BoxedRequest::BeginTracking,
        TRACK_KEYS => BoxedRequest::TrackKeys(OwnedArgs::new(read_list(reader, Reader::bytes)?)),
        TRACK_PREFIXES => BoxedRequest::TrackPrefixes(read_list(reader, read_copy)?),
        HEAR_OWN_WRITES => BoxedRequest::HearOwnWrites(reader.bool()?),
        END_TRACKING => BoxedRequest::EndTracking,
        tag => return Err(DecodeError::Tag(tag.into())),
    })
}

/// Bytes that may be kept for long, and must not keep the whole message in memory.
pub(super) fn read_copy(reader: &mut Reader) -> Result<Bytes, DecodeError> {
    reader.bytes().map(|bytes| Bytes::copy_from_slice(&bytes))
}

fn read_db(reader: &mut Reader) -> Result<u8, DecodeError> {
    Some(reader.u8()?).filter(|db| *db < DATABASES).ok_or(DecodeError::Range)
}

/// A command, its database and its consistency.
type Head = (&'static Spec, u8, Consistency);

fn put_call(out: &mut Vec<u8>, (spec, db, consistency): Head, args: Args<'_>) {
    put_varint(out, (spec.id as u16).into());
    out.push(db);
    put_consistency(out, consistency);
    put_list(out, args.iter_from(0), put_bytes);
}

/// Also returns the number of arguments, which follow. A session takes all of that for checked.
fn read_head(reader: &mut Reader) -> Result<(Head, usize), DecodeError> {
    let id: u16 = read_size(reader)?;
    let spec = by_id(id).ok_or(DecodeError::Tag(id.into()))?;
    let (head, count) = ((spec, read_db(reader)?, read_consistency(reader)?), reader.count(1)?);
    let fits = count <= ARGS_MAX && spec.arity_fits(count) && (spec.is_read() || spec.is_write());
    if fits { Ok((head, count)) } else { Err(DecodeError::Range) }
}

fn put_owned_call(out: &mut Vec<u8>, call: &OwnedCall) {
    put_call(out, (call.spec, call.db, call.consistency), call.args.as_args());
    put_option(out, call.idempotency.as_ref(), put_idempotency);
}

fn read_owned_call(reader: &mut Reader) -> Result<OwnedCall, DecodeError> {
    let ((spec, db, consistency), count) = read_head(reader)?;
    let args = OwnedArgs::new((0..count).map(|_| reader.bytes()).collect::<Result<Vec<_>, _>>()?);
    Ok(OwnedCall {
        spec,
        db,
        args,
        consistency,
        idempotency: read_option(reader, read_idempotency)?,
    })
}

fn put_idempotency(out: &mut Vec<u8>, idempotency: &Idempotency) {
    put_bytes(out, &idempotency.client);
    put_varint(out, idempotency.sequence);
}

fn read_idempotency(reader: &mut Reader) -> Result<Idempotency, DecodeError> {
    Ok(Idempotency { client: read_copy(reader)?, sequence: reader.varint()? })
}

/// Appends the tag of a request, and its scope.
fn put_scope(out: &mut Vec<u8>, tag: u8, scope: Scope) {
    out.push(tag);
    let numbers = match scope {
        Scope::Slots { first, last } => [first, last],
        Scope::Shard { slots } => [SLOTS + 2, slots],
        Scope::Databases => [SLOTS; 2],
        Scope::Root => [SLOTS + 1; 2],
    };
    numbers.into_iter().for_each(|number| put_varint(out, number.into()));
}

/// No shard has the root's scope.
fn read_scope(reader: &mut Reader) -> Result<Scope, DecodeError> {
    match (read_size(reader)?, read_size(reader)?) {
        (SLOTS, SLOTS) => Ok(Scope::Databases),
        (first, slots) if first == SLOTS + 2 => Ok(Scope::Shard { slots }),
        (first, last) if first <= last && last < SLOTS => Ok(Scope::Slots { first, last }),
        _ => Err(DecodeError::Range),
    }
}

pub(super) fn put_actor(out: &mut Vec<u8>, actor: &Actor) {
    put_bytes(out, actor.protocol.as_bytes());
    put_bytes(out, actor.addr.as_bytes());
    put_option(out, actor.user.as_deref(), put_bytes);
}

pub(super) fn read_actor(reader: &mut Reader) -> Result<Actor, DecodeError> {
    let protocol = read_word(reader, &["resp", "http", "etcd"])?;
    Ok(Actor { protocol, addr: reader.text()?, user: read_option(reader, read_copy)? })
}
