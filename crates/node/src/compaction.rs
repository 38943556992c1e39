//! The leader compacts the history of the versioned keys when it is too old or too large
//! (`docs/decisions/0046`). Many clients never compact, and losing history is better than refusing
//! writes.

use std::time::Duration;

use quorate_api::figures::Kind;
use quorate_api::versioned::{Compact, Request};
use quorate_api::{Answer, CommandId, Consistency, Figures, OwnedCall, Reply};
use quorate_env::Mono;
use quorate_replica::Replica;

use crate::internal_session::{InternalSession, call};
use crate::local::LocalNode;

/// Without a setting, history may take this fraction of the memory limit.
const MEMORY_SHARE: u64 = 4;
/// The default limit of the history in bytes, if there is no memory limit either.
const DEFAULT_BYTES: u64 = 1024 * 1024 * 1024;
/// History leaves this fraction of the memory limit free, so that it is compacted before a write
/// has to be refused.
const SPARE_SHARE: u64 = 16;
/// Under a small limit, history leaves this many bytes free instead, but no more than its own
/// share. Writes go on while history is removed, and a small limit does not make them slower.
const SPARE_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// Other data may already fill the space that should stay free. History then still keeps this
/// fraction of the limit, or half of what is free if that is less. With no history at all, every
/// write would break watches and paged lists.
const FLOOR_SHARE: u64 = 64;
/// Changes are kept at least this long when only the size setting calls for compacting them. A
/// watcher on a follower needs that time to read a large revision.
const GRACE: Duration = Duration::from_secs(2);
/// History takes at most this fraction of the space that the disk has for it.
const DISK_SHARE: u64 = 4;
/// A compaction goes this fraction below the limit, or else every write would need one.
const SLACK_SHARE: u64 = 8;
/// The changes of the last revision stay even when space is short, unless they are larger than
/// this. Clients often start a watch at the revision that they have just read.
const LAST_REVISION_BYTES: u64 = 64 * 1024;
/// How many times the history's age is checked within `history_time`.
const CHECKS: u32 = 60;

/// Why history is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Time,
    Size,
    Space,
}

const CAUSES: [(Cause, &str); 3] =
    [(Cause::Time, "time"), (Cause::Size, "size"), (Cause::Space, "space")];

/// A compaction is a read that finds the revision, then a write.
enum Stage {
    /// The read is under way. The compaction may go up to this revision at most.
    Finding(i64),
    Compacting,
}

#[derive(Default)]
pub(crate) struct Compaction {
    errand: InternalSession<(Cause, Stage)>,
    /// The revision at the last tick. Later changes stay: watchers may not have read them yet.
    settled: i64,
    /// A revision that is older than [`GRACE`]. `aging` is the next such revision, and when it will
    /// be old enough.
    aged: i64,
    aging: (i64, Mono),
    check_age_at: Mono,
    /// Changes with earlier timestamps are being compacted. That may take several compactions.
    cutoff_ms: Option<u64>,
    /// By [`Cause`].
    counts: [u64; CAUSES.len()],
}

/// What decides how large the history may be, in bytes.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    setting: Option<u64>,
    history: u64,
    /// All data, with the history.
    used: u64,
    memory_limit: u64,
    /// Keys are evicted at the limit. A cache is always full, and no write is refused for it.
    evicts: bool,
    disk_free: Option<u64>,
}

impl Sizes {
    /// How much history memory and disk have space for.
    fn space(self) -> u64 {
        let Self { history, used, memory_limit, evicts, disk_free, .. } = self;
        let others = used.saturating_sub(history);
        let free = memory_limit.saturating_sub(others);
        let spare = SPARE_BYTES_MIN.clamp(memory_limit / SPARE_SHARE, memory_limit / MEMORY_SHARE);
        let memory = free.saturating_sub(spare).max((memory_limit / FLOOR_SHARE).min(free / 2));
        let disk = disk_free.map_or(u64::MAX, |free| free.saturating_add(history) / DISK_SHARE);
        if evicts { disk } else { memory.min(disk) }
    }

    /// How many bytes of history must go, and why.
    fn excess(self) -> Option<(Cause, u64)> {
        let Self { setting, history, memory_limit, .. } = self;
        let share =
            if memory_limit == u64::MAX { DEFAULT_BYTES } else { memory_limit / MEMORY_SHARE };
        let (size, space) = (setting.unwrap_or(share), self.space());
        let (cause, limit) =
            (if history > space { Cause::Space } else { Cause::Size }, size.min(space));
        (history > limit).then(|| (cause, history - limit + limit / SLACK_SHARE))
    }
}

impl Compaction {
    /// Handles the answer to the pending command without waiting for a tick, because writes go on
    /// meanwhile. Returns true if another turn is needed.
    #[inline]
    pub(crate) fn end_turn(&mut self, replica: &mut Replica) -> bool {
        if self.errand.is_idle() {
            return false;
        }
        let Some((answer, (cause, stage))) = self.errand.take(replica) else { return false };
        self.go_on(replica, &answer, cause, &stage);
        !self.errand.is_idle()
    }

    /// Starts a compaction if one is due. The cluster format needs no check: history exists only
    /// where the format knows these commands.
    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &mut Replica, free: Option<u64>) {
        let state = replica.keyspace().versioned();
        let settled = std::mem::replace(&mut self.settled, state.revision);
        if local.now() >= self.aging.1 {
            (self.aged, self.aging) = (self.aging.0, (state.revision, local.now() + GRACE));
        }
        // Wait for the cleaning to end: the size includes compacted history until it is removed.
        let is_clear = self.errand.is_idle() && !state.is_cleaning && !state.is_importing;
        if !is_clear || state.history_bytes == 0 || !replica.is_leading() {
            return;
        }
        let (time, setting) = (local.config.history_time, local.config.history_bytes);
        let (used, memory_limit) = (replica.keyspace().used_bytes(), replica.memory_limit());
        let (history, evicts) = (state.history_bytes, replica.can_free_memory());
        let sizes = Sizes { setting, history, used, memory_limit, evicts, disk_free: free };
        if local.now() >= self.check_age_at {
            self.check_age_at = local.now() + time / CHECKS;
            let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
            self.cutoff_ms = Some(replica.timestamp_ms().saturating_sub(time_ms));
        }
        if settled <= state.compacted {
            if settled == state.compacted && history > sizes.space().max(LAST_REVISION_BYTES) {
                let forget = call(CommandId::VkvForget, &[settled.cast_unsigned()]);
                self.errand.begin(replica, &forget, (Cause::Space, Stage::Compacting));
            }
            return;
        }
        let (cause, limits, newest) = match (sizes.excess(), self.cutoff_ms) {
            // A cache skips the grace time, because keys would be evicted to make space for
            // history.
            (Some((Cause::Size, bytes)), _) if !evicts => (Cause::Size, [0, bytes], self.aged),
            (Some((cause, bytes)), _) => (cause, [0, bytes], settled),
            (None, Some(cutoff_ms)) => (Cause::Time, [cutoff_ms, 0], settled),
            (None, None) => return,
        };
        if newest <= state.compacted {
            return;
        }
        let consistency = Consistency::Stale { max_staleness: None };
        let find = OwnedCall { consistency, ..call(CommandId::VkvHistory, &limits) };
        self.errand.begin(replica, &find, (cause, Stage::Finding(newest)));
    }

    /// Continues a compaction with the answer to its last command. After a failure, a later tick
    /// starts over.
    fn go_on(&mut self, replica: &mut Replica, answer: &Answer, cause: Cause, stage: &Stage) {
        match (stage, answer) {
            (Stage::Finding(settled), Ok(Reply::Int(found))) => {
                let revision = *found.min(settled);
                if revision > replica.keyspace().versioned().compacted && replica.is_leading() {
                    let compact = Compact { revision }.call();
                    self.errand.begin(replica, &compact, (cause, Stage::Compacting));
                } else if cause == Cause::Time {
                    self.cutoff_ms = None;
                }
            }
            (Stage::Compacting, Ok(Reply::Map(_))) => {
                self.counts.get_mut(cause as usize).into_iter().for_each(|count| *count += 1);
            }
            _ => tracing::debug!(?cause, ?answer, "the history was not compacted"),
        }
    }

    pub(crate) fn describe(&self, figures: &mut Figures) {
        figures.begin(
            "versioned_compactions_total",
            Kind::Counter,
            "Compactions that this node has begun as the leader: for history-time, for \
             history-size, or because memory or disk had too little space.",
        );
        for ((_, name), count) in CAUSES.iter().zip(self.counts) {
            figures.labelled(&[("cause", name)], count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_gives_way_to_its_size_to_the_memory_limit_and_to_the_disk() {
        let sizes = Sizes {
            setting: None,
            history: 800,
            used: 1000,
            memory_limit: 3200,
            evicts: false,
            disk_free: None,
        };
        assert_eq!(sizes.excess(), None);
        assert_eq!(Sizes { history: 801, ..sizes }.excess(), Some((Cause::Size, 101)));
        assert_eq!(Sizes { setting: Some(400), ..sizes }.excess(), Some((Cause::Size, 450)));
        assert_eq!(Sizes { used: 2400, ..sizes }.excess(), None);
        assert_eq!(Sizes { used: 2800, ..sizes }.excess(), Some((Cause::Space, 450)));
        assert_eq!(Sizes { used: 3000, history: 50, ..sizes }.excess(), None);
        assert_eq!(Sizes { used: 3190, history: 50, ..sizes }.excess(), Some((Cause::Space, 23)));
        assert_eq!(Sizes { used: 3400, evicts: true, ..sizes }.excess(), None);
        assert_eq!(Sizes { used: 9000, ..sizes }.excess(), Some((Cause::Space, 800)));
        assert_eq!(Sizes { disk_free: Some(800), ..sizes }.excess(), Some((Cause::Space, 450)));
        let unlimited = Sizes { memory_limit: u64::MAX, history: DEFAULT_BYTES, ..sizes };
        assert_eq!(unlimited.excess(), None);
        assert!(Sizes { history: DEFAULT_BYTES + 1, ..unlimited }.excess().is_some());
    }
}
