//! Converts JSON documents to and from the module values of RedisJSON and Valkey JSON.
//!
//! ```text
//! module ID and encoding version | 5 | a string | 0
//! ```
//!
//! The string contains JSON text in version 3, and CBOR in version 4. Only version 3 is written,
//! because every server with a JSON module loads it.

mod cbor;

pub use quorate_json::may_match_many;
use quorate_json::{Budget, Document, Path, PrintOptions};

use crate::error::Cause;
use crate::format::{LENGTH_64_BITS, form, module};
use crate::piece::ValuePiece;

/// Parses JSON text into a `ValuePiece` that contains the whole document.
///
/// # Errors
/// The text is not JSON, or exceeds a limit.
pub fn parse(text: &[u8]) -> Result<ValuePiece, Cause> {
    let parsed = quorate_json::parse(text, usize::MAX, &mut Budget::default());
    parsed
        .map(ValuePiece::Json)
        .map_err(|error| Cause::Unsupported(format!("this document: {error}")))
}

/// Parses the CBOR of RedisJSON 8.8 into a `ValuePiece` that contains the whole document.
pub(crate) fn parse_cbor(bytes: &[u8]) -> Result<ValuePiece, Cause> {
    parse(&cbor::to_json(bytes)?)
}

/// Returns why Quorate rejects a JSON path, or `None` if the path is supported.
#[must_use]
pub fn path_refusal(path: &[u8]) -> Option<String> {
    Path::parse(path, &mut Budget::default()).err().map(|error| error.to_string())
}

/// Returns the compact JSON text of a document, as `JSON.GET` does.
///
/// # Panics
/// Never: the limits on text and work are high enough for every document.
#[must_use]
pub fn text(document: &Document) -> Vec<u8> {
    quorate_json::print(document.root(), PrintOptions::default(), &mut Budget::default())
        .expect("every document can be printed")
}

/// Returns true if a DUMP payload contains a document in an encoding that can't be read.
#[must_use]
pub fn has_unknown_encoding(payload: &[u8]) -> bool {
    let id = payload.strip_prefix(&[form::MODULE, LENGTH_64_BITS]).and_then(<[u8]>::first_chunk);
    id.is_some_and(|id| unknown_encoding(u64::from_be_bytes(*id)).is_some())
}

/// Returns the encoding version if the module ID belongs to a document that can't be read.
pub(crate) fn unknown_encoding(id: u64) -> Option<u64> {
    let is_document = id / module::VERSIONS == module::JSON_TEXT / module::VERSIONS;
    let is_known = matches!(id, module::JSON_TEXT | module::JSON_CBOR);
    (is_document && !is_known).then_some(id % module::VERSIONS)
}
