//! Implements HSCAN, SSCAN and ZSCAN, and parses the cursors and options that they share with SCAN.

use quorate_api::encoded::ReplyShape;
use quorate_api::{Args, Kind, Reply};
use quorate_engine::{EngineError, FoundValue};

use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::glob;
use crate::layout::list_reply::ListReplyBuilder;
use crate::types::dictionary::CollectionView;

/// How many index entries a call reads by default (as Redis).
const COUNT_DEFAULT: usize = 10;

/// From this cluster format on, NOVALUES and NOSCORES are supported within an entry, too.
const ONLY_NAMES_FORMAT: u64 = 3;

/// The options of SCAN.
pub(crate) struct Options<'a> {
    pub(crate) count: usize,
    pattern: Option<glob::Pattern<'a>>,
    kind: Option<TypeFilter>,
    /// NOVALUES or NOSCORES.
    only_names: bool,
}

/// The argument of TYPE.
#[derive(Clone, Copy)]
enum TypeFilter {
    Kind(Kind),
    /// A type that doesn't exist: no key has it.
    Unknown,
}

impl<'a> Options<'a> {
    /// Parses the options after the cursor; `of` is the type whose elements are scanned, if any.
    pub(crate) fn parse(
        on: &ReadContext<'_>,
        mut rest: impl Iterator<Item = &'a [u8]>,
        of: Option<Kind>,
    ) -> Result<Self, EarlyExit> {
        let mut options =
            Self { count: COUNT_DEFAULT, pattern: None, kind: None, only_names: false };
        while let Some(word) = rest.next() {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            let only_names = match of {
                Some(Kind::Hash) => is("NOVALUES"),
                Some(Kind::Zset) => is("NOSCORES"),
                _ => false,
            };
            if only_names && on.may_answer_as_in(ONLY_NAMES_FORMAT)? {
                options.only_names = true;
                continue;
            }
            let value = rest.next().ok_or_else(Reply::syntax)?;
            if is("COUNT") {
                let count = number::parse_or_error(value)?;
                if count < 1 {
                    return Err(Reply::syntax().into());
                }
                options.count = usize::try_from(count).unwrap_or(usize::MAX);
            } else if is("MATCH") {
                options.pattern = (value != b"*").then(|| glob::Pattern::new(value));
            } else if of.is_none() && is("TYPE") {
                let kind = Kind::from_name(value);
                options.kind = Some(kind.map_or(TypeFilter::Unknown, TypeFilter::Kind));
            } else {
                return Err(Reply::syntax().into());
            }
        }
        Ok(options)
    }

    /// True when `name` matches the pattern, or there is none.
    fn matches(&self, on: &ReadContext<'_>, name: &[u8]) -> Result<bool, EngineError> {
        self.pattern.as_ref().map_or(Ok(true), |pattern| on.matches(pattern, name))
    }

    /// True when `key` matches the options.
    pub(crate) fn admits(&self, on: &ReadContext<'_>, key: &[u8]) -> Result<bool, EngineError> {
        if !self.matches(on, key)? {
            return Ok(false);
        }
        // If there are no expiries and no TYPE option, the index has enough information.
        if self.kind.is_none() && on.row().expiring == 0 {
            return Ok(true);
        }
        let Some(record) = on.peek(key)? else { return Ok(false) };
        Ok(match self.kind {
            None => true,
            Some(TypeFilter::Kind(kind)) => record.kind() == kind,
            Some(TypeFilter::Unknown) => false,
        })
    }
}

/// Parses a cursor as Redis does (`strtoul`): an empty text is 0, there may be a sign, and negative
/// numbers count back from the end of all positions.
pub(crate) fn cursor(text: &[u8]) -> Option<u64> {
    let (negative, digits) = match text {
        [] => return Some(0),
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
    Some(if negative { number.wrapping_neg() } else { number })
}

/// HSCAN, SSCAN, ZSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES | NOSCORES]. `take` adds
/// an element's name to the reply, and its value if that is wanted.
pub(crate) fn elements(
    on: &ReadContext<'_>,
    args: Args<'_>,
    kind: Kind,
    take: impl Fn(&[u8], Option<&FoundValue<'_>>, &mut ListReplyBuilder<'_>) -> Result<(), EngineError>,
) -> CommandResult {
    let cursor = cursor(args.at(2)).ok_or_else(|| Reply::err("invalid cursor"))?;
    let options = Options::parse(on, args.iter_from(3), Some(kind))?;
    let (mut found, mut next) = (on.list_reply(ReplyShape::Array), 0);
    if let Some(record) = on.find_kind(args.at(1), kind)? {
        let mut add = |name: &[u8], value: &FoundValue<'_>| {
            if !options.matches(on, name)? {
                return Ok(());
            }
            take(name, (!options.only_names).then_some(value), &mut found)
        };
        let mut added = Ok(());
        next = CollectionView::of(on.reader, &record)?.page(
            cursor,
            options.count,
            &mut |name, value| {
                if let Err(error) = add(name, value) {
                    added = Err(error);
                }
            },
        )?;
        added?;
    }
    Ok(Reply::Array(vec![Reply::Bulk(next.to_string().into()), found.finish()]))
}
