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
use crate::v1::FoundValue;

/// Responds with a key's value as text, in the `shape` of a compatibility API. As in the
/// predecessors, the value is empty if the key does not exist.
///
/// # Errors
/// The value is binary, or as [`Client::read`].
async fn get<T: Serialize>(
    client: &Client,
    key: String,
    consistency: Consistency,
    shape: impl FnOnce(String, String) -> T + Send + 'static,
) -> Result<Response, Problem> {
    // Unlike GET, `KV.GET` waits until the buffer pool has space. The JSON response needs that
    // space, because it copies the value.
    let reply = client.read(["KV.GET", &key], consistency).await?;
    answer::json_of(client, reply, |reply| Ok(shape(key, text(reply)?))).await
}

fn text(reply: Reply) -> Result<String, Problem> {
    let Some(found) = FoundValue::from(reply)? else { return Ok(String::new()) };
    String::from_utf8(found.value.into()).map_err(|_| {
        Problem::new(
            ProblemKind::NotText,
            "The value is not UTF-8 and can't be shown in JSON. Get its bytes from /v1/kv/<key>.",
        )
    })
}
