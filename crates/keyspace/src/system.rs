//! Handlers for what the cluster stores besides keys, and for the leader's own commands.

pub(crate) mod backups;
pub(crate) mod eviction;
pub(crate) mod foreign;
pub mod functions;
pub(crate) mod housekeep;
pub(crate) mod import;
pub mod scripts;
pub(crate) mod shared;
pub(crate) mod staging;
pub(crate) mod tables;
pub(crate) mod users;
pub(crate) mod watch;
