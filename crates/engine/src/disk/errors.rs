//! Classifies and constructs the disk engine's errors.

use crate::engine::EngineError;

/// True when the disk has no space, or this user's quota is used up.
pub(super) fn is_full(kind: std::io::ErrorKind) -> bool {
    matches!(kind, std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded)
}

/// Creates the error for corrupt stored data.
pub(super) fn damage(what: &str) -> EngineError {
    EngineError::Damage(what.to_owned())
}
