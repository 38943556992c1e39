//! Encodes and decodes the messages from a router to a shard member on another node.
//! `docs/internals/format.md` specifies the wire format.

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::audit::{Actor, Audit, Sender};
use quorate_api::command::by_id;
use quorate_api::limits::{ARGS_MAX, DATABASES};
use quorate_api::namespace::NamespaceId;
use quorate_api::scope::{FullScope, Scope};
use quorate_api::{
    Args, Consistency, Idempotency, OwnedArgs, OwnedCall, Span, Spec, Transaction, Watch,
};
use quorate_node::shards::links::{DecodeError, WireReader, put_bytes, put_varint};

use crate::fields::{
    put_consistency, put_list, put_option, read_consistency, read_list, read_option, read_size,
    read_word,
};
use crate::router::exchange::{Batch, BoxedRequest, Request, SessionId, SessionSettings};

/// The limit on session indexes received from a peer, because the member's session table grows to
/// the highest index. No real node has this many clients.
const SESSIONS_MAX: usize = 1 << 20;

const WORK: u8 = 1;
const REST: u8 = 2;
const WAKE: u8 = 3;
const PRESENCE: u8 = 4;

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
const RECIPIENT: u8 = 12;
const WITHDRAW: u8 = 13;
const DISCARD: u8 = 14;
const RETURN_MESSAGES: u8 = 15;

#[derive(Debug)]
pub(super) enum RouterMessage {
    /// A batch of requests, and the ticket numbers of the large responses that clients have read
    /// since the last message.
    Work { released_tickets: Vec<usize>, batch: Batch },
    /// The connection is idle, so both ends stop sending and expecting heartbeats.
    Rest,
    /// Resumes heartbeats on an idle connection, and asks the member to confirm that it is alive.
    Wake,
    /// Answers the member's oldest unanswered probes: whether each client is connected.
    Presence(Vec<bool>),
}

/// Returns whether `request` may be sent to a remote member. Only the member's own node may set the
/// member-wide limit on tracked keys.
pub(super) fn is_forwarded(request: &Request) -> bool {
    match request {
        Request::Call { .. } => true,
        Request::Boxed(boxed) => !matches!(**boxed, BoxedRequest::LimitTracking(_)),
    }
}

impl RouterMessage {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (released_tickets, batch) = match self {
            Self::Work { released_tickets, batch } => (released_tickets, batch),
            Self::Rest => return vec![REST],
            Self::Wake => return vec![WAKE],
            Self::Presence(answers) => {
                let mut out = vec![PRESENCE];
                put_list(&mut out, answers, |out, is_present| out.push((*is_present).into()));
                return out;
            }
        };
        let mut out = Vec::with_capacity(batch.weight);
        out.push(WORK);
        put_list(&mut out, released_tickets, |out, ticket| put_varint(out, *ticket as u64));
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
                Request::Boxed(boxed) => put_boxed(out, boxed),
            }
        });
        out
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let reader = &mut WireReader::new(bytes);
        let bytes = reader.clone().rest();
        let message = match reader.u8()? {
            WORK => Self::Work {
                released_tickets: read_list(reader, read_size)?,
                batch: read_batch(reader, &bytes)?,
            },
            REST => Self::Rest,
            WAKE => Self::Wake,
            PRESENCE => Self::Presence(read_list(reader, WireReader::bool)?),
            tag => return Err(DecodeError::Tag(tag.into())),
        };
        reader.end().map(|()| message)
    }
}

/// Fuzzing entry point: decodes `bytes` as a router message, and discards the result.
pub(crate) fn decode_everything(bytes: &Bytes) {
    drop(RouterMessage::decode(bytes.clone()));
}

pub(super) fn put_session(out: &mut Vec<u8>, id: SessionId) {
    put_varint(out, id.index as u64);
    put_varint(out, id.generation);
}

pub(super) fn read_session(reader: &mut WireReader) -> Result<SessionId, DecodeError> {
    let id = SessionId { index: read_size(reader)?, generation: reader.varint()? };
    if id.index < SESSIONS_MAX { Ok(id) } else { Err(DecodeError::Range) }
}

/// Decodes a batch of requests. The batch stores one copy of the whole `message`, and command
/// arguments are offsets into that copy.
fn read_batch(reader: &mut WireReader, message: &[u8]) -> Result<Batch, DecodeError> {
    let mut spans = Vec::new();
    let requests = read_list(reader, |reader| {
        let id = read_session(reader)?;
        let tag = reader.u8()?;
        if tag != CALL {
            return Ok((id, Request::Boxed(Box::new(read_boxed(reader, tag)?))));
        }
        let scope = read_scope(reader)?;
        let ((spec, db, consistency), count) = read_header(reader)?;
        let first = spans.len();
        for _ in 0..count {
            let len = reader.bytes()?.len();
            let end = reader.position();
            let offset = |at: usize| u32::try_from(at).map_err(|_| DecodeError::Range);
            spans.push(Span { start: offset(end - len)?, end: offset(end)? });
        }
        Ok((id, Request::Call { scope, spec, db, consistency, spans: first..spans.len() }))
    })?;
    let weight = message.len() + size_of_val(spans.as_slice()) + size_of_val(requests.as_slice());
    Ok(Batch { requests, bytes: message.to_vec(), spans, weight })
}

fn put_boxed(out: &mut Vec<u8>, boxed: &BoxedRequest) {
    match boxed {
        BoxedRequest::Caller(SessionSettings { consistency, acl_version, sender }) => {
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
        BoxedRequest::Withdraw => out.push(WITHDRAW),
        BoxedRequest::Discard => out.push(DISCARD),
        BoxedRequest::Recipient(_) => out.push(RECIPIENT),
        BoxedRequest::ReturnMessages => out.push(RETURN_MESSAGES),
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

fn read_boxed(reader: &mut WireReader, tag: u8) -> Result<BoxedRequest, DecodeError> {
    let watch = |reader: &mut WireReader| {
        let db = read_db(reader)?;
        let key = read_copy(reader)?;
        Ok(Watch { db, key, revision: reader.varint()?, seen: reader.varint()? })
    };
    Ok(match tag {
        CALLER => BoxedRequest::Caller(SessionSettings {
            consistency: read_option(reader, read_consistency)?,
            acl_version: read_option(reader, WireReader::varint)?.map(AclVersion),
            sender: read_option(reader, read_actor)?
                .map(|actor| Sender { actor, audit: Audit::default() }),
        }),
        NAMED_CALL => BoxedRequest::Call(read_scope(reader)?, read_owned_call(reader)?),
        TRANSACT => {
            let scope = read_scope(reader)?;
            let watches = read_list(reader, watch)?;
            let calls = read_list(reader, read_owned_call)?;
            let idempotency = read_option(reader, read_idempotency)?;
            BoxedRequest::Transact(scope, Transaction { watches, calls, idempotency })
        }
        CUT_SHORT => BoxedRequest::CutShort,
        WITHDRAW => BoxedRequest::Withdraw,
        DISCARD => BoxedRequest::Discard,
        RECIPIENT => BoxedRequest::Recipient(None),
        RETURN_MESSAGES => BoxedRequest::ReturnMessages,
        CLOSE => BoxedRequest::Close,
        BEGIN_TRACKING => BoxedRequest::BeginTracking,
        TRACK_KEYS => {
            BoxedRequest::TrackKeys(OwnedArgs::new(read_list(reader, WireReader::bytes)?))
        }
        TRACK_PREFIXES => BoxedRequest::TrackPrefixes(read_list(reader, read_copy)?),
        HEAR_OWN_WRITES => BoxedRequest::HearOwnWrites(reader.bool()?),
        END_TRACKING => BoxedRequest::EndTracking,
        tag => return Err(DecodeError::Tag(tag.into())),
    })
}

/// Decodes a byte string into its own allocation, so that a long-lived value does not keep the
/// whole message in memory.
pub(super) fn read_copy(reader: &mut WireReader) -> Result<Bytes, DecodeError> {
    reader.bytes().map(|bytes| Bytes::copy_from_slice(&bytes))
}

fn read_db(reader: &mut WireReader) -> Result<u8, DecodeError> {
    let db = reader.u8()?;
    if db < DATABASES { Ok(db) } else { Err(DecodeError::Range) }
}

/// The header of an encoded command: the command's specification, database number and read
/// consistency.
type Header = (&'static Spec, u8, Consistency);

fn put_call(out: &mut Vec<u8>, (spec, db, consistency): Header, args: Args<'_>) {
    put_varint(out, (spec.id as u16).into());
    out.push(db);
    put_consistency(out, consistency);
    put_list(out, args.iter_from(0), put_bytes);
}

/// Decodes a command's header and its argument count. Validates both, because the session that
/// executes the command assumes that they are valid.
fn read_header(reader: &mut WireReader) -> Result<(Header, usize), DecodeError> {
    let id: u16 = read_size(reader)?;
    let spec = by_id(id).ok_or(DecodeError::Tag(id.into()))?;
    let header = (spec, read_db(reader)?, read_consistency(reader)?);
    let count = reader.count(1)?;
    let fits = count <= ARGS_MAX && spec.arity_fits(count) && (spec.is_read() || spec.is_write());
    if fits { Ok((header, count)) } else { Err(DecodeError::Range) }
}

fn put_owned_call(out: &mut Vec<u8>, call: &OwnedCall) {
    put_call(out, (call.spec, call.db, call.consistency), call.args.as_args());
    put_option(out, call.idempotency.as_ref(), put_idempotency);
}

fn read_owned_call(reader: &mut WireReader) -> Result<OwnedCall, DecodeError> {
    let ((spec, db, consistency), count) = read_header(reader)?;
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

fn read_idempotency(reader: &mut WireReader) -> Result<Idempotency, DecodeError> {
    Ok(Idempotency { client: read_copy(reader)?, sequence: reader.varint()? })
}

/// Encodes a request's type tag, followed by its scope.
fn put_scope(out: &mut Vec<u8>, tag: u8, scope: FullScope) {
    out.push(tag);
    for number in scope.numbers() {
        put_varint(out, number.into());
    }
    if scope.is_qualified() {
        out.push(scope.namespace.number());
        put_varint(out, scope.version.into());
    }
}

/// Decodes a request's scope. Rejects `Scope::Root`, because requests for the root group are never
/// sent to a shard.
fn read_scope(reader: &mut WireReader) -> Result<FullScope, DecodeError> {
    let first: u16 = read_size(reader)?;
    let full = FullScope::from_numbers(first, read_size(reader)?);
    let mut full = full.filter(|full| full.scope != Scope::Root).ok_or(DecodeError::Range)?;
    if first & FullScope::QUALIFIED != 0 {
        full.namespace = NamespaceId::new(reader.u8()?.into()).ok_or(DecodeError::Range)?;
        full.version = read_size(reader)?;
    }
    Ok(full)
}

pub(super) fn put_actor(out: &mut Vec<u8>, actor: &Actor) {
    put_bytes(out, actor.protocol.as_bytes());
    put_bytes(out, actor.addr.as_bytes());
    put_option(out, actor.user.as_deref(), put_bytes);
}

pub(super) fn read_actor(reader: &mut WireReader) -> Result<Actor, DecodeError> {
    let protocol = read_word(reader, &["resp", "http", "etcd"])?;
    Ok(Actor { protocol, addr: reader.text()?, user: read_option(reader, read_copy)? })
}
