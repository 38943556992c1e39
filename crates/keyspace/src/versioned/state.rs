//! The counters of the versioned keys: one system record, absent until they are first used.

use quorate_engine::{EngineError, Reader};

use super::layout::numbers;
use super::lease;
use crate::keyspace::Keyspace;
use crate::system;

/// A recovered cluster skips this many revisions, and that many more for each second since the
/// timestamp of its state. No cluster makes revisions faster, so a later restore of the same backup
/// also begins above an earlier one.
const SKIPPED_MIN: i64 = 1 << 30;
const SKIPPED_PER_SECOND: i64 = 100_000;

/// See the module. The record has these numbers, with 8 bytes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(super) revision: i64,
    /// The oldest revision that can be read and watched. As in etcd, it is -1 at first.
    pub(super) compacted: i64,
    /// No change before this revision is stored any more.
    pub(super) cleaned: i64,
    pub(super) keys: i64,
    pub(super) history_bytes: i64,
    pub(super) leases: i64,
    pub(super) clock_ms: i64,
    /// No lease ends before this. So most steps of the clock read nothing.
    pub(super) first_deadline_ms: i64,
    /// The revision of the last import, or 0.
    pub(super) import: i64,
    pub(super) is_importing: bool,
}

impl State {
    const UNUSED: Self = Self {
        revision: 1,
        compacted: -1,
        cleaned: 1,
        keys: 0,
        history_bytes: 0,
        leases: 0,
        clock_ms: 0,
        first_deadline_ms: i64::MAX,
        import: 0,
        is_importing: false,
    };

    pub(crate) fn load(reader: &dyn Reader) -> Result<Self, EngineError> {
        let Some(record) = reader.get(system::versioned_key().as_slice())? else {
            return Ok(Self::UNUSED);
        };
        let [revision, compacted, cleaned, keys, history_bytes, rest @ ..] =
            numbers::<10>(&record)?;
        let [leases, clock_ms, first_deadline_ms, import, is_importing] = rest;
        Ok(Self {
            revision,
            compacted,
            cleaned,
            keys,
            history_bytes,
            leases,
            clock_ms,
            first_deadline_ms,
            import,
            is_importing: is_importing != 0,
        })
    }

    pub(crate) fn encode(&self) -> [[u8; 8]; 10] {
        [
            self.revision,
            self.compacted,
            self.cleaned,
            self.keys,
            self.history_bytes,
            self.leases,
            self.clock_ms,
            self.first_deadline_ms,
            self.import,
            self.is_importing.into(),
        ]
        .map(i64::to_be_bytes)
    }

    /// True while compacted history waits for housekeeping.
    pub(crate) fn is_cleaning(&self) -> bool {
        self.cleaned < self.compacted
    }
}

/// The counters of the versioned keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionedFigures {
    /// The present revision.
    pub revision: i64,
    /// The oldest revision that can be watched, or 0. After an import it is `revision + 1`.
    pub compacted: i64,
    /// Present keys.
    pub keys: u64,
    /// Leases.
    pub leases: u64,
    /// The lease clock.
    pub lease_clock_ms: u64,
    /// No lease ends before the lease clock shows this.
    pub first_deadline_ms: u64,
    /// About how much memory the stored history takes, or would take.
    pub history_bytes: u64,
    /// Compacted history waits for housekeeping.
    pub is_cleaning: bool,
    /// An import is under way, so all other requests are refused.
    pub is_importing: bool,
}

impl Keyspace {
    /// The counters of the versioned keys; reads nothing.
    #[inline]
    pub fn versioned(&self) -> VersionedFigures {
        let state = &self.store.versioned;
        VersionedFigures {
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

    /// For the first entry of a cluster that is made of another one's state, at the time `now_ms`:
    /// skips all revisions that the other one may have given, and compacts. Otherwise caches would
    /// trust revisions that were lost. Unused versioned keys stay so, and can still be imported.
    ///
    /// Leases start again: their last renewals may be lost, and their holders must find this
    /// cluster first.
    ///
    /// # Errors
    /// The engine failed.
    pub fn skip_lost_revisions(&mut self, now_ms: u64) -> Result<(), EngineError> {
        let mut state = self.store.versioned;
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
}
