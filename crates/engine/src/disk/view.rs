//! Implements the disk engine's view, an immutable point-in-time copy of its state.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;

use super::below::DiskScan;
use super::pin::PinnedTree;
use super::{is_gone, merge};
use crate::engine::{EngineError, FoundValue, Reader, StepCallback, View, Visitor, count_visited};
use crate::gaps::{self, EmptyRange, GapView};
use crate::way::Direction;
use crate::work::{FetchResult, FetchedRange};

/// The maximum number of records, and of their bytes, remembered for [`View::take_fetched`].
const FETCHED_MAX: usize = 4096;
const FETCHED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A frozen copy of the overlays, and a pinned version of the on-disk tree.
pub(super) struct DiskView {
    /// Views of the overlays, newest first.
    layers: Vec<Box<dyn View>>,
    pin: PinnedTree,
    applied: u64,
    epoch: u64,
    fetched: RefCell<(Vec<BaseLookup>, usize)>,
    /// The scanned ranges and their size in bytes, or `None` unless `remember_ranges` was called.
    ranges: Option<RefCell<(Vec<FetchedRange>, usize)>>,
    /// The gaps (ranges without records) that were known when the view was taken or that the view
    /// has found.
    known: GapView,
    found: RefCell<Vec<EmptyRange>>,
    _counted: Arc<()>,
}

/// A key, and its value in the base.
type BaseLookup = (Box<[u8]>, Option<Bytes>);

impl DiskView {
    pub(super) fn new(
        layers: Vec<Box<dyn View>>,
        pin: PinnedTree,
        (applied, epoch): (u64, u64),
        known: GapView,
        counted: Arc<()>,
    ) -> Self {
        Self {
            layers,
            pin,
            applied,
            epoch,
            fetched: RefCell::default(),
            ranges: None,
            known,
            found: RefCell::default(),
            _counted: counted,
        }
    }

    /// Returns another view of the same state. `layers` are new views of its overlays.
    pub(super) fn again(&self, layers: Vec<Box<dyn View>>) -> Self {
        let (at, counted) = ((self.applied, self.epoch), Arc::clone(&self._counted));
        Self::new(layers, self.pin.clone(), at, self.known.clone(), counted)
    }

    /// Remembers the records that a visit has read from the tree, up to the limits.
    fn remember_range(&self, below: DiskScan<'_>) {
        let Some(ranges) = &self.ranges else { return };
        let (ranges, bytes) = &mut *ranges.borrow_mut();
        let (mut count, mut added) = (0, 0);
        let seen = below.into_seen(|key, value| {
            count += 1;
            added += key.len() + value.len();
            count <= FETCHED_MAX && *bytes + added <= FETCHED_BYTES_MAX
        });
        let Some(range) = seen else { return };
        *bytes += added;
        range.add_to(ranges);
    }

    fn visit_either(
        &self,
        pin: &PinnedTree,
        way: Direction,
        range: (&[u8], &[u8]),
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        let layers: Vec<_> = self.layers.iter().map(|layer| &**layer as &dyn Reader).collect();
        let found = self.known.visit_around(way, range, |from, to, trail| {
            let mut below = DiskScan::new(pin, None, way, (from, to));
            if self.ranges.is_some() {
                below.remember(FETCHED_BYTES_MAX);
            }
            let flow = merge::visit(&layers, Some(&mut below), (from, to), trail, visitor)?;
            self.remember_range(below);
            Ok(flow)
        })?;
        for gap in found {
            gaps::add(&mut self.found.borrow_mut(), gap);
        }
        Ok(())
    }

    fn remember(&self, key: &[u8], value: Option<&Bytes>) {
        let mut fetched = self.fetched.borrow_mut();
        let bytes = key.len() + value.map_or(0, Bytes::len);
        if fetched.0.len() < FETCHED_MAX && fetched.1 + bytes <= FETCHED_BYTES_MAX {
            fetched.0.push((key.into(), value.cloned()));
            fetched.1 += bytes;
        }
    }
}

impl Reader for DiskView {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        for layer in &self.layers {
            if let Some(found) = layer.get(key)? {
                return Ok(Some(found).filter(|value| !is_gone(value)));
            }
        }
        let value = self.pin.get(key)?;
        self.remember(key, value.as_ref());
        Ok(value.map(FoundValue::Given))
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(&self.pin, Direction::Up, (from, to), visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(&self.pin, Direction::Back, (from, to), visitor)
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        // Counting needs no values, unless this view saves the scanned ranges for the next batch,
        // which may read their values.
        let pin = if self.ranges.is_some() { self.pin.clone() } else { self.pin.without_values() };
        count_visited(step, |visitor| self.visit_either(&pin, Direction::Up, (from, to), visitor))
    }
}

impl View for DiskView {
    fn applied(&self) -> u64 {
        self.applied
    }

    fn remember_ranges(&mut self) {
        self.ranges.get_or_insert_default();
    }

    fn take_fetched(&mut self) -> FetchResult {
        let (records, _) = std::mem::take(self.fetched.get_mut());
        let ranges = self.ranges.as_mut().map(|ranges| std::mem::take(ranges.get_mut()).0);
        let gaps = std::mem::take(self.found.get_mut());
        FetchResult {
            epoch: self.epoch,
            records,
            ranges: ranges.unwrap_or_default(),
            gaps: (!gaps.is_empty()).then(|| self.known.found(gaps)),
            failed: None,
        }
    }
}
