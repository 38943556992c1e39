//! Groups the modules that implement the string commands.

pub(crate) mod compare;
pub(crate) mod counter;
mod data_type;
pub(crate) mod get;
mod options;
pub(crate) mod range;
pub(crate) mod set;

pub(crate) use self::data_type::{TYPE, integer};

#[cfg(test)]
mod tests;
