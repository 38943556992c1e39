//! Compares command arguments, parses them as database numbers, and formats them for error
//! messages.

use quorate_api::limits::DATABASES;
use quorate_api::{Args, CommandId, Reply, Spec, glob};

use crate::decode::integer;

/// True if `argument` is the option `name`, in any case.
pub(crate) fn is(argument: &[u8], name: &str) -> bool {
    argument.eq_ignore_ascii_case(name.as_bytes())
}

/// True when the name of a command or setting, which is in lower case, matches `pattern` in any
/// case.
pub(crate) fn fits_name(pattern: &[u8], name: &str) -> bool {
    // Limits the CPU time that a client's pattern can consume.
    const PATTERN_BYTES_MAX: usize = 1024;
    pattern.len() <= PATTERN_BYTES_MAX
        && glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes())
}

/// Lossy text of an argument, for error messages.
pub(crate) fn shown(argument: &[u8]) -> String {
    String::from_utf8_lossy(argument.get(..128).unwrap_or(argument)).into_owned()
}

/// Parses `argument` as a database index.
pub(crate) fn database(argument: &[u8]) -> Result<u8, Reply> {
    let number = integer(argument).ok_or_else(Reply::not_an_integer)?;
    if i32::try_from(number).is_err() {
        let (low, high) = (i32::MIN, i32::MAX);
        let text = format!("value is out of range, value must between {low} and {high}");
        return Err(Reply::err(text));
    }
    u8::try_from(number)
        .ok()
        .filter(|db| *db < DATABASES)
        .ok_or_else(|| Reply::err("DB index is out of range"))
}

/// Returns whether this is MEMORY STATS or DOCTOR, which run locally although MEMORY is a read.
pub(crate) fn is_about_node(spec: &Spec, args: Args<'_>) -> bool {
    spec.id == CommandId::Memory && (is(args.at(1), "STATS") || is(args.at(1), "DOCTOR"))
}
