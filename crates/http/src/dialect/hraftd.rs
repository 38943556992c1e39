//! Implements hraftd's HTTP API: `/key`, `/join`, `/leave` and `/status`, plus `/xdr/log/<index>`
//! from hraftd's Redis fork.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{get, post};
use quorate_api::status::MemberStatus;
use quorate_api::{AdminReply, AdminRequest, OwnedCall, QuorumCheck};
use serde::{Deserialize, Serialize};

use crate::body::ChargedBody;
use crate::client::{Client, ClientExtractor, command};
use crate::error::{Problem, ProblemKind};
use crate::{answer, idempotency, json, member, path, query};

/// Returns the routes of hraftd's API.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route(PATH, post(set))
        .route("/key/{*key}", get(read).delete(delete))
        .route("/join", post(join))
        .route("/leave", post(leave))
        .route("/status", get(status))
        .route("/xdr/log/{index}", get(log_entry))
}

/// The path to which pairs are posted.
pub(crate) const PATH: &str = "/key";
/// The part of a path before the key.
pub(crate) const PREFIX: &str = "/key/";

const PAIRS: &str = r#"an object of strings, like {"key":"value"}"#;
const JOIN: &str = r#"{"addr":"host:port","id":"name"}, where id is optional"#;
const LEAVE: &str = r#"{"addr":"host:port"}"#;

pub(crate) async fn set(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let idempotency = idempotency::of(&head.headers)?;
    if let (Some(call), _held) = json::read_large(&client, body, mset).await? {
        client.write_call(call, idempotency).await?;
    }
    Ok(answer::done())
}

/// Builds an MSET from the pairs in the body, or returns `None` if there are no pairs.
fn mset(held: &ChargedBody) -> Result<Option<OwnedCall>, Problem> {
    let json::Pairs(pairs) = json::parse(held, PAIRS)?;
    for (key, value) in &pairs {
        json::check_pair(key, value)?;
    }
    let arguments = pairs.iter().flat_map(|(key, value)| [key.as_str(), value.as_str()]);
    (!pairs.is_empty()).then(|| command(std::iter::once("MSET").chain(arguments))).transpose()
}

pub(crate) async fn read(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let uri = request.into_parts().0.uri;
    let key = path::text(path::segment(&uri, PREFIX)?)?;
    let shape = |key, value| std::collections::BTreeMap::from([(key, value)]);
    super::get(&client, key, query::loose_consistency(&uri)?, shape).await
}

async fn delete(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    query::none(&head.uri)?;
    let key = path::segment(&head.uri, PREFIX)?;
    client.write([b"DEL", key.as_slice()], idempotency::of(&head.headers)?).await?;
    Ok(answer::done())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JoinRequest {
    addr: String,
    id: Option<String>,
}

async fn join(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
    body: Body,
) -> Result<Response, Problem> {
    query::none(&uri)?;
    let JoinRequest { addr, id } = json::read(&client, body, json::ADMIN_BYTES_MAX, JOIN).await?;
    client.change(member::join(id, addr)?).await?;
    Ok(answer::done())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LeaveRequest {
    addr: String,
}

async fn leave(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
    body: Body,
) -> Result<Response, Problem> {
    query::none(&uri)?;
    let LeaveRequest { addr } = json::read(&client, body, json::ADMIN_BYTES_MAX, LEAVE).await?;
    if addr.is_empty() {
        return Err(Problem::bad(format!("addr is empty. Send {LEAVE}.")));
    }
    client
        .change(AdminRequest::Leave { member: addr, quorum_check: QuorumCheck::KeepMajority })
        .await?;
    Ok(answer::done())
}

/// A node in the form of hraftd; unknown values are empty strings.
#[derive(Default, Serialize)]
struct Node<'a> {
    id: &'a str,
    address: &'a str,
}

impl<'a> From<&'a MemberStatus> for Node<'a> {
    fn from(member: &'a MemberStatus) -> Self {
        Self { id: &member.id, address: &member.addr }
    }
}

#[derive(Serialize)]
struct StatusResponse<'a> {
    me: Node<'a>,
    leader: Node<'a>,
    followers: Vec<Node<'a>>,
}

async fn status(ClientExtractor(client): ClientExtractor) -> Result<Response, Problem> {
    let status = client.status().await?;
    let leads = |member: &&MemberStatus| status.leader != 0 && member.node == status.leader;
    let view = StatusResponse {
        me: Node { id: &status.id, address: &status.addr },
        leader: status.members.iter().find(leads).map(Node::from).unwrap_or_default(),
        followers: status.members.iter().filter(|it| !leads(it)).map(Node::from).collect(),
    };
    answer::json(&client, &view)
}

async fn log_entry(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
) -> Result<Response, Problem> {
    let index = uri.path().strip_prefix("/xdr/log/").and_then(|index| index.parse().ok());
    let Some(index) = index else {
        return Err(Problem::bad("The log index must be a number, as in /xdr/log/12."));
    };
    match client.ask(AdminRequest::ReadLog { index }).await? {
        AdminReply::LogEntry { index, term, kind, data } => {
            let line = format!("i {index} t {term} t {kind} d {data}");
            Ok(answer::text(client.hold(line.into())))
        }
        AdminReply::Refused(reason) => {
            let detail = format!("{reason}. GET /v1/node shows the range of indexes in the log.");
            Err(Problem::new(ProblemKind::EntryNotFound, detail))
        }
        _ => Err(Problem::unexpected_reply()),
    }
}
