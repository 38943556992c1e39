//! Implements the Redis data types. Each type has a module with its commands, and the remaining
//! modules contain code that several types share.

pub(crate) mod bitmap;
mod candidates;
pub(crate) mod data_type;
pub(crate) mod dictionary;
pub(crate) mod editing;
pub(crate) mod gathered;
pub(crate) mod hash;
pub(crate) mod hyperloglog;
pub(crate) mod json;
pub(crate) mod list;
pub(crate) mod packed;
pub(crate) mod pieces;
pub(crate) mod random;
pub(crate) mod restoring;
mod returns;
pub(crate) mod scan;
pub(crate) mod set;
pub(crate) mod sorted_set;
pub(crate) mod stream;
pub(crate) mod string;
