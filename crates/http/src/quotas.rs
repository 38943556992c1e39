//! Serves `/v1/cluster/quotas`, which manages the memory quotas of namespaces.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{get, post};
use quorate_api::growth::Order;
use quorate_api::{AdminRequest, quota};
use quorate_cluster::documents::memory::QuotaList;
use serde::Deserialize;

use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::growth::give;
use crate::prefix::{self, JsonPrefix};
use crate::{answer, json, query};

/// Returns the routes of quotas.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/v1/cluster/quotas", get(list))
        .route("/v1/cluster/quotas/set", post(set))
        .route("/v1/cluster/quotas/remove", post(remove))
}

async fn list(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    // This request checks the permissions, and waits until this node has the current layout.
    client.demand(AdminRequest::Shards(Order::Show)).await?;
    answer::json(&client, &QuotaList::from(&client.health().await?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetQuotaRequest {
    prefixes: Vec<JsonPrefix>,
    quota_bytes: u64,
}

async fn set(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let expected = r#"{"prefixes":[{"prefix":"mail:"}],"quota_bytes":2147483648}"#;
    let SetQuotaRequest { prefixes, quota_bytes } =
        json::read(&client, body, json::ADMIN_BYTES_MAX, expected).await?;
    let bytes = quota::check(quota_bytes)
        .map_err(|why| Problem::bad(format!("\"quota_bytes\" is invalid: {why}.")))?;
    give(&client, Order::Quota { prefixes: prefix::from_json(&prefixes)?, bytes: Some(bytes) })
        .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RemoveQuotaRequest {
    prefixes: Vec<JsonPrefix>,
}

async fn remove(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let expected = r#"{"prefixes":[{"prefix":"mail:"}]}"#;
    let RemoveQuotaRequest { prefixes } =
        json::read(&client, body, json::ADMIN_BYTES_MAX, expected).await?;
    give(&client, Order::Quota { prefixes: prefix::from_json(&prefixes)?, bytes: None }).await
}
