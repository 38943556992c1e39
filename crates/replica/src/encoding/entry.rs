//! Encodes and decodes log entries. An entry contains the ordered commands of one group commit, and
//! the timestamp and random seed that all replicas use to apply them.
//!
//! ```text
//! format u8 | timestamp ms u64 LE | seed u64 LE | part ...
//!
//! 1  command      db u8 | command id u16 LE | argument count | { length | bytes } ...
//! 2  transaction  watches | { db u8 | key | revision | seen } ... | calls | { command } ...
//! 3  once         client | sequence | fingerprint u64 LE       (identifies the next part)
//! 4  origin       node | forward | parts                       (sender of the next parts)
//! 5  housekeep    expire max | clear max
//! 6  tried        reply | calls | { command } ...              (reply and writes of a script)
//! 7  attempt      ticket | command                             (retry of a blocked command)
//! 8  ACL version  revision                                     (permissions of the next part)
//! 9  scope        first u16 LE | last u16 LE                   (slots that the next part needs)
//! 10 housekeep    expire max | clear max | index max | is full (also updates search indexes)
//! 11 tried        reply | messages | calls | { command } ...   (the client's node publishes)
//! ```
//!
//! Numbers without a width are varints, and byte strings are prefixed with their length. A command
//! is encoded once, from the connection's buffer. The same bytes are logged, sent and applied.

mod conditions;
mod cost;

use std::collections::VecDeque;

use cost::FORMAT_LONG;
use quorate_api::command::{Flags, by_id};
use quorate_api::limits::{
    ARGS_MAX, DATABASES, ENTRY_COMMANDS_MAX, TRANSACTION_COMMANDS_MAX, WATCHES_MAX,
};
use quorate_api::{
    Args, Call, CommandId, Message, OwnedArgs, Reply, Span, Spec, Transaction, Watch,
};
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};
use quorate_keyspace::IndexingLimits;
use quorate_keyspace::keyspace::EXPECTED_MAX;

use quorate_keyspace::{UpcomingCommand, reply_codec};

use super::frames::{put_topic, read_topic};

pub(crate) use conditions::AclPreconditions;
pub(crate) use cost::{ApplyDurationClass, LONG_ARGS, WorkEstimate, cost, is_long, mark};

/// The version of the entry encoding, stored in an entry's first byte.
const FORMAT: u8 = 1;
/// The size of the header that precedes an entry's first part.
pub(crate) const HEADER_BYTES: usize = 17;

/// The decoder asks the keyspace to prefetch the keys of upcoming commands if it has decoded at
/// least this many commands, or more than this many arguments.
const AHEAD_MIN: usize = 3;
/// The most entry items (`Part`s) to decode in advance. The limit on commands is not enough,
/// because an entry may contain many items without commands.
const AHEAD_MAX: usize = 2 * EXPECTED_MAX;

const COMMAND: u8 = 1;
const TRANSACTION: u8 = 2;
const ONCE: u8 = 3;
const ORIGIN: u8 = 4;
const HOUSEKEEP: u8 = 5;
const TRIED: u8 = 6;
const ATTEMPT: u8 = 7;
const ACL_VERSION: u8 = 8;
const SCOPE: u8 = 9;
const HOUSEKEEP_INDEXES: u8 = 10;
const TRIED_MESSAGES: u8 = 11;

/// The bytes are not an entry of this version: the replica can't apply it and must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed entry at byte {at}: {what}")]
pub struct EntryDecodeError {
    at: usize,
    what: &'static str,
}

/// Encodes `call` as a command item of a log entry, and appends the item to `out`.
pub(crate) fn put_command(out: &mut Vec<u8>, call: &Call<'_>) {
    out.push(COMMAND);
    put_call(out, call.db, call.spec, call.args);
}

/// Like [`put_command`], for an internal command with the arguments `rest` after its name.
pub(crate) fn put_internal(out: &mut Vec<u8>, id: CommandId, rest: &[&[u8]]) {
    let words = [&[quorate_api::command::spec(id).name.as_bytes()], rest].concat();
    out.push(COMMAND);
    let fits = put_words(out, 0, id, &words, &mut Vec::new());
    assert!(fits, "an entry is far smaller than 4 GiB");
}

/// Appends the result of a script: its `reply`, encoded by [`quorate_keyspace::reply_codec`], the
/// `messages` that the client's node must publish, and its `count` write commands in `calls`, each
/// encoded by [`put_call`] or [`put_words`].
pub(crate) fn put_tried(
    out: &mut Vec<u8>,
    reply: &[u8],
    messages: &[Message],
    (count, calls): (usize, &[u8]),
) {
    out.reserve(reply.len() + calls.len() + 16);
    out.push(if messages.is_empty() { TRIED } else { TRIED_MESSAGES });
    put_bytes(out, reply);
    if !messages.is_empty() {
        let mut encoded = Vec::new();
        for Message { topic, payload } in messages {
            put_topic(&mut encoded, topic);
            put_bytes(&mut encoded, payload);
        }
        put_bytes(out, &encoded);
    }
    put_varint(out, count as u64);
    out.extend_from_slice(calls);
}

/// Appends a retry (*attempt*) of the blocked command that `ticket` identifies. `part` is that
/// command as encoded by [`put_command`].
pub(crate) fn put_attempt(out: &mut Vec<u8>, ticket: u64, part: &[u8]) {
    let (conditions, part) = part.split_at(AclPreconditions::length_in(part));
    out.extend_from_slice(conditions);
    out.push(ATTEMPT);
    put_varint(out, ticket);
    out.extend_from_slice(part.get(1..).unwrap_or_default());
}

/// Appends an entry item that fails the blocked command with the ID `ticket` with an `OOM` error
/// containing `text`.
pub(crate) fn put_refused_attempt(out: &mut Vec<u8>, ticket: u64, text: &str) {
    let spec = quorate_api::command::spec(CommandId::AttemptRefused);
    out.push(ATTEMPT);
    put_varint(out, ticket);
    put_call(out, 0, spec, OwnedArgs::new([spec.name, text]).as_args());
}

/// Appends a command without the leading type tag, and stores the byte ranges of its arguments in
/// `spans`. Returns false if an offset in `out` exceeds `u32::MAX`.
pub(crate) fn put_words(
    out: &mut Vec<u8>,
    db: u8,
    id: CommandId,
    words: &[impl AsRef<[u8]>],
    spans: &mut Vec<Span>,
) -> bool {
    spans.clear();
    out.push(db);
    out.extend_from_slice(&(id as u16).to_le_bytes());
    put_varint(out, words.len() as u64);
    for word in words {
        put_bytes(out, word.as_ref());
        let Ok(end) = u32::try_from(out.len()) else { return false };
        // This can't underflow: `out` ends with the word.
        let start = end - u32::try_from(word.as_ref().len()).unwrap_or(end);
        spans.push(Span { start, end });
    }
    true
}

/// Appends a command without the leading type tag, for use inside an entry item such as a
/// transaction.
pub(crate) fn put_call(out: &mut Vec<u8>, db: u8, spec: &'static Spec, args: Args<'_>) {
    let id = spec.asked_for(args).id;
    out.reserve(args.payload_bytes() + 8 + 5 * args.len());
    out.push(db);
    out.extend_from_slice(&(id as u16).to_le_bytes());
    put_varint(out, args.len() as u64);
    for arg in args.iter_from(0) {
        put_bytes(out, arg);
    }
}

pub(crate) fn put_transaction(out: &mut Vec<u8>, transaction: &Transaction) {
    out.push(TRANSACTION);
    put_varint(out, transaction.watches.len() as u64);
    for watch in &transaction.watches {
        out.push(watch.db);
        put_bytes(out, &watch.key);
        put_varint(out, watch.revision);
        put_varint(out, watch.seen);
    }
    put_varint(out, transaction.calls.len() as u64);
    for call in &transaction.calls {
        put_call(out, call.db, call.spec, call.args.as_args());
    }
}

/// Appends the idempotency key (client, sequence, fingerprint) of the request that follows it.
pub(crate) fn put_once(out: &mut Vec<u8>, client: &[u8], sequence: u64, fingerprint: u64) {
    out.push(ONCE);
    put_bytes(out, client);
    put_varint(out, sequence);
    out.extend_from_slice(&fingerprint.to_le_bytes());
}

/// Appends a marker stating that the next `parts` requests are the batch that `node` forwarded
/// under the number `forward`.
pub(crate) fn put_origin(out: &mut Vec<u8>, node: NodeId, forward: u64, parts: usize) {
    out.push(ORIGIN);
    put_varint(out, node.0);
    put_varint(out, forward);
    put_varint(out, parts as u64);
}

/// The limits of one background cleanup step, which removes expired and deleted data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CleanupLimits {
    pub(crate) expire_max: usize,
    pub(crate) clear_max: usize,
    /// The limits for updating search indexes. Any such update requires cluster format 5.
    pub(crate) indexing: IndexingLimits,
}

/// Appends an entry item that runs one background cleanup (housekeeping) step within `limits`.
pub(crate) fn put_housekeep(out: &mut Vec<u8>, limits: CleanupLimits) {
    out.push(if limits.indexing.records_max > 0 { HOUSEKEEP_INDEXES } else { HOUSEKEEP });
    put_varint(out, limits.expire_max as u64);
    put_varint(out, limits.clear_max as u64);
    if limits.indexing.records_max > 0 {
        put_varint(out, limits.indexing.records_max as u64);
        let IndexingLimits { is_full, pauses_upgrades, .. } = limits.indexing;
        put_varint(out, u64::from(is_full) | u64::from(pauses_upgrades) << 1);
    }
}

/// Appends an entry header with placeholders for the timestamp and seed, which [`seal`] sets.
pub(crate) fn put_header(out: &mut Vec<u8>) {
    out.push(FORMAT);
    out.extend_from_slice(&[0; HEADER_BYTES - 1]);
}

/// Writes the timestamp and the random seed into the header of `entry`, preserving the cost class
/// that is encoded in the seed's first bytes.
pub(crate) fn seal(entry: &mut [u8], timestamp_ms: u64, seed: u64) {
    let cost = cost(entry);
    if let Some(header) = entry.get_mut(1..HEADER_BYTES) {
        let (timestamp, chance) = header.split_at_mut(8);
        timestamp.copy_from_slice(&timestamp_ms.to_le_bytes());
        chance.copy_from_slice(&seed.to_le_bytes());
    }
    mark(entry, cost);
}

/// A command inside an entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Command {
    pub(crate) db: u8,
    pub(crate) spec: &'static Spec,
    /// The index of the command's first argument in the decoder's list of spans.
    first: usize,
    count: usize,
}

impl Command {
    /// Returns whether the leader must execute this command speculatively (in a *trial*) and log
    /// the resulting writes instead of the command.
    pub(crate) fn is_tried(&self) -> bool {
        self.spec.flags.has(Flags::TRIED | Flags::SEEKS)
    }

    /// Returns whether the command runs a script.
    pub(crate) fn is_script(&self) -> bool {
        self.spec.flags.has(Flags::TRIED)
    }

    /// Returns whether the command is a read or a write with a valid number of arguments.
    fn fits(&self) -> bool {
        self.spec.arity_fits(self.count) && (self.spec.is_read() || self.spec.is_write())
    }
}

/// One item of a log entry: a client request, a marker for the following requests, or a
/// housekeeping step.
#[derive(Debug)]
pub(crate) enum Part {
    Command(Command),
    Transaction { watches: Vec<Watch>, commands: Vec<Command> },
    Once { client: Span, sequence: u64, fingerprint: u64 },
    Origin { node: NodeId, forward: u64, parts: u64 },
    Housekeep(CleanupLimits),
    Tried { reply: Span, messages: Option<Span>, commands: Vec<Command> },
    Attempt { ticket: u64, command: Command },
}

impl Part {
    /// Returns whether the leader must execute this request speculatively, and log its writes
    /// instead.
    pub(crate) fn is_tried(&self) -> bool {
        self.asks_for(Command::is_tried)
    }

    /// Returns whether the part contains a command that runs a script.
    pub(crate) fn has_scripts(&self) -> bool {
        self.asks_for(Command::is_script)
    }

    /// Returns whether the request contains a search, or another command on a search index.
    pub(crate) fn has_searches(&self) -> bool {
        self.asks_for(|command| command.spec.family == quorate_api::command::Family::Search)
    }

    /// Returns whether the part must be rejected when memory or disk space is exhausted.
    pub(crate) fn needs_free_space(&self) -> bool {
        self.commands().iter().any(|command| command.spec.needs_free_space())
    }

    fn asks_for(&self, what: impl Fn(&Command) -> bool) -> bool {
        match self {
            Self::Command(command) => what(command),
            Self::Transaction { commands, .. } => commands.iter().any(what),
            _ => false,
        }
    }

    /// Returns the commands in this item. Each counts once towards the entry's command limit.
    pub(crate) fn commands(&self) -> &[Command] {
        match self {
            Self::Command(command) | Self::Attempt { command, .. } => std::slice::from_ref(command),
            Self::Transaction { commands, .. } | Self::Tried { commands, .. } => commands,
            Self::Once { .. } | Self::Origin { .. } | Self::Housekeep(_) => &[],
        }
    }

    /// How much a request counts towards [`ENTRY_COMMANDS_MAX`]: one position for each command,
    /// and one more for a transaction.
    pub(crate) fn positions(&self) -> usize {
        self.commands().len() + usize::from(matches!(self, Self::Transaction { .. }))
    }
}

/// A decoder that iterates over the items (`Part`s) of a log entry.
pub(crate) struct PartDecoder<'a> {
    bytes: &'a [u8],
    /// The offset of the next byte to decode.
    at: usize,
    /// The byte ranges of the arguments of the current part and of the parts in `ahead`.
    spans: Vec<Span>,
    /// Parts that are decoded but not yet returned, each with its preconditions and end offset.
    ahead: VecDeque<(Part, AclPreconditions, usize)>,
    /// A decoding error, which is returned once all parts in `ahead` have been returned.
    failed: Option<EntryDecodeError>,
    /// The offset at which the most recently returned `Part` ends.
    given: usize,
    /// The preconditions of the part that was returned last.
    conditions: AclPreconditions,
}

impl<'a> PartDecoder<'a> {
    /// Decodes the header, and returns the timestamp, the seed and a decoder for the parts. `spans`
    /// is a buffer to reuse.
    pub(crate) fn of_entry(
        bytes: &'a [u8],
        spans: Vec<Span>,
    ) -> Result<(u64, u64, Self), EntryDecodeError> {
        let mut parts = Self::bare(bytes, spans);
        if !matches!(parts.u8()?, FORMAT | FORMAT_LONG) {
            return Err(parts.wrong("unknown format"));
        }
        let (timestamp_ms, seed) = (parts.u64()?, parts.u64()?);
        parts.given = parts.at;
        Ok((timestamp_ms, seed, parts))
    }

    /// Creates a decoder for encoded requests that have no entry header, such as a forwarded batch.
    pub(crate) fn bare(bytes: &'a [u8], spans: Vec<Span>) -> Self {
        let (ahead, conditions) = (VecDeque::new(), AclPreconditions::NONE);
        Self { bytes, at: 0, spans, ahead, failed: None, given: 0, conditions }
    }

    /// Returns whether all parts have been returned.
    fn is_at_end(&self) -> bool {
        self.given == self.bytes.len()
    }

    /// The offset at which the most recently returned `Part` ends.
    pub(crate) fn position(&self) -> usize {
        self.given
    }

    /// The bytes from `start` to the end of the last part that was returned.
    pub(crate) fn since(&self, start: usize) -> &'a [u8] {
        self.bytes.get(start..self.given).unwrap_or_default()
    }

    /// Returns the ACL version and slot ownership that the most recently returned request requires.
    pub(crate) fn conditions(&self) -> AclPreconditions {
        self.conditions
    }

    /// Returns the span buffer, so that the caller can reuse it.
    pub(crate) fn into_spans(self) -> Vec<Span> {
        self.spans
    }

    pub(crate) fn wrong(&self, what: &'static str) -> EntryDecodeError {
        EntryDecodeError { at: self.at, what }
    }

    #[inline]
    fn take(&mut self, len: usize) -> Result<&'a [u8], EntryDecodeError> {
        let end = self.at.checked_add(len).ok_or_else(|| self.wrong("length"))?;
        let taken = self.bytes.get(self.at..end).ok_or_else(|| self.wrong("ends too early"))?;
        self.at = end;
        Ok(taken)
    }

    #[inline]
    fn u8(&mut self) -> Result<u8, EntryDecodeError> {
        let byte = *self.bytes.get(self.at).ok_or_else(|| self.wrong("ends too early"))?;
        self.at += 1;
        Ok(byte)
    }

    fn u64(&mut self) -> Result<u64, EntryDecodeError> {
        let bytes = self.take(8)?;
        <[u8; 8]>::try_from(bytes).map(u64::from_le_bytes).map_err(|_| self.wrong("number"))
    }

    #[inline]
    fn varint(&mut self) -> Result<u64, EntryDecodeError> {
        match *self.bytes.get(self.at..).unwrap_or_default() {
            [short @ 0..0x80, ..] => {
                self.at += 1;
                Ok(short.into())
            }
            [low, high @ 0..0x80, ..] => {
                self.at += 2;
                Ok(u64::from(low & 0x7f) | u64::from(high) << 7)
            }
            _ => self.long_varint(),
        }
    }

    #[inline(never)]
    fn long_varint(&mut self) -> Result<u64, EntryDecodeError> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.wrong("number too long"))
    }

    #[inline]
    fn count(&mut self, max: usize) -> Result<usize, EntryDecodeError> {
        let count = usize::try_from(self.varint()?).ok().filter(|count| *count <= max);
        count.ok_or_else(|| self.wrong("count over the limit"))
    }

    #[inline]
    fn span(&mut self) -> Result<Span, EntryDecodeError> {
        let len = self.count(self.bytes.len())?;
        let start = self.at;
        self.take(len)?;
        let bound = |at: usize| u32::try_from(at).map_err(|_| self.wrong("entry too long"));
        Ok(Span { start: bound(start)?, end: bound(self.at)? })
    }

    fn slice(&self, span: Span) -> &'a [u8] {
        self.bytes.get(span.start as usize..span.end as usize).unwrap_or_default()
    }

    /// Reads the head of a command: database, id, and number of arguments.
    #[inline]
    fn command_head(&mut self) -> Result<(u8, &'static Spec, usize), EntryDecodeError> {
        let db = self.u8()?;
        let id = self.take(2)?;
        let number = <[u8; 2]>::try_from(id).map_or(0, u16::from_le_bytes);
        let spec = by_id(number).ok_or_else(|| self.wrong("unknown command"))?;
        Ok((db, spec, self.count(ARGS_MAX)?))
    }

    fn command(&mut self) -> Result<Command, EntryDecodeError> {
        let (db, spec, count) = self.command_head()?;
        let first = self.spans.len();
        for _ in 0..count {
            let span = self.span()?;
            self.spans.push(span);
        }
        Ok(Command { db, spec, first, count })
    }

    fn transaction(&mut self) -> Result<Part, EntryDecodeError> {
        let watches = (0..self.count(WATCHES_MAX)?)
            .map(|_| {
                let db = self.u8()?;
                let span = self.span()?;
                let key = bytes::Bytes::copy_from_slice(self.slice(span));
                Ok(Watch { db, key, revision: self.varint()?, seen: self.varint()? })
            })
            .collect::<Result<_, _>>()?;
        Ok(Part::Transaction { watches, commands: self.commands(TRANSACTION_COMMANDS_MAX)? })
    }

    fn indexing(&mut self) -> Result<IndexingLimits, EntryDecodeError> {
        let records_max = self.count(usize::MAX)?;
        let flags = self.count(3)?;
        Ok(IndexingLimits { records_max, is_full: flags & 1 != 0, pauses_upgrades: flags & 2 != 0 })
    }

    fn commands(&mut self, max: usize) -> Result<Vec<Command>, EntryDecodeError> {
        let count = self.count(max)?;
        let mut commands = Vec::with_capacity(count.min(EXPECTED_MAX));
        for _ in 0..count {
            commands.push(self.command()?);
        }
        Ok(commands)
    }

    /// Returns the next part. [`PartDecoder::args`] can access its arguments until the next call.
    pub(crate) fn next(&mut self) -> Result<Option<Part>, EntryDecodeError> {
        self.read_ahead();
        match self.ahead.pop_front() {
            Some((part, conditions, end)) => {
                (self.conditions, self.given) = (conditions, end);
                Ok(Some(part))
            }
            None => self.failed.map_or(Ok(None), Err),
        }
    }

    fn read(&mut self) -> Result<(Part, AclPreconditions), EntryDecodeError> {
        let (mut kind, mut conditions) = (self.u8()?, AclPreconditions::NONE);
        if kind >= ACL_VERSION {
            (conditions, kind) = self.read_conditions(kind)?;
        }
        let part = match kind {
            COMMAND => Part::Command(self.command()?),
            TRANSACTION => self.transaction()?,
            ONCE => Part::Once {
                client: self.span()?,
                sequence: self.varint()?,
                fingerprint: self.u64()?,
            },
            ORIGIN => Part::Origin {
                node: NodeId(self.varint()?),
                forward: self.varint()?,
                parts: self.varint()?,
            },
            tag @ (HOUSEKEEP | HOUSEKEEP_INDEXES) => Part::Housekeep(CleanupLimits {
                expire_max: self.count(usize::MAX)?,
                clear_max: self.count(usize::MAX)?,
                indexing: match tag {
                    HOUSEKEEP => IndexingLimits::default(),
                    _ => self.indexing()?,
                },
            }),
            tag @ (TRIED | TRIED_MESSAGES) => Part::Tried {
                reply: self.span()?,
                messages: (tag == TRIED_MESSAGES).then(|| self.span()).transpose()?,
                commands: self.commands(ENTRY_COMMANDS_MAX)?,
            },
            ATTEMPT => Part::Attempt { ticket: self.varint()?, command: self.command()? },
            _ => return Err(self.wrong("unknown part")),
        };
        Ok((part, conditions))
    }

    /// Decodes parts until they contain [`EXPECTED_MAX`] commands, unless decoded parts are still
    /// pending. Returns whether it decoded enough to justify a prefetch hint to the keyspace.
    pub(crate) fn read_ahead(&mut self) -> bool {
        if !self.ahead.is_empty() || self.failed.is_some() || self.at == self.bytes.len() {
            return false;
        }
        self.spans.clear();
        let mut commands = 0;
        while commands < EXPECTED_MAX && self.ahead.len() < AHEAD_MAX && self.at < self.bytes.len()
        {
            match self.read() {
                Ok((part, conditions)) => {
                    commands += part.commands().len();
                    self.ahead.push_back((part, conditions, self.at));
                }
                Err(error) => {
                    self.failed = Some(error);
                    break;
                }
            }
        }
        commands >= AHEAD_MIN || self.spans.len() > AHEAD_MIN
    }

    /// Iterates over the commands that are decoded but not yet returned.
    pub(crate) fn upcoming(&self) -> impl Iterator<Item = UpcomingCommand<'_>> {
        let commands = self.ahead.iter().flat_map(|(part, ..)| part.commands());
        commands.map(|command| (command.db, command.spec, self.args(command)))
    }

    /// The arguments of a command of the current part.
    #[inline]
    pub(crate) fn args(&self, command: &Command) -> Args<'_> {
        let spans = self.spans.get(command.first..command.first + command.count);
        Args::new(self.bytes, spans.unwrap_or_default()).unwrap_or_else(|| {
            // The decoder took every span from `self.bytes`, so all spans are in range.
            unreachable!("a span outside of its entry")
        })
    }

    /// Returns the client ID of an idempotency key ([`Part::Once`]).
    pub(crate) fn client(&self, client: Span) -> &'a [u8] {
        self.slice(client)
    }

    /// Decodes the script reply that is logged in a [`Part::Tried`].
    pub(crate) fn reply(&self, reply: Span) -> Result<Reply, EntryDecodeError> {
        reply_codec::decode(self.slice(reply)).ok_or_else(|| self.wrong("reply"))
    }

    /// Decodes the messages that are logged in a [`Part::Tried`].
    pub(crate) fn messages(&self, messages: Span) -> Result<Vec<Message>, EntryDecodeError> {
        let mut reader = WireReader::new(bytes::Bytes::copy_from_slice(self.slice(messages)));
        let read =
            |it: &mut WireReader| Ok(Message { topic: read_topic(it)?, payload: it.bytes()? });
        std::iter::from_fn(|| (reader.left() > 0).then(|| read(&mut reader)))
            .collect::<Result<_, DecodeError>>()
            .map_err(|_| self.wrong("messages"))
    }
}

/// Iterates over the requests in `bytes`, which must be well-formed parts. Each request's bytes
/// include any idempotency key or origin marker that precedes the request.
pub(crate) fn requests(bytes: &[u8]) -> impl Iterator<Item = (&[u8], Part)> {
    let (mut parts, mut start) = (PartDecoder::bare(bytes, Vec::new()), 0);
    std::iter::from_fn(move || {
        let is_request = |part: &Part| !matches!(part, Part::Once { .. } | Part::Origin { .. });
        let part = std::iter::from_fn(|| parts.next().ok()?).find(is_request)?;
        let end = parts.position();
        Some((bytes.get(std::mem::replace(&mut start, end)..end)?, part))
    })
}

/// Counts the commands in requests that this node has encoded. A transaction counts as one more
/// than its commands.
pub(crate) fn commands_in(bytes: &[u8]) -> usize {
    requests(bytes).map(|(_, part)| part.positions()).sum()
}

/// Validates the requests that a follower has forwarded before they enter the log, because an entry
/// that can't be applied would stop every replica. Returns their number and estimated work.
pub(crate) fn check_forwarded(bytes: &[u8]) -> Result<(usize, WorkEstimate), EntryDecodeError> {
    let mut parts = PartDecoder::bare(bytes, Vec::new());
    let (mut answers, mut work) =
        (0, WorkEstimate { bytes: bytes.len(), ..WorkEstimate::default() });
    let mut named = false;
    while let Some(part) = parts.next()? {
        work.add(WorkEstimate::of(&part, 0));
        let once = matches!(part, Part::Once { .. });
        if named && once {
            return Err(parts.wrong("two consecutive idempotency keys"));
        }
        match part {
            Part::Command(command) if !command.fits() => {
                return Err(parts.wrong("invalid arguments for the command"));
            }
            Part::Transaction { commands, .. } if !commands.iter().all(Command::fits) => {
                return Err(parts.wrong("invalid arguments for the command"));
            }
            Part::Command(_) | Part::Transaction { .. } => answers += 1,
            Part::Once { .. } => {}
            Part::Origin { .. }
            | Part::Housekeep(_)
            | Part::Tried { .. }
            | Part::Attempt { .. } => {
                return Err(parts.wrong("this kind of entry part must not be forwarded"));
            }
        }
        named = once;
    }
    if named {
        Err(parts.wrong("an idempotency key without a command"))
    } else {
        Ok((answers, work))
    }
}

/// Returns whether the single request in `bytes` renews a lease, and has no idempotency key.
pub(crate) fn is_renewal(bytes: &[u8]) -> bool {
    let mut parts = PartDecoder::bare(bytes, Vec::new());
    let Ok(Some(Part::Command(command))) = parts.next() else { return false };
    command.spec.renews_lease(parts.args(&command))
}

/// Checks a blocked command from a member, and returns it with the spans of its arguments.
pub(crate) fn check_waiting(bytes: &[u8]) -> Result<(PartDecoder<'_>, Command), EntryDecodeError> {
    let mut parts = PartDecoder::bare(bytes, Vec::new());
    match parts.next()? {
        Some(Part::Command(command))
            if command.fits()
                && command.spec.is_write()
                && command.spec.flags.has(Flags::BLOCKING)
                && parts.is_at_end() =>
        {
            Ok((parts, command))
        }
        _ => Err(parts.wrong("expected a single blocking write command")),
    }
}

/// Checks that `bytes`, forwarded by a follower, are one read command or one read-only transaction.
/// A write would bypass the log and change only this replica.
pub(crate) fn check_passed(bytes: &[u8]) -> Result<(), EntryDecodeError> {
    let mut parts = PartDecoder::bare(bytes, Vec::new());
    let reads =
        |command: &Command| command.fits() && command.spec.is_read() && command.db < DATABASES;
    match parts.next()? {
        Some(Part::Command(command)) if reads(&command) => {}
        Some(Part::Transaction { watches, commands })
            if watches.is_empty() && commands.iter().all(reads) => {}
        _ => return Err(parts.wrong("expected a read command")),
    }
    if parts.is_at_end() { Ok(()) } else { Err(parts.wrong("more than one read")) }
}

#[cfg(test)]
mod tests;
