//! Builds the replies that several JSON commands share. Clients match on the error texts, so these
//! begin as in RedisJSON.

use quorate_api::Reply;
use quorate_json::{Error, Path};

use crate::context::stop::EarlyExit;

pub(super) fn count(number: usize) -> Reply {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

pub(super) fn missing_key() -> EarlyExit {
    Reply::err("could not perform this operation on a key that doesn't exist").into()
}

pub(super) fn missing_path(path: &Path) -> EarlyExit {
    Error::PathNotFound(path.excerpt()).into()
}

/// The error for a legacy path without a match of the `expected` type, such as "an array".
pub(super) fn no_match(path: &Path, expected: &str) -> EarlyExit {
    Reply::err(format!("Path '{}' does not exist or not {expected}", path.excerpt())).into()
}
