//! Implements the subcommands that connect to a cluster, read backups, or operate on the data
//! directory of a stopped node.

pub(crate) mod backup;
pub(crate) mod cache;
pub(crate) mod config;
pub(crate) mod connection;
pub(crate) mod content;
pub(crate) mod data;
pub(crate) mod destination;
pub(crate) mod doctor;
pub(crate) mod export;
pub(crate) mod health;
pub(crate) mod import;
pub(crate) mod inspect;
pub(crate) mod lists;
pub(crate) mod member;
pub(crate) mod prefixes;
pub(crate) mod quota;
pub(crate) mod recover;
pub(crate) mod shard;
pub(crate) mod shell;
pub(crate) mod status;
pub(crate) mod user;
pub(crate) mod versioned;
pub(crate) mod watch;
