//! Implements the components that queue, propose and execute commands.

pub(crate) mod apply;
pub(crate) mod cross_slot;
pub(crate) mod jobs;
pub(crate) mod propose;
pub(crate) mod read;
pub(crate) mod scripts;
pub(crate) mod tickets;
pub(crate) mod users;
pub(crate) mod write;
