//! Defines the fractions of the memory limit that the idempotency table and the stored scripts may
//! use.
//!
//! These tables count towards the memory limit, and deleting keys does not shrink them. Without
//! their own limits, they could fill a store that has no keys. All members must discard the same
//! records, so the leader writes the memory limit into the replicated state.

/// The memory overhead of the two records of a request or a script.
pub(crate) const OVERHEAD_BYTES: u64 = 160;

/// The memory for idempotency keys and their replies.
pub(crate) fn share_of_requests(memory_limit: u64) -> u64 {
    memory_limit / 4
}

/// The memory for the scripts of EVAL, and as much for those of SCRIPT LOAD.
pub(crate) fn share_of_scripts(memory_limit: u64) -> u64 {
    memory_limit / 16
}
