//! Defines the system record that holds the counters of the versioned (etcd) keys. The record does
//! not exist until versioned keys are first used.

use quorate_engine::{EngineError, Reader};

use crate::layout::codec::numbers;
use crate::layout::system_space;

/// The counters of the versioned keys. The record stores each number in 8 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) revision: i64,
    /// The oldest revision that can be read and watched. As in etcd, it is -1 at first.
    pub(crate) compacted: i64,
    /// No change before this revision is stored any more.
    pub(crate) cleaned: i64,
    pub(crate) keys: i64,
    pub(crate) history_bytes: i64,
    pub(crate) leases: i64,
    pub(crate) clock_ms: i64,
    /// No lease ends before this time, so most steps of the lease clock need not read any lease.
    pub(crate) first_deadline_ms: i64,
    /// The revision of the last import, or 0.
    pub(crate) import: i64,
    pub(crate) is_importing: bool,
}

impl State {
    pub(crate) const UNUSED: Self = Self {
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
        let record = reader.get(system_space::versioned_key().as_slice())?;
        record.map_or(Ok(Self::UNUSED), |record| Self::decode(&record))
    }

    pub(crate) fn decode(record: &[u8]) -> Result<Self, EngineError> {
        let [revision, compacted, cleaned, keys, history_bytes, rest @ ..] = numbers::<10>(record)?;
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
