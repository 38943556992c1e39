//! Defines the operations that each data type must provide for generic commands, such as OBJECT,
//! DUMP and RESTORE, and for RDB exports.

use quorate_api::{Args, CommandId, Kind, OwnedArgs};
use quorate_engine::{EngineError, Reader};
use quorate_rdb::{self as rdb, GroupPart, ValuePiece};

use super::pieces::Cursor;
use super::restoring::{TargetKey, ValueArgs};
use super::{hash, json, list, set, sorted_set, stream, string};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;

/// A result whose only possible error is an engine failure.
pub(crate) type ReadResult<T> = Result<T, EngineError>;
/// The record tags under one object ID, each with the approximate number of records that have the
/// tag.
pub(crate) type RecordTags = Vec<(u8, u64)>;

type ReadHandler = fn(&ReadContext<'_>, CommandId, Args<'_>) -> Option<CommandResult>;

/// The operations of one data type. No field has a default, so a new type can't be forgotten by a
/// generic command.
pub(crate) struct TypeOps {
    /// Runs the read commands of this type, including [`Kind::length_command`]. `None` if a value's
    /// length is simply the length of its payload.
    pub(crate) read: Option<ReadHandler>,
    /// Returns the reply of OBJECT ENCODING.
    pub(crate) encoding: fn(&Record<'_>) -> &'static str,
    /// Returns the tags and counts of the auxiliary records that a large value with this object ID
    /// has in addition to its elements. A type that stores several elements per record also returns
    /// the tag and count of its element records.
    pub(crate) records_beside: fn(&dyn Reader, &Record<'_>, u64) -> ReadResult<RecordTags>,
    /// Builds the reply of KV.CONTENT, from which DUMP is made. A new type should reply in the same
    /// form as a stream.
    pub(crate) content: fn(&ReadContext<'_>, &Record<'_>) -> CommandResult,
    pub(crate) rdb: rdb::Kind,
    /// Returns the number of elements that the value has in an RDB file, or `None` if the export
    /// must first read the whole value to compute the counts that precede the elements.
    pub(crate) rdb_elements: fn(&dyn Reader, &Record<'_>) -> ReadResult<Option<u64>>,
    /// Returns the next chunk of the value for an RDB export, or `None` after the last chunk. A
    /// chunk may be empty.
    pub(crate) next_piece:
        fn(&mut Cursor, &dyn Reader, &Record<'_>) -> ReadResult<Option<ValuePiece>>,
    /// Returns the next part of a stream's consumer groups, once `next_piece` has returned `None`.
    pub(crate) next_group_part:
        fn(&mut Cursor, &dyn Reader, &Record<'_>) -> ReadResult<Option<GroupPart>>,
    /// True if a client may restore these elements. `restore` detects other errors before it
    /// writes.
    pub(crate) are_valid: fn(ValueArgs<'_>) -> bool,
    /// Writes the elements and the deadline of a value.
    pub(crate) restore:
        fn(&mut WriteContext<'_>, TargetKey<'_>, ValueArgs<'_>) -> Result<(), EarlyExit>,
}

impl TypeOps {
    pub(crate) fn of(kind: Kind) -> &'static Self {
        match kind {
            Kind::String => &string::TYPE,
            Kind::List => &list::TYPE,
            Kind::Set => &set::TYPE,
            Kind::Zset => &sorted_set::TYPE,
            Kind::Hash => &hash::TYPE,
            Kind::Stream => &stream::TYPE,
            Kind::Json => &json::TYPE,
        }
    }
}

/// The reply of STRLEN, HLEN or the like for `key`, or `None` if the length is simply that of the
/// payload. The lookup does not count as a keyspace hit.
pub(crate) fn length(on: &ReadContext<'_>, kind: Kind, key: &[u8]) -> Option<CommandResult> {
    let read = TypeOps::of(kind).read?;
    let (args, hits) = (OwnedArgs::new([&b""[..], key]), on.met.hits.get());
    let length = read(on, kind.length_command(), args.as_args());
    on.met.hits.set(hits);
    Some(length.expect("each type answers its own command"))
}
