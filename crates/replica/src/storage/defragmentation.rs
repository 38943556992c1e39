//! Defragments the memory engine while the process uses much more memory than its configured limit
//! (`docs/design/memory.md`).

use std::time::Duration;

use quorate_env::Mono;

use crate::context::local::ReplicaContext;
use crate::context::memory_share::MemoryBudget;

/// The number of bytes that defragmentation copies in one tick.
const STEP_BYTES: usize = 1024 * 1024;
/// The tolerated fragmentation is the memory limit divided by this. It is allowed in addition to
/// the limit and to the process's memory use at startup.
const WASTE_SHARE: u64 = 8;
/// Fragmentation up to this many bytes is always tolerated, because buffers alone use that much.
const WASTE_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// The shortest pause between two checks of the process's memory. The pause doubles after each pass
/// while waste remains, which may have other causes, such as the program that embeds the node.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct DefragScheduler {
    /// The key at which the current defragmentation pass resumes.
    next: Option<Vec<u8>>,
    look_at: Mono,
    pause: Duration,
    /// The lowest observed memory use of the process outside the engine.
    pub(crate) besides_bytes: Option<u64>,
}

impl DefragScheduler {
    pub(crate) fn on_tick(&mut self, on: &mut ReplicaContext) {
        let now = on.now();
        if let Some(from) = self.next.take() {
            self.next = on.machine.keyspace_mut().engine_mut().defragment(&from, STEP_BYTES);
            self.look_at = now + self.pause;
        } else if now >= self.look_at && !on.keyspace().may_be_cold() {
            self.look_at = now + PAUSE_MIN;
            if let Some(usage) = on.env.tasks.usage() {
                let others_bytes = on.memory_share.as_ref().map_or(0, MemoryBudget::others_memory);
                let engine_bytes = on.keyspace().engine().stats().memory_bytes + others_bytes;
                self.judge(usage.resident_bytes, engine_bytes, on.machine_memory_bytes());
            }
        }
    }

    fn judge(&mut self, resident_bytes: u64, engine_bytes: u64, limit_bytes: u64) {
        let besides = resident_bytes.saturating_sub(engine_bytes);
        let least = self.besides_bytes.map_or(besides, |least| least.min(besides));
        self.besides_bytes = Some(least);
        let data_bytes = engine_bytes.max(limit_bytes);
        let waste_bytes = (resident_bytes - least).saturating_sub(data_bytes);
        if waste_bytes > WASTE_BYTES_MIN.max(data_bytes / WASTE_SHARE) {
            tracing::debug!(resident_bytes, engine_bytes, "defragmenting");
            self.next = Some(Vec::new());
            self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
        } else {
            self.pause = Duration::ZERO;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defragmentation_starts_when_waste_grows_and_backs_off_if_the_waste_remains() {
        const MIB: u64 = 1024 * 1024;
        let mut part = DefragScheduler::default();
        let mut pause_after = |resident: u64, engine: u64| {
            part.judge(resident * MIB, engine * MIB, 800 * MIB);
            part.next.take().map(|_| part.pause.as_secs())
        };
        assert_eq!(pause_after(300, 0), None, "what was there before the data is no waste");
        assert_eq!(pause_after(1000, 100), None, "there is memory to spare");
        assert_eq!(pause_after(1200, 800), None);
        let pauses = [(); 8].map(|()| pause_after(1201, 800).unwrap());
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(pause_after(1100, 800), None);
        assert_eq!(pause_after(1201, 100), Some(1));
    }

    #[test]
    fn waste_found_by_the_first_check_after_a_restart_starts_defragmentation() {
        let mut part = DefragScheduler { besides_bytes: Some(10 << 20), ..Default::default() };
        part.judge(230 << 20, 128 << 20, 128 << 20);
        assert!(part.next.is_some());
    }
}
