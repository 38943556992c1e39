//! Defines the Redis data types, with their stored numbers, their names and the commands that read
//! them.

use crate::command::CommandId as Id;

/// The data type of a key. The discriminants are stored in records and must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[expect(missing_docs, reason = "the types of Redis")]
pub enum Kind {
    String = 1,
    List = 2,
    Set = 3,
    Zset = 4,
    Hash = 5,
    Stream = 6,
    Json = 7,
}

impl Kind {
    /// All types, in the order in which messages list them.
    pub const ALL: [Self; 7] =
        [Self::String, Self::Hash, Self::List, Self::Set, Self::Zset, Self::Stream, Self::Json];

    /// The type with this number.
    #[inline]
    pub fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// Parses a type name, ignoring case.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// Returns the type's name as reported by the TYPE command.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// Returns the command that reads a whole value of this type. A user may view the value if the
    /// ACL allows this command.
    pub fn content_command(self) -> Id {
        self.row().1
    }

    /// Returns the command that reports the length of a value of this type. No command reports
    /// the length of a document from its key alone, so documents use their content command.
    pub fn length_command(self) -> Id {
        self.row().2
    }

    /// Returns the first cluster format whose state may contain this type.
    pub const fn format(self) -> u64 {
        match self {
            Self::String => 1,
            Self::List | Self::Set | Self::Zset | Self::Hash | Self::Stream => 2,
            Self::Json => 5,
        }
    }

    fn row(self) -> (&'static str, Id, Id) {
        match self {
            Self::String => ("string", Id::Get, Id::Strlen),
            Self::List => ("list", Id::Lrange, Id::Llen),
            Self::Set => ("set", Id::Smembers, Id::Scard),
            Self::Zset => ("zset", Id::Zrange, Id::Zcard),
            Self::Hash => ("hash", Id::Hgetall, Id::Hlen),
            Self::Stream => ("stream", Id::Xrange, Id::Xlen),
            Self::Json => ("ReJSON-RL", Id::JsonGet, Id::JsonGet),
        }
    }
}
