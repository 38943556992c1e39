//! Evaluates the conditions IFEQ, IFNE, IFDEQ and IFDNE on a string's value, and implements the
//! related commands DELEX, DELIFEQ and DIGEST.

use quorate_api::{Args, Kind, Reply};
use xxhash_rust::xxh3::xxh3_64;

use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};

/// From this cluster format on, SET supports comparisons other than IFEQ.
const COMPARISONS_FORMAT: u64 = 3;

/// IFEQ, IFNE, IFDEQ or IFDNE, with its argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Comparison<'a> {
    with: &'a [u8],
    /// Compare the value's digest instead of the value.
    of_digest: bool,
    wants_equal: bool,
}

impl<'a> Comparison<'a> {
    /// The comparison that `word` names.
    pub(crate) fn parse(word: &[u8], with: &'a [u8]) -> Option<Self> {
        let words = [
            ("IFEQ", false, true),
            ("IFNE", false, false),
            ("IFDEQ", true, true),
            ("IFDNE", true, false),
        ];
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let (_, of_digest, wants_equal) = words.into_iter().find(|(name, ..)| is(name))?;
        Some(Self { with, of_digest, wants_equal })
    }

    /// False if members of a cluster in this format may not support this comparison.
    pub(crate) fn is_known_in(&self, format: u64) -> bool {
        format >= COMPARISONS_FORMAT || (self.wants_equal && !self.of_digest)
    }

    /// True when the condition holds for `value`. A missing value never counts as equal.
    pub(crate) fn holds(&self, value: Option<&[u8]>) -> Result<bool, EarlyExit> {
        let is_equal = match value {
            None => false,
            Some(value) if !self.of_digest => value == self.with,
            Some(_) if self.with.len() != 16 => {
                return Err(Reply::err("must be exactly 16 hexadecimal characters").into());
            }
            Some(value) => digest_of(value).as_bytes().eq_ignore_ascii_case(self.with),
        };
        Ok(is_equal == self.wants_equal)
    }
}

/// The digest of a value. It must be the same hash as in Redis, because clients compute it too.
fn digest_of(value: &[u8]) -> String {
    format!("{:016x}", xxh3_64(value))
}

/// DIGEST key.
pub(crate) fn digest(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let found = on.find_string(args.at(1))?;
    Ok(Reply::bulk_or_nil(found.map(|record| digest_of(record.payload()).into())))
}

/// DELEX key <IFEQ value | IFNE value | IFDEQ digest | IFDNE digest>.
pub(crate) fn delex(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    if args.len() != 4 {
        return Ok(wrong_arity(on.name));
    }
    let place = on.place(args.at(1));
    let Some(old) = on.find(&place)? else { return Ok(Reply::Int(0)) };
    if old.kind() != Kind::String {
        return Ok(Reply::err("Key should be of string type if conditions are specified"));
    }
    let Some(comparison) = Comparison::parse(args.at(2), args.at(3)) else {
        return Ok(Reply::err("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"));
    };
    if !comparison.holds(Some(old.payload()))? {
        return Ok(Reply::Int(0));
    }
    on.remove(&place, old.brief())?;
    Ok(Reply::Int(1))
}

/// DELIFEQ key value.
pub(crate) fn delifeq(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let place = on.place(args.at(1));
    let old = on.find_string(&place)?.filter(|old| old.payload() == args.at(2));
    let Some(old) = old else { return Ok(Reply::Int(0)) };
    on.remove(&place, old.brief())?;
    Ok(Reply::Int(1))
}
