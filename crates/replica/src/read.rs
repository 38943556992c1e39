//! Reads: when they may be answered, from which state, and on which thread.

pub(crate) mod barrier;
pub(crate) mod follow;
pub(crate) mod forwarded_reads;
pub(crate) mod long_reads;
pub(crate) mod outcome;
pub(crate) mod overtaking;
pub(crate) mod reads;
