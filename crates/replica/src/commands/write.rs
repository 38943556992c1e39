//! Turns write commands into log entries. A leader proposes the entries, and a follower forwards
//! its commands to the leader.

pub(crate) mod batch;
pub(crate) mod cleaning;
pub(crate) mod eviction;
pub(crate) mod group_commit;
pub(crate) mod in_flight;
pub(crate) mod inbound;
pub(crate) mod origins;

pub(crate) mod own;
pub(crate) mod staging;
pub(crate) mod writes;
