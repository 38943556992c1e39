//! Implements the HTTP API of raft-kv-example: `/keys/<k>/` and `/cluster/join/`. The trailing
//! slash is optional.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{get, post};
use serde::{Deserialize, Serialize};

use crate::body::ChargedBody;
use crate::charged::OverflowPolicy;
use crate::client::{Client, ClientExtractor, command};
use crate::error::Problem;
use crate::{answer, idempotency, json, member, path, query};

/// Returns the routes of raft-kv-example's API.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/keys/{*key}", get(read).post(set))
        .route("/cluster/join", post(join))
        .route("/cluster/join/", post(join))
}

const VALUE: &str = r#"{"value":"..."}"#;
const JOIN: &str = r#"{"address":"host:port"}"#;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Value {
    value: String,
}

async fn set(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let key = path::segment_then_slash(&head.uri, "/keys/")?;
    let idempotency = idempotency::of(&head.headers)?;
    let charge = client.account().charge(0);
    let decode = move |held: &ChargedBody| {
        let pair: Value = json::parse(held, VALUE)?;
        json::check_value(&pair.value)?;
        let answer = answer::json_charged(charge, OverflowPolicy::Send, &pair)?;
        Ok((command([b"SET", key.as_slice(), pair.value.as_bytes()])?, answer))
    };
    let ((call, answer), _held) = json::read_large(&client, body, decode).await?;
    client.write_call(call, idempotency).await?;
    Ok(answer)
}

async fn read(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    let key = path::text(path::segment_then_slash(&uri, "/keys/")?)?;
    super::get(&client, key, query::loose_consistency(&uri)?, |_, value| Value { value }).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JoinRequest {
    address: String,
}

async fn join(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
    body: Body,
) -> Result<Response, Problem> {
    query::none(&uri)?;
    let JoinRequest { address } = json::read(&client, body, json::ADMIN_BYTES_MAX, JOIN).await?;
    client.change(member::join(None, address)?).await?;
    Ok(answer::content("application/json", "{}"))
}
