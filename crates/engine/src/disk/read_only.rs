//! Provides a read-only copy of a disk engine's state for use while the engine is on another
//! thread.
//!
//! The copy shares the in-memory overlays and pins the on-disk tree. The caches stay with the
//! engine, so any record outside the overlays needs a disk read. Results of background work that
//! completes in the meantime are processed when the engine returns.

use std::sync::Arc;

use super::base::DiskTree;
use super::view::DiskView;
use super::{DiskEngine, is_gone, merge};
use crate::engine::{DeferReason, Engine, EngineError, FoundValue, Reader, View, Visitor};
use crate::gaps::GapView;
use crate::read_only::ReadOnlyBackend;
use crate::way::Direction;

pub(super) struct ReadOnlyState {
    overlays: ResidentOverlays,
    /// Serves reads in place of the engine, including reads from the disk.
    view: DiskView,
    base: Arc<DiskTree>,
}

/// The records that can be read without disk access.
struct ResidentOverlays {
    /// The overlays, newest first.
    layers: Vec<Box<dyn Engine>>,
    /// True when there is nothing below the overlays.
    is_all: bool,
    gaps: GapView,
}

impl ReadOnlyState {
    /// `None` if an overlay can't have a read-only copy.
    pub(super) fn of(engine: &DiskEngine) -> Option<Self> {
        let layers =
            engine.resident.layers().map(Engine::read_only_copy).collect::<Option<Vec<_>>>()?;
        let is_all = engine.resident.base_is_empty.get();
        let gaps = engine.resident.gaps.borrow().known();
        Some(Self {
            overlays: ResidentOverlays { layers, is_all, gaps },
            view: engine.freeze_all(),
            base: Arc::clone(&engine.base),
        })
    }
}

impl ResidentOverlays {
    fn visit_either(
        &self,
        way: Direction,
        range: (&[u8], &[u8]),
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        if !self.is_all {
            return Err(DeferReason::NotInMemory.into());
        }
        let layers: Vec<_> = self.layers.iter().map(|layer| &**layer as &dyn Reader).collect();
        let found = self.gaps.visit_around(way, range, |from, to, trail| {
            merge::visit(&layers, None, (from, to), trail, visitor)
        });
        // Discard the discovered gaps, which the engine will rediscover.
        found.map(drop)
    }
}

impl Reader for ResidentOverlays {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        for layer in &self.layers {
            if let Some(found) = layer.get(key)? {
                return Ok(Some(found).filter(|value| !is_gone(value)));
            }
        }
        if self.is_all { Ok(None) } else { Err(DeferReason::NotInMemory.into()) }
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Direction::Up, (from, to), visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_either(Direction::Back, (from, to), visitor)
    }
}

impl Reader for ReadOnlyState {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.view.get(key)
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.view.visit(from, to, visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.view.visit_back(from, to, visitor)
    }
}

impl ReadOnlyBackend for ReadOnlyState {
    fn view(&self) -> Box<dyn View> {
        let layers = self.overlays.layers.iter().map(|layer| layer.view()).collect();
        Box::new(self.view.again(layers))
    }

    fn resident(&self) -> &dyn Reader {
        &self.overlays
    }

    fn retire(&mut self) {
        self.base.home().retire();
    }
}
