//! Implements the replicated state machine. Applying an entry depends only on the state and the
//! entry.

pub(crate) mod carry;
pub(crate) mod catalog;
pub(crate) mod error;
pub(crate) mod machine;
pub(crate) mod outcome;
pub(crate) mod placed;
pub(crate) mod rights;
