//! Computes the exact number of versioned keys in a range, avoiding a scan where possible.
//! Kubernetes requires this count with every page of a list.
//!
//! The engine counts the current keys. For an older revision, that count is adjusted by the changes
//! made since the revision. The count at a given revision never changes, so each node caches its
//! most recent counts.

use std::ops::ControlFlow;

use super::layout::{self, Change, ChangeKind};
use super::view::{Order, View, continue_if, visit};
use crate::context::counts::CountCache;
use crate::context::counts::KeySpan;
use crate::context::counts::{COUNT_MIN, RangeCount};
use crate::context::stop::EarlyExit;

/// Scanning a key or a change costs about as much as counting this many keys in memory.
const WALK_COST: i64 = 16;

impl View<'_> {
    /// How many keys `span` has at `revision`.
    pub(super) fn count(&self, span: &KeySpan, revision: i64) -> Result<i64, EarlyExit> {
        let Some(counts) = self.counts else {
            // Within an entry, the current command's changes are not in the history yet. So the
            // history can't correct the current count, and the keys of an old revision are scanned
            // instead.
            return if revision == self.state.revision {
                self.count_present(span)
            } else {
                self.count_by_walking(span.clone(), revision, i64::MAX)
            };
        };
        let keys = match self.count_from_remembered(counts, span, revision)? {
            Some(keys) => keys,
            None => self.count_anew(span, revision)?,
        };
        counts.remember(span.clone(), revision, keys);
        Ok(keys)
    }

    fn count_from_remembered(
        &self,
        counts: &CountCache,
        span: &KeySpan,
        revision: i64,
    ) -> Result<Option<i64>, EarlyExit> {
        if let Some(page) = counts.earlier_page(span, revision) {
            let between = KeySpan { from: page.span.from, to: Some(span.from.clone()) };
            let most = COUNT_MIN.max(page.keys / WALK_COST);
            let passed = self.count_by_walking(between, revision, most)?;
            if passed < most {
                return Ok(Some(page.keys - passed));
            }
        }
        // A worker thread may read an older state than the one in which a count was taken, so use
        // only counts at revisions that this state has.
        let known =
            counts.other_revision(span, revision, [self.state.compacted, self.state.revision]);
        let is_near =
            |known: &RangeCount| (known.revision - revision).abs() <= known.keys / WALK_COST;
        let Some(known) = known.filter(is_near) else { return Ok(None) };
        Ok(Some(known.keys + self.growth(span, known.revision, revision)?))
    }

    fn count_anew(&self, span: &KeySpan, revision: i64) -> Result<i64, EarlyExit> {
        let present = self.count_present(span)?;
        let changes = self.state.revision - revision;
        // If the range has fewer keys than there are changes to read, walking it is cheaper. The
        // walk is bounded, because the range may have been large at `revision`.
        if present < changes {
            let walked = self.count_by_walking(span.clone(), revision, changes)?;
            if walked < changes {
                return Ok(walked);
            }
        }
        Ok(present + self.growth(span, self.state.revision, revision)?)
    }

    fn count_present(&self, span: &KeySpan) -> Result<i64, EarlyExit> {
        if *span.from == [0] && span.to.is_none() {
            return Ok(self.state.keys);
        }
        let [from, to] = span.present();
        Ok(self.reader.count(from.as_slice(), to.as_slice(), &mut || Ok(()))?.cast_signed())
    }

    /// Counts the keys of `span` at `revision` by scanning them, up to `most`.
    fn count_by_walking(&self, span: KeySpan, revision: i64, most: i64) -> Result<i64, EarlyExit> {
        let mut keys = 0;
        self.walk_span(span, revision, Order::Ascending, &mut |_, _| {
            keys += 1;
            Ok(continue_if(keys < most))
        })?;
        Ok(keys)
    }

    /// How many more keys `span` has at the revision `to` than at the revision `from`.
    fn growth(&self, span: &KeySpan, from: i64, to: i64) -> Result<i64, EarlyExit> {
        let [first, end] = [from.min(to), from.max(to)].map(|it| layout::change(it + 1, 0));
        let mut growth = 0;
        visit(
            self.reader,
            [first.as_slice(), end.as_slice()],
            Order::Ascending,
            &mut |_, record| {
                let change = Change::decode(record)?;
                growth += match change.action {
                    ChangeKind::Created if span.contains(change.key) => 1,
                    ChangeKind::Deleted if span.contains(change.key) => -1,
                    _ => 0,
                };
                Ok(ControlFlow::Continue(()))
            },
        )?;
        Ok(if from < to { growth } else { -growth })
    }
}
