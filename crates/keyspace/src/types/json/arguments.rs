//! Parses the arguments that the JSON commands have in common.

use quorate_api::{Args, Reply};
use quorate_json::limits::DOCUMENT_BYTES_MAX;
use quorate_json::{Budget, Document, Path};

use crate::context::number;
use crate::context::stop::EarlyExit;

/// Parses a path, which defaults to the root in the legacy dialect.
pub(super) fn path(text: Option<&[u8]>, budget: &mut Budget) -> Result<Path, EarlyExit> {
    Ok(Path::parse(text.unwrap_or(b"."), budget)?)
}

pub(super) fn document(text: &[u8], budget: &mut Budget) -> Result<Document, EarlyExit> {
    Ok(quorate_json::parse(text, DOCUMENT_BYTES_MAX, budget)?)
}

/// Parses the optional array index in argument `at`.
pub(super) fn index(args: Args<'_>, at: usize) -> Result<Option<i64>, EarlyExit> {
    args.get(at).map(number::parse_or_error).transpose()
}

/// Refuses the FORMAT option of RedisJSON, which would otherwise be mistaken for a legacy path.
pub(super) fn refuse_format(args: Args<'_>, at: usize) -> Result<(), EarlyExit> {
    if at + 1 < args.len() && args.at(at).eq_ignore_ascii_case(b"FORMAT") {
        return Err(
            Reply::err("the FORMAT option is not supported; omit it to use JSON text").into()
        );
    }
    Ok(())
}
