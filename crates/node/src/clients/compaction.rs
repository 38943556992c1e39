//! Automatic compaction: the leader compacts the history of versioned keys when it is too old or
//! too large (`docs/design/etcd.md`). Many clients never compact, and losing history is better than
//! rejecting writes.

use std::time::Duration;

use quorate_api::figures::Kind;
use quorate_api::versioned::{Compact, Request};
use quorate_api::{Answer, CommandId, Consistency, Figures, OwnedCall, Reply};
use quorate_env::Mono;
use quorate_replica::Replica;

use crate::context::internal_session::{InternalSession, call};
use crate::context::local::LocalNode;

/// Unless `history-size` is set, the history is limited to the memory limit divided by this value.
const MEMORY_DIVISOR: u64 = 4;
/// The history size limit if neither `history-size` nor a memory limit is set.
const DEFAULT_BYTES: u64 = 1024 * 1024 * 1024;
/// The history must leave free the memory limit divided by this value, so that it is compacted
/// before a write has to be rejected.
const HEADROOM_DIVISOR: u64 = 16;
/// Under a small memory limit, the history leaves this many bytes free, but at most a quarter of
/// the limit. Writes continue while history is being removed, and they are no slower under a small
/// limit.
const HEADROOM_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// Even if other data fills the memory that should stay free, the history may use the memory limit
/// divided by this value, or half of the free memory if that is less. Without any history, every
/// write would break watches and paginated lists.
const FLOOR_DIVISOR: u64 = 64;
/// The minimum age of changes that are compacted only because of `history-size`. A watcher on a
/// follower needs this time to read a large revision.
const GRACE: Duration = Duration::from_secs(2);
/// The history may use at most the available disk space (free space plus its own size) divided by
/// this value.
const DISK_DIVISOR: u64 = 4;
/// A compaction shrinks the history below its limit, by the limit divided by this value. Otherwise
/// every write would trigger another compaction.
const SLACK_DIVISOR: u64 = 8;
/// The changes of the latest revision are retained even when memory or disk space is low, unless
/// they exceed this size. Clients often start a watch at the revision that they have just read.
const LAST_REVISION_BYTES: u64 = 64 * 1024;
/// How many times the leader checks the age of the history per retention period (`history-time`).
const AGE_CHECKS: u32 = 60;

/// The reason for a compaction: `history-time`, `history-size`, or insufficient memory or disk
/// space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Time,
    Size,
    Space,
}

const CAUSES: [(Cause, &str); 3] =
    [(Cause::Time, "time"), (Cause::Size, "size"), (Cause::Space, "space")];

/// The stage of a compaction: first a read finds the target revision, then a write compacts up to
/// it.
enum Stage {
    /// The read that finds the target revision is in progress. The value is the highest revision
    /// that the compaction may use.
    Finding(i64),
    Compacting,
}

/// The ages of recent revisions. Every member tracks them, so a new leader can compact at once.
#[derive(Default)]
pub(crate) struct RevisionAges {
    /// The current revision as of the latest tick.
    latest: i64,
    /// The current revision as of the previous tick. Later changes are not compacted, because
    /// watchers may not have read them yet.
    settled: i64,
    /// A revision that is older than [`GRACE`], up to which `history-size` may trigger a
    /// compaction.
    aged: i64,
    /// The next value of `aged`, and the time at which that revision becomes older than [`GRACE`].
    aging: (i64, Mono),
    /// The number of completed compactions, indexed by [`Cause`].
    counts: [u64; CAUSES.len()],
}

/// The leader's compaction in progress.
#[derive(Default)]
pub(crate) struct Compactor {
    session: InternalSession<(Cause, Stage)>,
    check_age_at: Mono,
    /// While set, changes older than this timestamp are being compacted, which may take several
    /// compactions.
    cutoff_ms: Option<u64>,
}

/// The inputs that determine the size limit of the history. All sizes are in bytes.
#[derive(Clone, Copy, Debug)]
struct SizeLimitInputs {
    setting: Option<u64>,
    history: u64,
    /// The size of all data, including the history.
    used: u64,
    memory_limit: u64,
    /// True if keys are evicted at the memory limit. Free memory then does not restrict the
    /// history, because a cache is always full and does not reject writes for that reason.
    evicts: bool,
    disk_free: Option<u64>,
}

impl SizeLimitInputs {
    /// Returns the maximum history size that the available memory and disk space allow.
    fn space(self) -> u64 {
        let Self { history, used, memory_limit, evicts, disk_free, .. } = self;
        let other_data = used.saturating_sub(history);
        let free = memory_limit.saturating_sub(other_data);
        let headroom = HEADROOM_BYTES_MIN
            .clamp(memory_limit / HEADROOM_DIVISOR, memory_limit / MEMORY_DIVISOR);
        let floor = (memory_limit / FLOOR_DIVISOR).min(free / 2);
        let memory = free.saturating_sub(headroom).max(floor);
        let disk = disk_free.map_or(u64::MAX, |free| free.saturating_add(history) / DISK_DIVISOR);
        if evicts { disk } else { memory.min(disk) }
    }

    /// If the history exceeds its limit, returns the cause and the number of bytes to remove.
    fn excess(self) -> Option<(Cause, u64)> {
        let Self { setting, history, memory_limit, .. } = self;
        let default_size =
            if memory_limit == u64::MAX { DEFAULT_BYTES } else { memory_limit / MEMORY_DIVISOR };
        let size = setting.unwrap_or(default_size);
        let space = self.space();
        let cause = if history > space { Cause::Space } else { Cause::Size };
        let limit = size.min(space);
        (history > limit).then(|| (cause, history - limit + limit / SLACK_DIVISOR))
    }
}

impl Compactor {
    /// Handles the reply to the pending compaction command without waiting for a tick, because
    /// writes keep adding history. Returns true if another event loop iteration is needed.
    #[inline]
    pub(crate) fn end_turn(&mut self, history: &mut RevisionAges, replica: &mut Replica) -> bool {
        if self.session.is_idle() {
            return false;
        }
        let Some((answer, (cause, stage))) = self.session.take(replica) else { return false };
        self.handle_reply(history, replica, &answer, cause, &stage);
        !self.session.is_idle()
    }

    /// Starts a compaction if one is due. The cluster format needs no check, because history only
    /// exists in formats that support the compaction commands.
    pub(crate) fn on_tick(
        &mut self,
        history: &RevisionAges,
        local: &LocalNode,
        replica: &mut Replica,
        free: Option<u64>,
    ) {
        let state = replica.keyspace().versioned();
        let settled = history.settled;
        // Wait until the previous compaction has been cleaned up, because the history size includes
        // compacted changes until they are removed.
        let can_start = self.session.is_idle() && !state.is_cleaning && !state.is_importing;
        if !can_start || state.history_bytes == 0 {
            return;
        }
        let retention = local.config.history_time;
        let sizes = SizeLimitInputs {
            setting: local.config.history_bytes,
            history: state.history_bytes,
            used: replica.keyspace().used_bytes(),
            memory_limit: replica.memory_limit(),
            evicts: replica.can_free_memory(),
            disk_free: free,
        };
        if local.now() >= self.check_age_at {
            self.check_age_at = local.now() + retention / AGE_CHECKS;
            let retention_ms = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
            self.cutoff_ms = Some(replica.timestamp_ms().saturating_sub(retention_ms));
        }
        if settled <= state.compacted {
            if settled == state.compacted && sizes.history > sizes.space().max(LAST_REVISION_BYTES)
            {
                let forget = call(CommandId::VkvForget, &[settled.cast_unsigned()]);
                self.session.begin(replica, &forget, (Cause::Space, Stage::Compacting));
            }
            return;
        }
        let (cause, limits, newest) = match (sizes.excess(), self.cutoff_ms) {
            // The grace period applies only without eviction, because a cache would evict keys to
            // make space for the history.
            (Some((Cause::Size, bytes)), _) if !sizes.evicts => {
                (Cause::Size, [0, bytes], history.aged)
            }
            (Some((cause, bytes)), _) => (cause, [0, bytes], settled),
            (None, Some(cutoff_ms)) => (Cause::Time, [cutoff_ms, 0], settled),
            (None, None) => return,
        };
        if newest <= state.compacted {
            return;
        }
        let consistency = Consistency::Stale { max_staleness: None };
        let find = OwnedCall { consistency, ..call(CommandId::VkvHistory, &limits) };
        self.session.begin(replica, &find, (cause, Stage::Finding(newest)));
    }

    /// Continues a compaction with the reply to its last command. After a failure, a later tick
    /// starts over.
    fn handle_reply(
        &mut self,
        history: &mut RevisionAges,
        replica: &mut Replica,
        answer: &Answer,
        cause: Cause,
        stage: &Stage,
    ) {
        match (stage, answer) {
            (Stage::Finding(settled), Ok(Reply::Int(found))) => {
                let revision = *found.min(settled);
                if revision > replica.keyspace().versioned().compacted {
                    let compact = Compact { revision }.call();
                    self.session.begin(replica, &compact, (cause, Stage::Compacting));
                } else if cause == Cause::Time {
                    self.cutoff_ms = None;
                }
            }
            (Stage::Compacting, Ok(Reply::Map(_))) => {
                if let Some(count) = history.counts.get_mut(cause as usize) {
                    *count += 1;
                }
            }
            _ => tracing::debug!(?cause, ?answer, "the history was not compacted"),
        }
    }
}

impl RevisionAges {
    pub(crate) fn on_tick(&mut self, replica: &Replica) {
        let (revision, now) = (replica.keyspace().versioned().revision, replica.now());
        self.settled = std::mem::replace(&mut self.latest, revision);
        if now >= self.aging.1 {
            self.aged = self.aging.0;
            self.aging = (revision, now + GRACE);
        }
    }

    pub(crate) fn describe(&self, figures: &mut Figures) {
        figures.begin(
            "versioned_compactions_total",
            Kind::Counter,
            "History compactions that this node has completed as the leader, by cause: \
             history-time, history-size, or insufficient memory or disk space.",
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
    fn history_is_limited_by_its_size_setting_the_memory_limit_and_disk_space() {
        let sizes = SizeLimitInputs {
            setting: None,
            history: 800,
            used: 1000,
            memory_limit: 3200,
            evicts: false,
            disk_free: None,
        };
        assert_eq!(sizes.excess(), None);
        assert_eq!(SizeLimitInputs { history: 801, ..sizes }.excess(), Some((Cause::Size, 101)));
        assert_eq!(
            SizeLimitInputs { setting: Some(400), ..sizes }.excess(),
            Some((Cause::Size, 450))
        );
        assert_eq!(SizeLimitInputs { used: 2400, ..sizes }.excess(), None);
        assert_eq!(SizeLimitInputs { used: 2800, ..sizes }.excess(), Some((Cause::Space, 450)));
        assert_eq!(SizeLimitInputs { used: 3000, history: 50, ..sizes }.excess(), None);
        assert_eq!(
            SizeLimitInputs { used: 3190, history: 50, ..sizes }.excess(),
            Some((Cause::Space, 23))
        );
        assert_eq!(SizeLimitInputs { used: 3400, evicts: true, ..sizes }.excess(), None);
        assert_eq!(SizeLimitInputs { used: 9000, ..sizes }.excess(), Some((Cause::Space, 800)));
        assert_eq!(
            SizeLimitInputs { disk_free: Some(800), ..sizes }.excess(),
            Some((Cause::Space, 450))
        );
        let unlimited = SizeLimitInputs { memory_limit: u64::MAX, history: DEFAULT_BYTES, ..sizes };
        assert_eq!(unlimited.excess(), None);
        assert!(SizeLimitInputs { history: DEFAULT_BYTES + 1, ..unlimited }.excess().is_some());
    }
}
