//! The share of the memory that the system's own tables may take: idempotency records, and scripts.
//!
//! They count towards the memory limit, and no command of a user removes them. Without a share they
//! could fill an empty store. All members must forget the same records, so the leader writes the
//! limit into the state.

/// The memory of the two records of a request or a script, besides their bytes.
pub(crate) const OVERHEAD_BYTES: u64 = 160;

/// The memory for idempotency keys and their replies.
pub(crate) fn share_of_requests(memory_limit: u64) -> u64 {
    memory_limit / 4
}

/// The memory for the scripts of EVAL, and as much for those of SCRIPT LOAD.
pub(crate) fn share_of_scripts(memory_limit: u64) -> u64 {
    memory_limit / 16
}
