//! Implements the commands that manage replicated state other than keys, such as users and scripts,
//! and the maintenance commands that the leader proposes.

pub(crate) mod backups;
pub(crate) mod caches;
pub(crate) mod clock;
pub(crate) mod counting;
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
