//! Provides the string operations that generic commands such as OBJECT and DUMP require.

use quorate_api::Kind;
use quorate_rdb::{self as rdb, ValuePiece};

use crate::context::number;
use crate::context::stop::wrong_type;
use crate::layout::record::{Encoding, Record};
use crate::types::data_type::TypeOps;

pub(crate) const TYPE: TypeOps = TypeOps {
    read: None,
    encoding,
    records_beside: |_, _, _| Ok(Vec::new()),
    content: |on, record| Ok(record.reply(on.copies)),
    rdb: rdb::Kind::String,
    rdb_elements: |_, _| Ok(Some(1)),
    next_piece: |cursor, _, record| {
        cursor.is_over = true;
        Ok(Some(ValuePiece::String(record.payload().to_vec())))
    },
    next_group_part: |_, _, _| Ok(None),
    are_valid: |_| false,
    restore: |_, _, _| Err(wrong_type()),
};

/// Up to this many bytes a string is "embstr" in Redis.
const EMBSTR_BYTES_MAX: usize = 44;

/// The string's value as an integer, if Redis would store it with the `int` encoding.
pub(crate) fn integer(record: &Record<'_>) -> Option<i64> {
    let counts = record.kind() == Kind::String && record.head().encoding == Encoding::Auto;
    if counts && !record.is_long_string() { number::parse(record.payload()) } else { None }
}

fn encoding(record: &Record<'_>) -> &'static str {
    if integer(record).is_some() {
        "int"
    } else if record.head().encoding != Encoding::Raw && record.payload_len() <= EMBSTR_BYTES_MAX {
        "embstr"
    } else {
        "raw"
    }
}
