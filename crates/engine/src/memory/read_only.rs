//! Provides a read-only copy of a memory engine's state for use while the engine is on another
//! thread.

use std::sync::Arc;

use super::MemoryView;
use crate::engine::{Reader, View};
use crate::read_only::ReadOnlyBackend;

impl ReadOnlyBackend for MemoryView {
    fn view(&self) -> Box<dyn View> {
        Box::new(Self {
            root: self.root.clone(),
            applied: self.applied,
            reclaim: self.reclaim.clone(),
            _counted: Arc::clone(&self._counted),
        })
    }

    fn resident(&self) -> &dyn Reader {
        self
    }

    fn maintain(&mut self, budget: usize) -> bool {
        self.reclaim.work(budget)
    }
}
