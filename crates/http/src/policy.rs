//! Serves `/v1/cluster/policy`, which manages the policy that the leader follows to assign and
//! replace voters.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use axum::routing::get;
use quorate_api::{AdminReply, AdminRequest, MemberPolicy, duration};
use serde::{Deserialize, Serialize};

use crate::client::{Client, Through};
use crate::error::Problem;
use crate::{answer, json, query};

/// Its route.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/cluster/policy", get(show).put(set).delete(remove))
}

const POLICY: &str = concat!(
    r#"{"voters":3,"replace_after":"5m","forget_after":"1d","lead_in":"a","vote_in":["a","b"]}"#,
    ", where only voters is required"
);

/// A policy as JSON, the same in requests and answers.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyView {
    voters: usize,
    replace_after: Option<String>,
    forget_after: Option<String>,
    lead_in: Option<String>,
    #[serde(default)]
    vote_in: Vec<String>,
}

impl From<&MemberPolicy> for PolicyView {
    fn from(policy: &MemberPolicy) -> Self {
        Self {
            voters: policy.voters,
            replace_after: Some(duration::show(policy.replace_after)),
            forget_after: policy.forget_after.map(duration::show),
            lead_in: policy.lead_in.clone(),
            vote_in: policy.vote_in.clone(),
        }
    }
}

impl TryFrom<PolicyView> for MemberPolicy {
    type Error = String;

    fn try_from(view: PolicyView) -> Result<Self, String> {
        let PolicyView { voters, replace_after, forget_after, lead_in, vote_in } = view;
        let mut policy = Self { voters, lead_in, vote_in, ..Self::default() };
        for (name, text) in [("replace-after", replace_after), ("forget-after", forget_after)] {
            let Some(text) = text else { continue };
            policy.set(name, &text).map_err(|advice| format!("{name} is {text:?}: {advice}"))?;
        }
        policy.check().map(|()| policy)
    }
}

async fn show(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    let AdminReply::Status(status) = client.ask(AdminRequest::ClusterStatus).await? else {
        return Err(Problem::unexpected_reply());
    };
    answer::json(&client, &status.policy.as_ref().map(PolicyView::from))
}

async fn set(Through(client): Through, request: Request) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let view: PolicyView = json::read(&client, body, json::ADMIN_BYTES_MAX, POLICY).await?;
    let wrong = |why| Problem::bad(format!("The member policy is invalid: {why}."));
    client.change(AdminRequest::SetPolicy(Some(view.try_into().map_err(wrong)?))).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

async fn remove(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    client.change(AdminRequest::SetPolicy(None)).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}
