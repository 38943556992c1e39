//! Provides the amounts of memory from which the binary derives its defaults.

pub(crate) use quorate_env::real::memory::{default_limit, earlier_default_limit, in_all, share};

/// The file that marks a data directory from before 0.5.0, whose default limit ignores
/// `memory.high`. The cluster format identifies such a directory only until the upgrade completes.
pub(crate) const IGNORES_HIGH_FILE: &str = "ignores-memory-high";
