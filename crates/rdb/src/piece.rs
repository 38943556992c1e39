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
    /// As TYPE says it.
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
pub struct Key {
    /// Its database. A server may have more than Quorate has.
    pub db: u64,
    /// Its name.
    pub name: Vec<u8>,
    /// When it expires, in Unix milliseconds. It may have passed, but it is not 0.
    pub deadline_ms: Option<u64>,
    /// The type of its value.
    pub kind: Kind,
}

/// A part of a value. It is not empty, and a reader ends it when its [`Fill`] is full.
///
/// A stream has any number of `Entries`, then `Counters`, then its groups.
#[derive(Clone, Debug, PartialEq)]
pub enum Piece {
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
    /// What a stream remembers besides its entries.
    Counters(Counters),
    /// A consumer group. A large one is in several pieces that follow each other, and its last
    /// consumer in one piece may be the first in the next.
    Group(Group),
    /// The stream remembers this many requests of `XADD IDMP`. They are not rebuilt.
    Producers(u64),
    /// A whole JSON document.
    Json(Document),
}

/// A field of a hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its name.
    pub name: Vec<u8>,
    /// Its value.
    pub value: Vec<u8>,
    /// When it expires, in Unix milliseconds. It may have passed, but it is not 0.
    pub deadline_ms: Option<u64>,
}

/// The ID of a stream's entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// Its first part.
    pub ms: u64,
    /// Its second part.
    pub seq: u64,
}

impl Id {
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        let [a, b, c, d, e, f, g, h, seq @ ..] = bytes;
        Self { ms: u64::from_be_bytes([a, b, c, d, e, f, g, h]), seq: u64::from_be_bytes(seq) }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// An entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its ID.
    pub id: Id,
    /// Names and values, in turn.
    pub fields: Vec<Vec<u8>>,
}

impl Entry {
    /// True if Redis 8.8 and Valkey 9.1 write one of its texts in another way than all earlier
    /// servers. Neither kind reads it right in a file for the other.
    #[must_use]
    pub fn has_disputed_length(&self) -> bool {
        // A long text has five bytes before it.
        self.fields.iter().any(|text| is_disputed(5 + text.len()))
    }
}

/// What XSETID sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The last ID that was given out.
    pub last: Id,
    /// The highest ID that was deleted.
    pub deleted: Id,
    /// How many entries were ever added.
    pub added: u64,
}

/// A consumer group, with all or some of its consumers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// The last ID that was delivered.
    pub last: Id,
    /// How many entries it has read, if that is known.
    pub read: Option<u64>,
    /// Entries that XNACK has released belong to a consumer with an empty name.
    pub consumers: Vec<Consumer>,
}

/// A consumer, with all or some of its pending entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// Its name.
    pub name: Vec<u8>,
    /// When it last asked, in Unix milliseconds.
    pub seen_ms: u64,
    /// When it last got an entry.
    pub active_ms: Option<u64>,
    /// What it has not acknowledged. The entries themselves may be deleted.
    pub pending: Vec<Pending>,
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The entry's ID.
    pub id: Id,
    /// When it was last delivered, in Unix milliseconds.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub count: u64,
}

impl Piece {
    /// The type of the value that it belongs to.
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

    /// How many elements it has. Those of a group are its consumers and pending entries.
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

    /// The bytes of its names, values, scores and IDs.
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

/// How full a piece is. Applying a full one takes about a millisecond.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fill {
    elements: usize,
    bytes: usize,
}

impl Fill {
    /// The most elements of a piece.
    pub const ELEMENTS_MAX: usize = 1024;
    const BYTES_MAX: usize = 256 * 1024;

    /// Counts an element of this length.
    pub fn add(&mut self, bytes: usize) {
        self.elements += 1;
        self.bytes += bytes;
    }

    /// True when the next element belongs into another piece.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.elements >= Self::ELEMENTS_MAX || self.bytes >= Self::BYTES_MAX
    }
}

/// Shows a name in a message: in quotes, in ASCII, and cut if it is long.
#[derive(Clone, Copy, Debug)]
pub struct Quoted<'a>(pub &'a [u8]);

impl Quoted<'_> {
    pub(crate) const BYTES_MAX: usize = 200;
}

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.split_at_checked(Self::BYTES_MAX) {
            Some((front, [_, ..])) => write!(f, "\"{}\"...", front.escape_ascii()),
            _ => write!(f, "\"{}\"", self.0.escape_ascii()),
        }
    }
}
