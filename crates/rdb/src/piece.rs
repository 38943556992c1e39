//! Defines keys and pieces. A piece is a bounded chunk of a value, independent of the RDB encoding.

use std::fmt;

use quorate_json::Document;

use crate::format::is_disputed;

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the types of Redis")]
pub enum Kind {
    String,
    List,
    Set,
    Zset,
    Hash,
    Stream,
    Json,
}

impl Kind {
    /// Returns the name that the TYPE command reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::List => "list",
            Self::Set => "set",
            Self::Zset => "zset",
            Self::Hash => "hash",
            Self::Stream => "stream",
            Self::Json => "ReJSON-RL",
        }
    }
}

/// A key without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyMeta {
    /// The key's database number, which may exceed Quorate's highest database.
    pub db: u64,
    /// The key's name.
    pub name: Vec<u8>,
    /// The key's expiry time in Unix milliseconds. It may be in the past, but is never 0.
    pub deadline_ms: Option<u64>,
    /// The type of its value.
    pub kind: Kind,
}

/// A bounded chunk of a value. A piece is never empty, and a reader ends it when its [`PieceSize`]
/// is full.
///
/// A stream has any number of `Entries`, then `Counters`, then its groups.
#[derive(Clone, Debug, PartialEq)]
pub enum ValuePiece {
    /// A whole string.
    String(Vec<u8>),
    /// The next elements of a list.
    List(Vec<Vec<u8>>),
    /// Members of a set.
    Set(Vec<Vec<u8>>),
    /// Members of a sorted set, with their scores.
    Zset(Vec<(Vec<u8>, f64)>),
    /// Fields of a hash.
    Hash(Vec<Field>),
    /// The next entries of a stream.
    Entries(Vec<Entry>),
    /// A stream's metadata.
    Counters(StreamMeta),
    /// A consumer group. A large group spans consecutive pieces, and the last consumer of one piece
    /// may continue in the next.
    Group(Group),
    /// The number of the stream's `XADD IDMP` idempotency records, which are not recreated.
    Producers(u64),
    /// A whole JSON document.
    Json(Document),
}

/// A field of a hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// The field's name.
    pub name: Vec<u8>,
    /// The field's value.
    pub value: Vec<u8>,
    /// The field's expiry time in Unix milliseconds. It may be in the past, but is never 0.
    pub deadline_ms: Option<u64>,
}

/// The ID of a stream's entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    /// The milliseconds part.
    pub ms: u64,
    /// The sequence number.
    pub seq: u64,
}

impl EntryId {
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        let [a, b, c, d, e, f, g, h, seq @ ..] = bytes;
        Self { ms: u64::from_be_bytes([a, b, c, d, e, f, g, h]), seq: u64::from_be_bytes(seq) }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// An entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's ID.
    pub id: EntryId,
    /// The field names and values, alternating.
    pub fields: Vec<Vec<u8>>,
}

impl Entry {
    /// True if a field has a length that Redis 8.8 and Valkey 9.1 encode differently from earlier
    /// servers. Older and newer servers then can't read each other's encoding of this entry.
    #[must_use]
    pub fn has_disputed_length(&self) -> bool {
        // In a listpack, a long string has a five-byte header.
        self.fields.iter().any(|text| is_disputed(5 + text.len()))
    }
}

/// The stream metadata that XSETID sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamMeta {
    /// The last generated ID.
    pub last: EntryId,
    /// The highest ID that was deleted.
    pub deleted: EntryId,
    /// How many entries were ever added.
    pub added: u64,
}

/// A consumer group, with all or some of its consumers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group's name.
    pub name: Vec<u8>,
    /// The last ID that was delivered.
    pub last: EntryId,
    /// The group's `entries-read` counter, if it is known.
    pub read: Option<u64>,
    /// The consumers. Entries that XNACK has released belong to a consumer with an empty name.
    pub consumers: Vec<Consumer>,
}

/// A consumer, with all or some of its pending entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// The consumer's name.
    pub name: Vec<u8>,
    /// The time of the consumer's last attempted interaction, in Unix milliseconds.
    pub seen_ms: u64,
    /// The time at which the consumer last received an entry, in Unix milliseconds.
    pub active_ms: Option<u64>,
    /// The consumer's unacknowledged entries, which may have been deleted from the stream.
    pub pending: Vec<PendingEntry>,
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingEntry {
    /// The entry's ID.
    pub id: EntryId,
    /// The time of the last delivery, in Unix milliseconds.
    pub delivered_ms: u64,
    /// The delivery count.
    pub count: u64,
}

impl ValuePiece {
    /// Returns the type of the value to which this piece belongs.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::String(_) => Kind::String,
            Self::List(_) => Kind::List,
            Self::Set(_) => Kind::Set,
            Self::Zset(_) => Kind::Zset,
            Self::Hash(_) => Kind::Hash,
            Self::Json(_) => Kind::Json,
            Self::Entries(_) | Self::Counters(_) | Self::Group(_) | Self::Producers(_) => {
                Kind::Stream
            }
        }
    }

    /// Returns the number of elements. For a group, counts its consumers and pending entries.
    #[must_use]
    pub fn elements(&self) -> usize {
        match self {
            Self::String(_) | Self::Json(_) => 1,
            Self::List(elements) | Self::Set(elements) => elements.len(),
            Self::Zset(members) => members.len(),
            Self::Hash(fields) => fields.len(),
            Self::Entries(entries) => entries.len(),
            Self::Group(group) => group.consumers.iter().map(|it| 1 + it.pending.len()).sum(),
            Self::Counters(_) | Self::Producers(_) => 0,
        }
    }

    /// Returns the total size of the piece's names, values, scores and IDs.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let of_all = |words: &[Vec<u8>]| words.iter().map(Vec::len).sum::<usize>();
        let of_consumer = |it: &Consumer| it.name.len() + size_of_val(it.pending.as_slice());
        match self {
            Self::String(value) => value.len(),
            Self::Json(document) => document.root().as_bytes().len(),
            Self::List(elements) | Self::Set(elements) => of_all(elements),
            Self::Zset(members) => members.iter().map(|(member, _)| member.len() + 8).sum(),
            Self::Hash(fields) => fields.iter().map(|it| it.name.len() + it.value.len()).sum(),
            Self::Entries(entries) => entries.iter().map(|it| 16 + of_all(&it.fields)).sum(),
            Self::Group(group) => {
                group.name.len() + group.consumers.iter().map(of_consumer).sum::<usize>()
            }
            Self::Counters(_) | Self::Producers(_) => 0,
        }
    }
}

/// Tracks the size of a piece that is being built. Applying a full piece takes about a millisecond.
#[derive(Clone, Copy, Debug, Default)]
pub struct PieceSize {
    elements: usize,
    bytes: usize,
}

impl PieceSize {
    /// The maximum number of elements in a piece.
    pub const ELEMENTS_MAX: usize = 1024;
    const BYTES_MAX: usize = 256 * 1024;

    /// Counts an element of this length.
    pub fn add(&mut self, bytes: usize) {
        self.elements += 1;
        self.bytes += bytes;
    }

    /// True if the next element must start a new piece.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.elements >= Self::ELEMENTS_MAX || self.bytes >= Self::BYTES_MAX
    }
}

/// Formats a name for a message: quoted, escaped to ASCII, and truncated if it is long.
#[derive(Clone, Copy, Debug)]
pub struct QuotedName<'a>(pub &'a [u8]);

impl QuotedName<'_> {
    pub(crate) const BYTES_MAX: usize = 200;
}

impl fmt::Display for QuotedName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.split_at_checked(Self::BYTES_MAX) {
            Some((front, [_, ..])) => write!(f, "\"{}\"...", front.escape_ascii()),
            _ => write!(f, "\"{}\"", self.0.escape_ascii()),
        }
    }
}
