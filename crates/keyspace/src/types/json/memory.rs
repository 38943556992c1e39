//! Estimates the memory of a JSON write from its arguments, without parsing them.

use quorate_api::{Args, CommandId as Id};
use quorate_json::limits::DOCUMENT_BYTES_MAX;
use quorate_json::may_match_many;

/// The largest ratio between text and binary form, in either direction: `[]` is stored in nine
/// bytes, and one stored byte can be printed as `\u0000`.
const EXPANSION: u64 = 6;
/// The temporary memory that a merge needs for each member of its patch.
const PATCH_MEMBER_BYTES: usize = 192;
/// The size of the shortest member in text: `"":0,`.
const MEMBER_BYTES_MIN: usize = 5;

/// Returns an upper bound for the new documents and the reply of a write to documents that have
/// `stored_bytes` in total.
pub(crate) fn memory_bound(id: Id, args: Args<'_>, stored_bytes: u64) -> u64 {
    let paths = if id == Id::JsonMset { args.len() / 3 } else { 1 };
    let multiplied = (0..paths).filter(|nth| may_match_many(args.at(2 + 3 * nth))).count() as u64;
    let temporary = match id {
        Id::JsonArrpop if multiplied > 0 => return u64::MAX,
        Id::JsonArrpop => EXPANSION * stored_bytes,
        Id::JsonMerge => (args.at(3).len() / MEMBER_BYTES_MIN * PATCH_MEMBER_BYTES) as u64,
        _ => 0,
    };
    let added = EXPANSION * args.payload_bytes() as u64 + multiplied * DOCUMENT_BYTES_MAX as u64;
    stored_bytes + added + temporary
}

/// Returns the temporary memory for merging the patch with this `text`. Each member has a colon.
pub(super) fn merge_bytes(text: &[u8]) -> usize {
    memchr::memchr_iter(b':', text).count().min(text.len() / MEMBER_BYTES_MIN) * PATCH_MEMBER_BYTES
}
