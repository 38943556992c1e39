//! Implements huffleraft's HTTP API: `/<name>/key` and `/<name>/join`, for any store name.
//!
//! huffleraft had no reads over HTTP. Quorate adds them, using the same JSON format as for writes.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{get, post};
use serde::{Deserialize, Serialize};

use crate::body::ChargedBody;
use crate::client::{Client, ClientExtractor, command};
use crate::error::Problem;
use crate::{answer, idempotency, json, member, path, query};

/// Returns the routes of huffleraft's API. Overlapping routes of the other APIs take precedence,
/// because the router prefers fixed paths.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/{name}/key", post(set))
        .route("/{name}/key/{*key}", get(read).delete(delete))
        .route("/{name}/join", post(join))
}

const PAIR: &str = r#"{"key":"...","val":"..."}"#;
const JOIN: &str = r#"{"addr":"host:port"}"#;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Pair {
    key: String,
    val: String,
}

async fn set(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let idempotency = idempotency::of(&head.headers)?;
    let decode = |held: &ChargedBody| {
        let Pair { key, val } = json::parse(held, PAIR)?;
        json::check_pair(&key, &val)?;
        command(["SET", &key, &val])
    };
    let (call, _held) = json::read_large(&client, body, decode).await?;
    client.write_call(call, idempotency).await?;
    Ok(answer::done())
}

async fn read(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    let key = path::text(path::third_segment(&uri)?)?;
    super::get(&client, key, query::loose_consistency(&uri)?, |key, val| Pair { key, val }).await
}

async fn delete(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    query::none(&head.uri)?;
    let key = path::third_segment(&head.uri)?;
    client.write([b"DEL", key.as_slice()], idempotency::of(&head.headers)?).await?;
    Ok(answer::done())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JoinRequest {
    addr: String,
}

async fn join(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
    body: Body,
) -> Result<Response, Problem> {
    query::none(&uri)?;
    let JoinRequest { addr } = json::read(&client, body, json::ADMIN_BYTES_MAX, JOIN).await?;
    client.change(member::join(None, addr)?).await?;
    Ok(answer::done())
}
