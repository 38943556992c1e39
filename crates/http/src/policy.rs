//! Serves `/v1/cluster/policy`, which manages the policy that the leader follows to assign and
//! replace voters.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use axum::routing::get;
use quorate_api::{AdminReply, AdminRequest};
use quorate_cluster::documents::policy::PolicyView;

use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::{answer, json, query};

/// Returns the route of the member policy.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/cluster/policy", get(show).put(set).delete(remove))
}

const POLICY: &str = concat!(
    r#"{"voters":3,"replace_after":"5m","forget_after":"1d","lead_in":"a","vote_in":["a","b"]}"#,
    ", where only voters is required"
);

async fn show(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    let AdminReply::Status(status) = client.ask(AdminRequest::ClusterStatus).await? else {
        return Err(Problem::unexpected_reply());
    };
    answer::json(&client, &status.policy.as_ref().map(PolicyView::from))
}

async fn set(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let view: PolicyView = json::read(&client, body, json::ADMIN_BYTES_MAX, POLICY).await?;
    let wrong = |why| Problem::bad(format!("The member policy is invalid: {why}."));
    client.change(AdminRequest::SetPolicy(Some(view.try_into().map_err(wrong)?))).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

async fn remove(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    client.change(AdminRequest::SetPolicy(None)).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}
