//! Schedules the samples that keep a replica's [`EvictionHistogram`] current. Followers take
//! samples too, so each node compares its shards without asking their leaders.

use std::time::Duration;

use quorate_env::Mono;

use super::{EvictionHistogram, MemoryBudget};
use crate::context::jobs::ContextJobResult;
use crate::context::local::ReplicaContext;

/// The shortest interval between two samples. The interval grows by a microsecond per key,
/// multiplied by the number of replicas on the node, which bounds the CPU time of all samples
/// together.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Beyond about this number of keys, a sample seeks instead of scanning, at a constant cost.
const SCANNED_KEYS_MAX: u64 = 1 << 18;
/// The sampling interval is this many times longer while the size of the data hardly changes.
const IDLE_FACTOR: u32 = 10;

#[derive(Clone, Copy, Debug)]
pub(super) enum SamplingState {
    NotStarted,
    /// A worker thread takes a sample.
    Running,
    EndedAt(Mono),
}

impl MemoryBudget {
    /// Sampling starts when the node is half full, so that histograms exist before eviction starts.
    fn needs_profile(&self) -> bool {
        self.members() > 1 && self.neighbours.data.bytes() > self.machine_bytes / 2
    }

    fn is_sample_due(&self, now: Mono, keys: u64) -> bool {
        let mut interval =
            INTERVAL_MIN + Duration::from_micros(keys.min(SCANNED_KEYS_MAX) * self.members());
        if self.part.profile.as_ref().is_some_and(|profile| !profile.is_outdated()) {
            interval *= IDLE_FACTOR;
        }
        match self.sampling {
            SamplingState::NotStarted => true,
            SamplingState::Running => false,
            SamplingState::EndedAt(at) => now.since(at) >= interval,
        }
    }

    /// Adjusts the coldness histogram, if there is one, to the current size of the data.
    pub(crate) fn resize_profile(&mut self, size_bytes: impl FnOnce() -> Option<u64>) {
        if let Some(profile) = &mut self.part.profile
            && let Some(size_bytes) = size_bytes()
        {
            profile.resize(size_bytes);
        }
    }
}

impl ReplicaContext {
    /// Starts sampling how cold this replica's keys are, if a sample is due. Called on each tick.
    pub(crate) fn sample_coldness(&mut self) {
        let now = self.now();
        let is_forking = self.is_forking();
        let keyspace = self.machine.keyspace();
        let Some(share) = &mut self.memory_share else { return };
        share.part.is_forking = is_forking;
        if !keyspace.eviction_policy().evicts() || !share.needs_profile() {
            share.part.profile = None;
            return;
        }
        let Some(size_bytes) = keyspace.evictable_bytes() else { return };
        let keys = keyspace.databases().iter().map(|row| row.keys).sum();
        if !share.is_sample_due(now, keys) {
            return;
        }
        share.sampling = SamplingState::Running;
        let frozen = keyspace.freeze();
        let seed = self.env.rng.next_u64();
        let now_ms = self.env.clock.wall_ms();
        self.read_elsewhere(move || {
            let classes = frozen.bytes_by_coldness(now_ms, seed);
            ContextJobResult::ColdnessSampled(
                classes.map(|classes| EvictionHistogram::new(classes, size_bytes)),
            )
        });
    }

    /// Stores the result of a sample. The node's other replicas see it after the next entry or
    /// tick.
    pub(crate) fn coldness_sampled(&mut self, profile: EvictionHistogram) {
        let now = self.now();
        if let Some(share) = &mut self.memory_share {
            share.sampling = SamplingState::EndedAt(now);
            share.part.profile = Some(profile);
        }
    }
}
