//! What a handler works with: the state at the time of its command, its budget, and the parsers of
//! arguments that several types share.

pub(crate) mod applying;
pub(crate) mod awaited;
pub(crate) mod budget;
pub(crate) mod counts;
pub(crate) mod events;
pub(crate) mod expiry;
pub(crate) mod long_double;
pub(crate) mod number;
pub(crate) mod patience;
pub(crate) mod reading;
pub(crate) mod stop;
