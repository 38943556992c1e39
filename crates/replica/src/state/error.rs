//! Defines the errors that prevent a committed entry from being applied.

use quorate_engine::EngineError;

use crate::encoding::entry::EntryDecodeError;

/// A committed entry can't be applied: this replica must stop.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The entry is malformed, or in a format that this version does not know.
    #[error(transparent)]
    Entry(#[from] EntryDecodeError),
    /// A system record, such as the members table, is damaged.
    #[error("{0} record: {1}")]
    Record(&'static str, quorate_consensus::codec::DecodeError),
}

impl ApplyError {
    /// Returns whether the error only means that the work must restart on a worker thread.
    pub(crate) fn is_deferred(&self) -> bool {
        matches!(self, Self::Engine(EngineError::Deferred(_)))
    }
}
