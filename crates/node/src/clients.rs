//! Implements the services for clients that are not commands of the replica: pub/sub, key tracking,
//! watchers, lease expiry and compaction.

pub(crate) mod compaction;
pub(crate) mod lease_clock;
pub(crate) mod pubsub;
pub(crate) mod tracking;
pub(crate) mod watchers;
