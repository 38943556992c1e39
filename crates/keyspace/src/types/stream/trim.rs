//! Parses and applies the MAXLEN and MINID options, with which XADD and XTRIM trim a stream.

use std::ops::ControlFlow;

use quorate_api::{Args, Reply};
use quorate_engine::EngineError;

use super::OPTIONS_FORMAT;
use super::editing::StreamEditor;
use super::id::{DefaultSeq, Range, StreamId};
use super::reach::count;
use super::references::{GroupStates, RefPolicy};
use super::view::{Order, StreamView};
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::EarlyExit;

/// With `~`, entries are removed in groups of this size, which is that of a node in Redis' tree.
const WHOLE: u64 = 100;
/// The maximum number of entries that `~` removes without a LIMIT.
const LIMIT: u64 = 100 * WHOLE;

/// Which entries to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TrimThreshold {
    /// MAXLEN: remove all entries except this many.
    Length(u64),
    /// MINID: remove the entries before this ID.
    Id(StreamId),
}

/// `MAXLEN | MINID [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TrimOptions {
    bound: Option<TrimThreshold>,
    is_approximate: bool,
    limit: Option<u64>,
    references: Option<RefPolicy>,
    knows_references: bool,
}

impl TrimOptions {
    /// Creates empty trim options for a cluster in this format.
    pub(super) fn in_format(format: u64) -> Self {
        Self { knows_references: format >= OPTIONS_FORMAT, ..Self::default() }
    }

    /// Parses the trim options of XADD or XTRIM, wherever they are among the command's options.
    pub(super) fn of(args: Args<'_>) -> Result<Self, EarlyExit> {
        let (mut trim, mut at) = (Self::in_format(OPTIONS_FORMAT), 2);
        // In XADD, NOMKSTREAM may come before the ID, and fields come after it.
        while let Some(word) = args.get(at).filter(|word| *word != b"*") {
            at = match trim.take_option(args, at)? {
                Some(behind) => behind,
                None if word.eq_ignore_ascii_case(b"NOMKSTREAM") => at + 1,
                None => break,
            };
        }
        Ok(trim)
    }

    /// True if the newest entry stays, whatever its ID.
    pub(super) fn keeps_newest(&self) -> bool {
        matches!(self.bound, None | Some(TrimThreshold::Length(1..)))
    }

    /// Returns the maximum number of entries that trimming may examine.
    pub(super) fn reach(&self) -> u64 {
        let passes_some = self.bound.is_some() && self.references == Some(RefPolicy::Respect);
        if passes_some { u64::MAX } else { self.most() }
    }

    /// Returns the maximum number of entries that trimming may remove.
    fn most(&self) -> u64 {
        match self.limit {
            _ if self.bound.is_none() => 0,
            None if self.is_approximate => LIMIT,
            None | Some(0) => u64::MAX,
            Some(limit) => limit,
        }
    }

    /// Parses the option at argument `at`, if it is a trim option. Returns the index of the next
    /// argument.
    pub(super) fn take_option(
        &mut self,
        args: Args<'_>,
        at: usize,
    ) -> Result<Option<usize>, EarlyExit> {
        let is = |word: &str| args.at(at).eq_ignore_ascii_case(word.as_bytes());
        let (is_length, is_id, is_limit) = (is("MAXLEN"), is("MINID"), is("LIMIT"));
        if args.get(at + 1).is_none() || !(is_length || is_id || is_limit) {
            let is_open = self.knows_references && self.references.is_none();
            let named = RefPolicy::parse(args.at(at)).filter(|_| is_open);
            self.references = self.references.or(named);
            return Ok(named.map(|_| at + 1));
        }
        if is_limit {
            let limit = number::parse_or_error(args.at(at + 1))?;
            let negative = |_| EarlyExit::from(Reply::err("The LIMIT argument must be >= 0."));
            self.limit = Some(u64::try_from(limit).map_err(negative)?);
            return Ok(Some(at + 2));
        }
        if self.bound.is_some() {
            return Err(syntax("MAXLEN and MINID options at the same time are not compatible"));
        }
        let has_sign = args.get(at + 2).is_some() && matches!(args.at(at + 1), b"=" | b"~");
        self.is_approximate = has_sign && args.at(at + 1) == b"~";
        let at = if has_sign { at + 2 } else { at + 1 };
        self.bound = Some(if is_length {
            let length = number::parse_or_error(args.at(at))?;
            let negative = |_| EarlyExit::from(Reply::err("The MAXLEN argument must be >= 0."));
            TrimThreshold::Length(u64::try_from(length).map_err(negative)?)
        } else {
            TrimThreshold::Id(StreamId::parse_strict(args.at(at), DefaultSeq::First)?)
        });
        Ok(Some(at + 1))
    }

    /// Refuses options that contradict each other.
    pub(super) fn check(&self, is_needed: bool) -> Result<(), EarlyExit> {
        if self.bound.is_none() && self.limit.is_some_and(|limit| limit > 0) {
            return Err(syntax("LIMIT cannot be used without specifying a trimming strategy"));
        }
        if self.bound.is_none() && is_needed {
            return Err(syntax("XTRIM must be called with a trimming strategy"));
        }
        if self.limit.is_some() && !self.is_approximate {
            return Err(syntax("LIMIT cannot be used without the special ~ option"));
        }
        Ok(())
    }

    /// Removes entries of `stream`; returns their number.
    pub(super) fn apply(
        &self,
        on: &mut WriteContext<'_>,
        stream: &mut StreamEditor<'_>,
    ) -> Result<u64, EngineError> {
        if let Some(references @ (RefPolicy::Delete | RefPolicy::Respect)) = self.references {
            return self.apply_to_each(on, stream, references);
        }
        let limit = self.most();
        let length = stream.figures.count;
        let too_many = match self.bound {
            None => 0,
            Some(TrimThreshold::Length(length_max)) => length.saturating_sub(length_max),
            // Counting one more than the limit is enough to know that there are more.
            Some(TrimThreshold::Id(id)) => {
                in_front_of(&stream.view(on), id, limit.saturating_add(1))?
            }
        };
        let removed = if !self.is_approximate || (too_many == length && length <= limit) {
            too_many
        } else {
            // Remove whole groups of `WHOLE` entries. Part of the first group may already be gone.
            let gone = stream.figures.added.wrapping_sub(length) % WHOLE;
            let whole = gone.saturating_add(too_many.min(limit)) / WHOLE * WHOLE;
            whole.saturating_sub(gone)
        };
        stream.remove_first(on, removed)?;
        Ok(removed)
    }

    /// Like `apply`, for DELREF and ACKED, which must check each entry against the groups. As in
    /// Redis, `~` is exact here, up to its limit.
    fn apply_to_each(
        &self,
        on: &mut WriteContext<'_>,
        stream: &mut StreamEditor<'_>,
        references: RefPolicy,
    ) -> Result<u64, EngineError> {
        let (too_many, last) = match self.bound {
            None => (0, None),
            Some(TrimThreshold::Length(most)) => {
                (stream.figures.count.saturating_sub(most), Some(StreamId::MAX))
            }
            Some(TrimThreshold::Id(id)) => (u64::MAX, id.previous()),
        };
        let most = too_many.min(self.most());
        let Some(last) = last.filter(|_| most > 0) else { return Ok(0) };
        let (readers, respects) = (GroupStates::of(on, stream)?, references == RefPolicy::Respect);
        let last = if respects { last.min(readers.read_to) } else { last };
        let (mut ids, mut failed) = (Vec::new(), None);
        let range = Range { first: StreamId::MIN, last };
        stream.view(on).visit(range, Order::Forwards, &mut |id, _| {
            match if respects { readers.need(on, id) } else { Ok(false) } {
                Ok(false) => ids.push(id),
                Ok(true) => {}
                Err(error) => failed = Some(error),
            }
            let goes_on = failed.is_none() && (ids.len() as u64) < most;
            if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        failed.map_or(Ok(()), Err)?;
        if respects {
            // Remove in reverse, so that the stream's new first entry is searched for only once.
            ids.iter().rev().try_for_each(|id| stream.remove(on, *id).map(drop))?;
        } else {
            readers.forget(on, &ids)?;
            stream.remove_first(on, ids.len() as u64)?;
        }
        Ok(ids.len() as u64)
    }
}

/// Counts the entries with IDs below `id`, up to `most`.
fn in_front_of(stream: &StreamView<'_>, id: StreamId, most: u64) -> Result<u64, EngineError> {
    if id > stream.figures.last {
        return Ok(stream.figures.count.min(most));
    }
    let Some(last) = id.previous() else { return Ok(0) };
    count(stream, Range { first: StreamId::MIN, last }, most)
}

fn syntax(text: &str) -> EarlyExit {
    Reply::err(format!("syntax error, {text}")).into()
}
