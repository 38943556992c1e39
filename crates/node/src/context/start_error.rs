//! Defines the errors that prevent a node from starting.

use quorate_consensus::log::LogError;

use crate::context::identity::IdentityError;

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

/// The end of the text of [`shards_in_unsharded_cluster`]. That cause has no variant of its own,
/// because programs that embed a node match [`StartError`] exhaustively.
const WITHOUT_SHARDS: &str = "start the node without the setting shards";

/// Returns the text of the [`StartError::Usage`] for a node that is configured with `shards`
/// shards, although its cluster has none.
pub(crate) fn shards_in_unsharded_cluster(shards: u16) -> String {
    format!(
        "the cluster has no shards, but the node is configured with {shards}. That setting only \
         applies to a new cluster: {WITHOUT_SHARDS}"
    )
}

impl StartError {
    /// Returns true if the settings contradict the data directory, so that every further start
    /// fails until the settings change.
    pub fn contradicts_data_directory(&self) -> bool {
        match self {
            Self::Identity(IdentityError::OtherEngine { .. } | IdentityError::OtherName { .. }) => {
                true
            }
            Self::Usage(why) => why.ends_with(WITHOUT_SHARDS),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuring_shards_for_an_unsharded_cluster_is_a_data_directory_conflict() {
        assert!(StartError::Usage(shards_in_unsharded_cluster(4)).contradicts_data_directory());
        assert!(!StartError::Usage("the name is empty".to_owned()).contradicts_data_directory());
    }
}
