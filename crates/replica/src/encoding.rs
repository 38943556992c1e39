//! Encodes log entries, peer frames and the replicated metadata. This layer has no state.

pub mod describe;
pub(crate) mod entry;
pub mod failure;
pub mod format;
pub mod frames;
pub mod members;
pub mod presentation;
pub mod shards;
pub mod split;
pub mod taken_over;
pub(crate) mod tickets;
