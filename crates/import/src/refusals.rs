//! Detects commands that Redis or Valkey accept but Quorate would reject, based only on their
//! arguments.

use quorate_api::Args;
use quorate_api::command::Spec;
use quorate_api::limits::{DATABASES, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_rdb::document;

use super::commands::{is, number, other_databases};

/// Returns why the cluster would reject the command `spec` with `args`, if it would.
pub(crate) fn of(spec: &Spec, args: Args<'_>) -> Option<String> {
    if !spec.arity_fits(args.len()) {
        Some("wrong number of arguments".to_owned())
    } else if spec.key_positions(args).any(|at| args.at(at).len() > KEY_BYTES_MAX) {
        Some(format!("the key exceeds the limit of {KEY_BYTES_MAX} bytes"))
    } else if let Some(db) = other_databases(args).find(|db| *db >= DATABASES.into()) {
        Some(format!(
            "the command uses database {db}, but Quorate supports only {DATABASES} databases"
        ))
    } else if let Some(bytes) = string_bytes(args).filter(|it| *it > VALUE_BYTES_MAX as u64) {
        Some(format!(
            "the command creates a string of {bytes} bytes, but the limit is {VALUE_BYTES_MAX}"
        ))
    } else if is(args.at(0), "GEOSEARCHSTORE") && has_polygon(args) {
        Some("Quorate does not support BYPOLYGON".to_owned())
    } else {
        json_paths(spec, args).filter(|path| has_regex(path)).find_map(document::path_refusal)
    }
}

/// The paths of a JSON command that writes.
fn json_paths<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let count = match spec.name {
        "JSON.MSET" => usize::MAX,
        "JSON.STRAPPEND" if args.len() == 3 => 0,
        name => usize::from(name.starts_with("JSON.")),
    };
    args.iter_from(2).step_by(3).take(count)
}

/// Returns false if a path certainly has no regular expression, so that it need not be parsed.
fn has_regex(path: &[u8]) -> bool {
    path.windows(2).any(|pair| pair == b"=~")
}

fn has_polygon(args: Args<'_>) -> bool {
    (3..args.len()).any(|at| is(args.at(at), "BYPOLYGON") && !is(args.at(at - 1), "FROMMEMBER"))
}

/// Returns the minimum length of the string after the command has run.
fn string_bytes(args: Args<'_>) -> Option<u64> {
    // An offset such as `#2` means the third field of that width.
    let end_of_field = |at: usize| {
        let (bits, offset) = (number(args.at(at + 1).get(1..)?)?, args.at(at + 2));
        let start = match offset.strip_prefix(b"#") {
            Some(nth) => number(nth)?.saturating_mul(bits),
            None => number(offset)?,
        };
        Some(start.saturating_add(bits).div_ceil(8))
    };
    match args.at(0).to_ascii_uppercase().as_slice() {
        b"SETRANGE" => Some(number(args.at(2))?.saturating_add(args.at(3).len() as u64)),
        b"SETBIT" => Some(number(args.at(2))? / 8 + 1),
        b"BITFIELD" => {
            let is_field = |at: &usize| ["SET", "INCRBY"].iter().any(|it| is(args.at(*at), it));
            (2..args.len()).filter(is_field).filter_map(end_of_field).max()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::OwnedArgs;

    use super::*;

    #[test]
    fn bitfield_get_does_not_count_towards_the_string_length() {
        let args = OwnedArgs::new("BITFIELD b SET u8 8 1 GET u8 400000000".split(' '));
        assert_eq!(string_bytes(args.as_args()), Some(2));
    }
}
