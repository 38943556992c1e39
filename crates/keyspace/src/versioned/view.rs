//! Reads versioned keys as they were at a given revision, by combining the current records with the
//! history.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::versioned::{KeyRange, KeyValue, Refusal};
use quorate_engine::{EngineError, FoundValue, Reader};

use super::layout;
use crate::context::counts::CountCache;
use crate::context::counts::KeySpan;
use crate::context::stop::EarlyExit;
use crate::layout::space::KeyBuf;
use crate::layout::versioned_state::State;

/// The number of keys in the first and in the largest batch (window) of a scan at an old revision.
const WINDOW_MIN: usize = 16;
const WINDOW_MAX: usize = 256;
/// After this many records in the history of one key, a walk jumps over the rest.
const RUN_MAX: usize = 16;
/// The memory that a key takes in a reply, besides its own bytes. All members must count alike.
const KEY_VALUE_BYTES: usize = 320;

/// The order of a walk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// Whether a scan continues.
pub(super) type VisitResult = Result<ControlFlow<()>, EarlyExit>;
/// Receives keys with their records.
pub(super) type Visitor<'a> = &'a mut dyn FnMut(&[u8], &FoundValue<'_>) -> VisitResult;

/// Continues a scan while `condition` holds.
pub(super) fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

/// Visits the records from `from` up to `to`. Returns true if the visitor stopped the walk.
pub(super) fn visit(
    reader: &dyn Reader,
    [from, to]: [&[u8]; 2],
    order: Order,
    visitor: Visitor<'_>,
) -> Result<bool, EarlyExit> {
    let mut flow = Ok(ControlFlow::Continue(()));
    let mut each = |key: &[u8], record: &FoundValue<'_>| {
        flow = visitor(key, record);
        continue_if(matches!(flow, Ok(ControlFlow::Continue(()))))
    };
    match order {
        _ if from >= to => {}
        Order::Ascending => reader.visit(from, to, &mut each)?,
        Order::Descending => reader.visit_back(from, to, &mut each)?,
    }
    flow.map(|flow| flow.is_break())
}

/// Visits all records that begin with `prefix`, and passes each key to `visitor` without the
/// prefix.
pub(super) fn visit_prefix(
    reader: &dyn Reader,
    prefix: &KeyBuf,
    visitor: Visitor<'_>,
) -> Result<(), EarlyExit> {
    let skipped = prefix.as_slice().len();
    let mut each = |key: &[u8], record: &FoundValue<'_>| {
        visitor(key.get(skipped..).unwrap_or_default(), record)
    };
    visit(reader, [prefix.as_slice(), &prefix.end()], Order::Ascending, &mut each).map(drop)
}

/// Keys with their records at some revision. An empty record says that the key was absent.
type KeyBatch = BTreeMap<Vec<u8>, Bytes>;

/// The versioned keys, for reading.
pub(super) struct View<'a> {
    pub(super) reader: &'a dyn Reader,
    pub(super) state: State,
    /// The node's cache of the number of keys in ranges. `None` while a log entry is executed,
    /// because the entry's state may never be committed.
    pub(super) counts: Option<&'a CountCache>,
    /// Adds bytes to the size of the reply, and aborts the command if the reply exceeds its limit.
    pub(super) keep: &'a dyn Fn(usize) -> Result<(), EarlyExit>,
}

impl View<'_> {
    /// Resolves and validates the revision that a request specifies.
    pub(super) fn revision(&self, asked: i64) -> Result<i64, Refusal> {
        let State { revision, compacted, .. } = self.state;
        match asked {
            // The current revision can be read even if its own changes are compacted.
            _ if asked <= 0 || asked == revision => Ok(revision),
            _ if asked > revision => Err(Refusal::FutureRevision),
            _ if asked < compacted => Err(self.compacted()),
            _ => Ok(asked),
        }
    }

    pub(super) fn compacted(&self) -> Refusal {
        Refusal::Compacted { revision: self.state.compacted.max(0) }
    }

    /// Adds the size of `kv` to the size of the reply. Fails if the reply exceeds its limit.
    pub(super) fn keep_key(&self, kv: &KeyValue) -> Result<(), EarlyExit> {
        (self.keep)(size_of_key(kv))
    }

    /// The record of `key` at `revision`.
    pub(super) fn get(
        &self,
        key: &[u8],
        revision: i64,
    ) -> Result<Option<FoundValue<'_>>, EngineError> {
        let present = self.reader.get(layout::present(key).as_slice())?;
        let changed = present.as_ref().map(layout::KeyHeader::of).transpose()?;
        if revision == self.state.revision || changed.is_some_and(|it| it.mod_revision <= revision)
        {
            return Ok(present);
        }
        // A key that is changed often was most likely replaced by the next revision, and a lookup
        // is much cheaper than a search on a disk.
        let replaced = match self.reader.get(layout::past(key, revision + 1).as_slice())? {
            None => self.replaced_after(key, revision)?.map(FoundValue::Given),
            next => next,
        };
        Ok(replaced.or(present).filter(|record| !record.is_empty()))
    }

    /// Returns the record that the first change of `key` after `revision` has replaced.
    fn replaced_after(&self, key: &[u8], revision: i64) -> Result<Option<Bytes>, EngineError> {
        let from = layout::past(key, revision + 1);
        let found = self.reader.first(from.as_slice(), &layout::past_of(key).end())?;
        Ok(found.map(|(_, record)| record))
    }

    /// Visits the keys of `range` as they were at `revision`.
    pub(super) fn walk(
        &self,
        range: &KeyRange,
        revision: i64,
        order: Order,
        visitor: Visitor<'_>,
    ) -> Result<(), EarlyExit> {
        if !range.is_single() {
            return self.walk_span(KeySpan::of(range), revision, order, visitor);
        }
        let found = self.get(&range.key, revision)?;
        found.map_or(Ok(()), |record| visitor(&range.key, &record).map(drop))
    }

    /// Like [`View::walk`], for a `KeySpan`. An old revision is read in batches (windows) that end
    /// once either the current records or the history have yielded enough keys. The cost of one
    /// page of a paginated read thus depends only on the keys in that page's part of the range.
    pub(super) fn walk_span(
        &self,
        mut span: KeySpan,
        revision: i64,
        order: Order,
        visitor: Visitor<'_>,
    ) -> Result<(), EarlyExit> {
        if revision == self.state.revision {
            return self.visit_present(&span, order, visitor).map(drop);
        }
        let mut size = WINDOW_MIN;
        while !span.is_empty() {
            let (mut window, mut part) = (KeyBatch::new(), span.clone());
            let is_full = self.visit_present(&span, order, &mut |key, record| {
                window.insert(key.to_vec(), record.to_bytes());
                Ok(continue_if(window.len() < size))
            })?;
            if is_full {
                end_with_last(&mut part, &window, order);
            }
            let mut replaced = self.replaced_in(&part, revision, order, size)?;
            if replaced.len() >= size {
                end_with_last(&mut part, &replaced, order);
            }
            window.append(&mut replaced);
            let mut keys = window.iter().filter(|(key, it)| part.contains(key) && !it.is_empty());
            while let Some((key, record)) =
                if order == Order::Ascending { keys.next() } else { keys.next_back() }
            {
                if visitor(key, &FoundValue::Lent(record))?.is_break() {
                    return Ok(());
                }
            }
            match (order, part.to) {
                (Order::Ascending, None) => break,
                (Order::Ascending, Some(to)) => span.from = to,
                (Order::Descending, _) => span.to = Some(part.from),
            }
            size = WINDOW_MAX.min(2 * size);
        }
        Ok(())
    }

    fn visit_present(
        &self,
        span: &KeySpan,
        order: Order,
        visitor: Visitor<'_>,
    ) -> Result<bool, EarlyExit> {
        let [from, to] = span.present();
        visit(self.reader, [from.as_slice(), to.as_slice()], order, &mut |key, record| {
            visitor(key.get(1..).unwrap_or_default(), record)
        })
    }

    /// The first `size` keys of `span` that have changed after `revision`, as they were then.
    fn replaced_in(
        &self,
        span: &KeySpan,
        revision: i64,
        order: Order,
        size: usize,
    ) -> Result<KeyBatch, EarlyExit> {
        let [mut from, mut to] = span.past().map(|bound| bound.as_slice().to_vec());
        let mut replaced = KeyBatch::new();
        loop {
            // The key whose history is being walked, and how many of its records were seen.
            let (mut prefix, mut run) = (Vec::new(), 0);
            visit(self.reader, [&from, &to], order, &mut |record_key, record| {
                let (of_key, changed) = layout::parts_of_past(record_key)?;
                if of_key != prefix {
                    if replaced.len() >= size {
                        return Ok(ControlFlow::Break(()));
                    }
                    of_key.clone_into(&mut prefix);
                    run = 0;
                }
                if changed > revision {
                    let kept = replaced.entry(layout::key_of_past(of_key));
                    // Keep the key's history record with the lowest revision. That record comes
                    // first when walking forwards, and last when walking backwards.
                    if order == Order::Ascending {
                        kept.or_insert_with(|| record.to_bytes());
                    } else {
                        *kept.or_default() = record.to_bytes();
                    }
                }
                run += 1;
                Ok(continue_if(run < RUN_MAX))
            })?;
            if run < RUN_MAX {
                return Ok(replaced);
            }
            let key = layout::key_of_past(&prefix);
            match order {
                Order::Ascending => from = layout::past_of(&key).end(),
                Order::Descending => to = prefix,
            }
            replaced.extend(self.replaced_after(&key, revision)?.map(|record| (key, record)));
        }
    }
}

/// Shortens `span`, so that a walk ends with the last key of `window`.
fn end_with_last(span: &mut KeySpan, window: &KeyBatch, order: Order) {
    match (order, window.first_key_value(), window.last_key_value()) {
        (Order::Ascending, _, Some((last, _))) => span.to = Some(layout::after(last)),
        (Order::Descending, Some((first, _)), _) => span.from = first.clone().into(),
        _ => {}
    }
}

/// The memory that a key takes in a reply.
pub(super) fn size_of_key(kv: &KeyValue) -> usize {
    KEY_VALUE_BYTES + kv.key.len() + kv.value.len()
}
