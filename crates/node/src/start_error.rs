//! Defines the errors that prevent a node from starting.

use quorate_consensus::log::LogError;

use crate::identity::IdentityError;

/// The reason why a node cannot start. A failed start destroys nothing that a retry would need.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory can't be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The log can't be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The snapshots can't be used.
    #[error("snapshot: {0}")]
    Snapshot(String),
    /// The state may be damaged, and there is no member to fetch it from.
    #[error(
        "{0}. This node can't start, because it knows of no other member to copy the data from: \
         restore a backup, or move the data directory away to start with no data"
    )]
    AloneWithDamage(String),
    /// The cluster writes a format that this version does not know.
    #[error("{0}")]
    Format(String),
    /// The settings conflict with each other or with the data directory.
    #[error("{0}")]
    Usage(String),
    /// A disk operation failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
}
