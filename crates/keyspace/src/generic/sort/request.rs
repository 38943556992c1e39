//! Parses the arguments of SORT and SORT_RO.

use std::ops::Range;

use quorate_api::{Args, Reply};

use super::pattern::Pattern;
use crate::context::number;
use crate::context::stop::EarlyExit;

/// The arguments after the key.
pub(super) struct Request<'a> {
    /// The pattern for the weights; `None` if elements are sorted by their own value.
    pub(super) by: Option<Pattern<'a>>,
    /// The elements keep the order of the collection.
    pub(super) is_unsorted: bool,
    pub(super) is_descending: bool,
    /// Compares bytes, not numbers.
    pub(super) is_text: bool,
    /// The patterns for the returned values. If there are none, the elements are returned.
    pub(super) get: Vec<Pattern<'a>>,
    limit: [i64; 2],
}

impl<'a> Request<'a> {
    /// Parses the arguments; SORT_RO may not store.
    pub(super) fn parse(args: Args<'a>, may_store: bool) -> Result<Self, EarlyExit> {
        let mut request = Self {
            by: None,
            is_unsorted: false,
            is_descending: false,
            is_text: false,
            get: Vec::new(),
            limit: [0, -1],
        };
        let mut rest = args.iter_from(2);
        while let Some(word) = rest.next() {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            if is("ASC") || is("DESC") {
                request.is_descending = is("DESC");
            } else if is("ALPHA") {
                request.is_text = true;
            } else if is("LIMIT") && rest.len() >= 2 {
                for number in &mut request.limit {
                    *number = number::parse_or_error(rest.next().unwrap_or_default())?;
                }
            } else {
                // All other options have one argument.
                match rest.next() {
                    Some(text) if is("BY") => {
                        let pattern = Pattern::parse(text);
                        // A pattern without a key means "do not sort", and later patterns do not
                        // change that.
                        request.is_unsorted |= !pattern.names_keys();
                        request.by = Some(pattern);
                    }
                    Some(text) if is("GET") => request.get.push(Pattern::parse(text)),
                    // The caller reads the destination itself.
                    Some(_) if may_store && is("STORE") => {}
                    _ => return Err(Reply::syntax().into()),
                }
            }
        }
        Ok(request)
    }

    /// The range of requested elements, out of `count`.
    pub(super) fn range(&self, count: u64) -> Range<usize> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let [skipped, taken] = self.limit;
        let first = usize::try_from(skipped.max(0)).unwrap_or(usize::MAX).min(count);
        let taken = usize::try_from(taken).unwrap_or(usize::MAX);
        first..first.saturating_add(taken).min(count)
    }
}
