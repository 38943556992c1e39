//! Keeps the default `max-memory` of a node that is upgraded from a version before 0.5.0. Later
//! defaults follow `memory.high`, and a lower limit could reject writes or evict keys.

use std::error::Error;
use std::fs::File;

use quorate_api::Api as _;

use super::Keeper;
use crate::serve::{layers, memory};
use crate::settings::layers::Source;
use crate::settings::live::Effect;

/// The cluster format of version 0.5.0.
const MEMORY_HIGH_FORMAT: u64 = 5;

impl Keeper {
    /// Applies and records the earlier default if the loaded data has an earlier cluster format.
    /// Call this before the node runs, so that the node never enforces the lower limit.
    pub(super) fn keep_earlier_memory_default(&mut self) -> Result<(), Box<dyn Error>> {
        let node = &self.running.node;
        let limit = memory::earlier_default_limit();
        // A node without members has not learned its cluster's format yet.
        if node.format() >= MEMORY_HIGH_FORMAT
            || node.status().members.is_empty()
            || limit == memory::default_limit()
        {
            return Ok(());
        }
        let settings = self.sources.stored.over(&self.sources.base);
        if settings.get("max-memory").is_some_and(|given| *given.source == Source::Default) {
            self.running.apply(Effect::Memory(limit >> 20 << 20))?;
        }
        File::create(self.dir.join(memory::IGNORES_HIGH_FILE))?.sync_all()?;
        File::open(&self.dir)?.sync_all()?;
        let base = layers(self.sources.flags.clone(), |name| std::env::var_os(name));
        self.sources.base = base.map_err(|failure| failure.to_string())?;
        Ok(())
    }
}
