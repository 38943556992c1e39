//! Queues committed entries until they can be applied, and routes their replies.

pub(crate) mod addressees;
pub(crate) mod long_entries;
pub(crate) mod prefetch;
pub(crate) mod queue;
