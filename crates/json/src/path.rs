//! Represents paths in both Redis dialects, which share one grammar and differ in their replies.

mod evaluate;
mod parse;
mod syntax;

pub(crate) use self::evaluate::clamp_index;
use self::syntax::{Selector, Step};
use crate::budget::Budget;
use crate::error::{Error, InputExcerpt};
use crate::limits::{MATCHES_MAX, PATH_BYTES_MAX};
use crate::value::Value;

/// The syntax of a path, which determines the shape of a command's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// A path such as `.`, `.a` or `a[0]`. A read replies with the result of the first match, and
    /// a write with the result of the last match of the right type.
    Legacy,
    /// `$`, or a path that starts with `$.` or `$[`. The reply contains one result per match.
    JsonPath,
}

/// A parsed path, which can be evaluated on any number of documents.
#[derive(Clone, Debug)]
pub struct Path {
    text: Vec<u8>,
    dialect: Dialect,
    steps: Vec<Step>,
}

impl Path {
    /// Parses a path in either dialect. Each byte costs one unit, because tokens allocate.
    pub fn parse(text: &[u8], budget: &mut Budget) -> Result<Self, Error> {
        if text.len() > PATH_BYTES_MAX {
            return Err(Error::PathTooComplex);
        }
        budget.charge_visits(text.len())?;
        let dialect = match text {
            [b'$'] | [b'$', b'.' | b'[', ..] => Dialect::JsonPath,
            _ => Dialect::Legacy,
        };
        let steps = parse::parse(text, dialect)?;
        Ok(Self { text: text.to_vec(), dialect, steps })
    }

    /// Returns the path as the client wrote it.
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// Returns the path in `$` notation, as most Redis error messages quote it.
    pub fn excerpt(&self) -> InputExcerpt {
        let prefix: &[u8] = match (self.dialect, self.text()) {
            (Dialect::JsonPath, _) => b"",
            (Dialect::Legacy, b".") => return InputExcerpt::new(b"$"),
            (Dialect::Legacy, [b'.', ..]) => b"$",
            (Dialect::Legacy, _) => b"$.",
        };
        InputExcerpt::new(&[prefix, self.text()].concat())
    }

    /// Returns the dialect in which the path was written.
    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Returns whether the path is `$` or `.`.
    pub fn is_root(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns all matches. A value can match repeatedly, and matches can contain each other.
    pub fn select<'a>(
        &self,
        root: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Vec<Value<'a>>, Error> {
        let matches = evaluate::select(&self.steps, root, MATCHES_MAX + 1, budget)?;
        if matches.len() > MATCHES_MAX {
            return Err(Error::TooManyMatches);
        }
        Ok(matches)
    }

    /// Returns the first match, without searching for further matches.
    pub fn first<'a>(
        &self,
        root: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Option<Value<'a>>, Error> {
        Ok(evaluate::select(&self.steps, root, 1, budget)?.pop())
    }

    /// Returns whether every step is a single name or index.
    pub fn is_static(&self) -> bool {
        self.steps.iter().all(|step| {
            !step.is_recursive
                && matches!(step.selectors.as_slice(), [Selector::Name(_) | Selector::Index(_)])
        })
    }

    /// Returns the last step if it is a single member name.
    pub(crate) fn last_name(&self) -> Option<&[u8]> {
        match self.steps.last()?.selectors.as_slice() {
            [Selector::Name(name)] => Some(name),
            _ => None,
        }
    }

    /// Returns the first match of the path without its last step.
    pub(crate) fn parent<'a>(
        &self,
        root: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Option<Value<'a>>, Error> {
        let Some((_, steps)) = self.steps.split_last() else { return Ok(None) };
        Ok(evaluate::select(steps, root, 1, budget)?.pop())
    }
}

/// Returns false only if the path has no wildcard, union, slice, filter or recursive step.
/// It does not parse the path, so it is cheap enough for estimates.
pub fn may_match_many(path: &[u8]) -> bool {
    path.len() > PATH_BYTES_MAX
        || path.iter().any(|byte| matches!(byte, b'*' | b',' | b':' | b'?'))
        || path.windows(2).any(|pair| pair == b"..")
}
