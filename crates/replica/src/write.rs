//! From commands to a log entry. A leader proposes it, and a follower forwards the commands.

pub(crate) mod batch;
pub(crate) mod bundles;
pub(crate) mod cleaning;
pub(crate) mod eviction;
pub(crate) mod group_commit;

mod own;
pub(crate) mod placed;
pub(crate) mod staging;
pub(crate) mod writes;
