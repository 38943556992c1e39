//! The HTTP interfaces of Quorate's predecessors, so that the curl commands of their users still
//! work. One file each.

pub(crate) mod hraftd;
pub(crate) mod huffleraft;
pub(crate) mod raftkv;

use quorate_api::{Consistency, Reply};

use crate::client::Client;
use crate::error::{Problem, ProblemKind};

/// The value of a key as text, empty when the key does not exist, as in the predecessors.
///
/// # Errors
/// The value is binary, or as [`Client::read`].
async fn get(client: &Client, key: &str, consistency: Consistency) -> Result<String, Problem> {
    match client.read(["GET", key], consistency).await? {
        Reply::Nil => Ok(String::new()),
        Reply::Bulk(value) => String::from_utf8(value.into()).map_err(|_| {
            Problem::new(
                ProblemKind::NotText,
                "The value is not UTF-8 and can't be shown in JSON. Get its bytes from \
                 /v1/kv/<key>.",
            )
        }),
        _ => Err(Problem::unexpected_reply()),
    }
}
