//! Implements the components that administer a Raft group: its members, their health, its events
//! and its archive.

pub(crate) mod archive;
pub(crate) mod events;
pub(crate) mod health;
pub(crate) mod membership;
pub(crate) mod registration;
pub(crate) mod reports;
pub(crate) mod requests;
pub(crate) mod start;
pub(crate) mod status;
pub(crate) mod take_over;
