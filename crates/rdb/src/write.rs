//! Encodes values as RDB files and DUMP payloads. It uses the plain encodings, which every server
//! that supports the data type can read.

mod file;
mod joiner;
pub(crate) mod listpack;
mod stream;
mod value;

use quorate_api::backup::Target;

pub use file::Writer;
pub use joiner::FileMerger;
pub use stream::GroupPart;
pub use value::ValueSummary;

use self::value::Encoder;
use crate::crc;
use crate::format::{LENGTH_32_BITS, LENGTH_64_BITS, form};
use crate::piece::{QuotedName, ValuePiece};

/// The error for a key whose value the RDB format of the [`Target`] cannot represent.
#[derive(Debug, thiserror::Error)]
#[error("key {} of database {db} has {what}", QuotedName(name))]
pub struct UnsupportedValue {
    db: u64,
    name: Vec<u8>,
    what: &'static str,
}

/// Encodes all `pieces` of a value as a DUMP payload, with the oldest RDB version that supports its
/// encoding.
#[must_use]
pub fn dump(pieces: &[ValuePiece]) -> Vec<u8> {
    let mut value_summary = ValueSummary::default();
    pieces.iter().for_each(|piece| value_summary.add(piece));
    let target =
        if value_summary.lacks_form(Target::Any).is_some() { Target::Redis } else { Target::Any };
    let mut encoder = Encoder::new(value_summary, target);
    let mut out = vec![encoder.form()];
    let version = match encoder.form() {
        form::ZSET | form::MODULE => 8,
        form::STREAM_2 => 10,
        form::STREAM_3 => 11,
        form::HASH_WITH_DEADLINES => 12,
        _ => 6,
    };
    encoder.begin(&mut out);
    pieces.iter().for_each(|piece| encoder.piece(piece, &mut out));
    encoder.end(&mut out);
    framed(out, version)
}

/// Appends the version and the checksum to `content`, which makes it a DUMP payload.
pub(crate) fn framed(mut content: Vec<u8>, version: u16) -> Vec<u8> {
    content.extend(version.to_le_bytes());
    content.extend(crc::update(0, &content).to_le_bytes());
    content
}

/// Appends a number in RDB's length encoding.
pub(crate) fn put_number(out: &mut Vec<u8>, number: u64) {
    let [.., high, low] = number.to_be_bytes();
    match u32::try_from(number) {
        Ok(0..0x40) => out.push(low),
        Ok(0x40..0x4000) => out.extend([0x40 | high, low]),
        Ok(number) => {
            out.push(LENGTH_32_BITS);
            out.extend(number.to_be_bytes());
        }
        Err(_) => {
            out.push(LENGTH_64_BITS);
            out.extend(number.to_be_bytes());
        }
    }
}

pub(crate) fn put_string(out: &mut Vec<u8>, value: &[u8]) {
    put_number(out, value.len() as u64);
    out.extend_from_slice(value);
}
