//! Exposes the counters of the versioned (etcd) keys to the node. After a recovery, it advances the
//! revision beyond any revision that the original cluster may have issued.

use quorate_api::{Args, CommandId};
use quorate_engine::EngineError;

use super::Keyspace;
use crate::layout::versioned_state::State;
use crate::versioned::{lease, read_set};

/// A recovered cluster skips `SKIPPED_MIN` revisions, plus `SKIPPED_PER_SECOND` for each second
/// since the timestamp of its state. No cluster makes revisions faster, so a later restore of the
/// same backup also begins above an earlier one.
const SKIPPED_MIN: i64 = 1 << 30;
const SKIPPED_PER_SECOND: i64 = 100_000;

/// The counters of the versioned keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionedStats {
    /// The current revision.
    pub revision: i64,
    /// The oldest revision that can be watched, or 0. After an import it is `revision + 1`.
    pub compacted: i64,
    /// The number of existing keys.
    pub keys: u64,
    /// The number of leases.
    pub leases: u64,
    /// The lease clock.
    pub lease_clock_ms: u64,
    /// No lease ends before the lease clock reaches this time.
    pub first_deadline_ms: u64,
    /// The approximate memory that the stored history uses, or would use.
    pub history_bytes: u64,
    /// True while compacted history waits to be removed by housekeeping.
    pub is_cleaning: bool,
    /// True while an import is in progress, so that all other requests are refused.
    pub is_importing: bool,
}

impl Keyspace {
    /// Returns the counters of the versioned keys, without reading any record.
    #[inline]
    pub fn versioned(&self) -> VersionedStats {
        let is_foreign = self.store.system.databases.get().has_foreign_versioned();
        let state = if is_foreign { &State::UNUSED } else { &self.store.system.versioned };
        VersionedStats {
            revision: state.revision,
            compacted: state.compacted.max(0),
            keys: state.keys.cast_unsigned(),
            leases: state.leases.cast_unsigned(),
            lease_clock_ms: state.clock_ms.cast_unsigned(),
            first_deadline_ms: state.first_deadline_ms.cast_unsigned(),
            history_bytes: state.history_bytes.cast_unsigned(),
            is_cleaning: state.is_cleaning(),
            is_importing: state.is_importing,
        }
    }

    /// Call this in the first entry of a cluster that is recovered from another one's state at
    /// `now_ms`. It skips all revisions that the old cluster may have issued, and compacts.
    /// Otherwise caches would trust revisions that were lost. If versioned keys were never used,
    /// nothing changes, so they can still be imported.
    ///
    /// All leases are renewed, because their last renewals may be lost, and their holders need time
    /// to find this cluster.
    ///
    /// # Errors
    /// The engine failed.
    pub fn skip_lost_revisions(&mut self, now_ms: u64) -> Result<(), EngineError> {
        let mut state = self.store.system.versioned;
        if state == State::UNUSED {
            return Ok(());
        }
        lease::renew_all(&mut self.store, &mut state)?;
        let seconds = (now_ms.saturating_sub(self.timestamp_ms()) / 1000).cast_signed();
        let revision = state.revision + SKIPPED_MIN + seconds * SKIPPED_PER_SECOND;
        // An unfinished import sets the counter when it ends.
        let revision = if state.is_importing { state.revision } else { revision };
        self.store.set_versioned(State { revision, compacted: revision, ..state })
    }

    /// True for a command without keys that reads records which its arguments don't name. Only
    /// a dry run can bring those into memory.
    #[must_use]
    pub fn reads_unnamed_records(&self, id: CommandId, args: Args<'_>) -> bool {
        id == CommandId::FtDropindex || read_set::reads_unnamed_records(&self.store, id, args)
    }
}
