//! Implements the HTTP APIs of Quorate's predecessors, one per submodule, so that their existing
//! clients continue to work.

pub(crate) mod hraftd;
pub(crate) mod huffleraft;
pub(crate) mod raftkv;

use axum::response::Response;
use quorate_api::{Consistency, Reply};
use serde::Serialize;

use crate::answer;
use crate::client::Client;
use crate::error::{Problem, ProblemKind};

/// Answers with the value of a key as text, in the `shape` of a dialect. It is empty when the key
/// does not exist, as in the predecessors.
///
/// # Errors
/// The value is binary, or as [`Client::read`].
async fn get<T: Serialize>(
    client: &Client,
    key: String,
    consistency: Consistency,
    shape: impl FnOnce(String, String) -> T + Send + 'static,
) -> Result<Response, Problem> {
    let reply = client.read(["GET", &key], consistency).await?;
    answer::json_of(client, reply, |reply| Ok(shape(key, text(reply)?))).await
}

fn text(reply: Reply) -> Result<String, Problem> {
    match reply {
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
