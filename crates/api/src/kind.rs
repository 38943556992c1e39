//! The types of keys: their numbers in records, their names, and the commands that read them.

use crate::command::CommandId as Id;

/// The type of a key. Records hold its number, so that never changes.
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
}

impl Kind {
    /// All types, in the order in which messages list them.
    pub const ALL: [Self; 6] =
        [Self::String, Self::Hash, Self::List, Self::Set, Self::Zset, Self::Stream];

    /// The type with this number.
    #[inline]
    pub fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// The type with this name, in any case.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// What TYPE answers.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// The command that reads the whole value. A user who may run it may see the value.
    pub fn content_command(self) -> Id {
        self.row().1
    }

    /// The command that answers the length of the value.
    pub fn length_command(self) -> Id {
        self.row().2
    }

    fn row(self) -> (&'static str, Id, Id) {
        match self {
            Self::String => ("string", Id::Get, Id::Strlen),
            Self::List => ("list", Id::Lrange, Id::Llen),
            Self::Set => ("set", Id::Smembers, Id::Scard),
            Self::Zset => ("zset", Id::Zrange, Id::Zcard),
            Self::Hash => ("hash", Id::Hgetall, Id::Hlen),
            Self::Stream => ("stream", Id::Xrange, Id::Xlen),
        }
    }
}
