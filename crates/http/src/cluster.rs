//! Serves `/v1/cluster` and `/v1/node`, which report status, change the membership and transfer
//! leadership.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use axum::routing::{delete, get, post};
use quorate_api::{AdminReply, AdminRequest, Place};
use quorate_cluster::documents::members::Membership;
use quorate_cluster::documents::shards::{Layout, Shard};
use serde::Deserialize;

use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::status::{ClusterView, StatusView};
use crate::{answer, body, json, member, path, query};

/// Returns the routes under `/v1/cluster` and `/v1/node`.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/v1/node", get(node))
        .route("/v1/cluster", get(cluster))
        .route("/v1/cluster/members", get(members).post(join))
        .route("/v1/cluster/members/{member}", delete(leave))
        .route("/v1/cluster/members/{member}/promote", post(promote))
        .route("/v1/cluster/members/{member}/demote", post(demote))
        .route("/v1/cluster/members/{member}/replace", post(replace))
        .route("/v1/cluster/transfer", post(transfer))
        .merge(crate::policy::routes())
        .merge(crate::caches::routes())
        .merge(crate::quotas::routes())
        .merge(crate::shards::routes())
        .merge(crate::growth::routes())
}

const JOIN: &str =
    r#"{"addr":"host:port","id":"name","learner":false}, where only addr is required"#;
const REPLACE: &str = r#"{"addr":"host:port","id":"name"}, where id is optional"#;
const TRANSFER: &str = r#"{"to":"name"}, or no body to select the most up-to-date voter"#;

async fn node(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    answer::json(&client, &StatusView::from(&client.status().await?))
}

async fn cluster(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    let AdminReply::Status(status) = client.ask(AdminRequest::ClusterStatus).await? else {
        return Err(Problem::unexpected_reply());
    };
    let (mut view, own) = (ClusterView::from(&*status), client.status().await?);
    (view.shards, view.layout) = (Shard::all_of(&own), Layout::of(&own));
    answer::json(&client, &view)
}

/// The members, as the leader sees them.
async fn members(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    match client.ask(AdminRequest::ClusterStatus).await? {
        AdminReply::Status(status) => answer::json(&client, &Membership::from(&*status)),
        _ => Err(Problem::unexpected_reply()),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JoinRequest {
    addr: String,
    id: Option<String>,
    #[serde(default)]
    learner: bool,
}

async fn join(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
    body: Body,
) -> Result<Response, Problem> {
    query::none(&uri)?;
    let JoinRequest { addr, id, learner } =
        json::read(&client, body, json::ADMIN_BYTES_MAX, JOIN).await?;
    let place = if learner { Place::Learner } else { Place::AsItWishes };
    client.change(member::join_as(id, addr, place)?).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

/// The member named in a path; `action` may follow it.
fn member_in(uri: &Uri, action: &str) -> Result<String, Problem> {
    path::text(path::segment_before(uri, "/v1/cluster/members/", action)?)
}

async fn leave(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let quorum_check = query::quorum_check(&head.uri)?;
    let member = member_in(&head.uri, "")?;
    client.change(AdminRequest::Leave { member, quorum_check }).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

async fn promote(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    query::none(&head.uri)?;
    let member = member_in(&head.uri, "/promote")?;
    client.change(AdminRequest::Promote { member }).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

async fn demote(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let quorum_check = query::quorum_check(&head.uri)?;
    let member = member_in(&head.uri, "/demote")?;
    client.change(AdminRequest::Demote { member, quorum_check }).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReplaceRequest {
    addr: String,
    id: Option<String>,
}

async fn replace(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let old = member_in(&head.uri, "/replace")?;
    let ReplaceRequest { addr, id } =
        json::read(&client, body, json::ADMIN_BYTES_MAX, REPLACE).await?;
    client.change(member::join_as(id, addr, Place::Of(old))?).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct TransferRequest {
    to: Option<String>,
}

async fn transfer(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
    body: Body,
) -> Result<Response, Problem> {
    query::none(&uri)?;
    let held = body::read(&client, body, json::ADMIN_BYTES_MAX).await?;
    let TransferRequest { to } = if held.bytes.is_empty() {
        TransferRequest::default()
    } else {
        json::parse(&held, TRANSFER)?
    };
    client.change(AdminRequest::Transfer { to }).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}
