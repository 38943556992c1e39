//! Provides the context in which command handlers run: access to the state at the time of the
//! command, the work budget, and argument parsers that several data types share.

pub(crate) mod applying;
pub(crate) mod awaited;
pub(crate) mod budget;
pub(crate) mod counts;
pub(crate) mod estimates;
pub(crate) mod events;
pub(crate) mod expiry;
pub(crate) mod long_double;
pub(crate) mod number;
pub(crate) mod patience;
pub(crate) mod reading;
pub(crate) mod stop;
