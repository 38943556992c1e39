//! Serves the endpoints that grant, renew, inspect and revoke leases.

use axum::extract::Request;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use quorate_api::Consistency;
use quorate_api::duration::{self, LONGEST, SECOND};
use quorate_api::versioned::{
    LeaseGrant, LeaseKeepAlive, LeaseList, LeaseResponse, LeaseRevoke, LeaseTimeToLive, Refusal,
    Request as _,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::shapes::StringInt;
use super::{write, written};
use crate::binary::JsonBytes;
use crate::client::ClientExtractor;
use crate::error::Problem;
use crate::query::{self, Parameters};
use crate::{answer, json};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantRequest {
    ttl: Ttl,
    id: Option<StringInt>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a ttl in seconds, or a string with a unit")]
enum Ttl {
    Seconds(StringInt),
    WithUnit(String),
}

impl Ttl {
    fn seconds(self) -> Result<i64, Problem> {
        match self {
            Self::Seconds(StringInt(seconds @ 1..)) => Ok(seconds),
            Self::Seconds(_) => {
                Err(Problem::bad("The ttl of a lease must be a positive number of seconds."))
            }
            Self::WithUnit(text) => duration::parse_seconds(&text, None, SECOND..=LONGEST)
                .map(|time| time.as_secs().cast_signed())
                .map_err(|advice| Problem::bad(format!("The ttl {text:?} is invalid: {advice}."))),
        }
    }
}

#[derive(Serialize)]
struct Lease {
    id: StringInt,
    keys: Option<Vec<JsonBytes>>,
    remaining: i64,
    ttl: i64,
}

#[derive(Serialize)]
struct Leases {
    leases: Vec<StringInt>,
}

/// The id in `/v1/versioned/leases/<id>`.
fn id(uri: &Uri) -> Result<i64, Problem> {
    let id = uri.path().split('/').nth(4).and_then(|id| id.parse().ok());
    id.ok_or_else(|| {
        Problem::bad(
            "The lease ID must be the decimal number that POST /v1/versioned/leases returned.",
        )
    })
}

fn renewed(lease: &LeaseResponse) -> Response {
    written(&json!({ "id": StringInt(lease.id), "ttl": lease.ttl }))
}

pub(super) async fn grant(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let expected = r#"{"ttl":30}, in seconds"#;
    let GrantRequest { ttl, id } =
        json::read(&client, body, json::ADMIN_BYTES_MAX, expected).await?;
    let grant = LeaseGrant { ttl: ttl.seconds()?, id: id.unwrap_or_default().0 };
    let mut response = renewed(&write(&client, &head, &grant).await?);
    *response.status_mut() = StatusCode::CREATED;
    Ok(response)
}

pub(super) async fn keep_alive(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
) -> Result<Response, Problem> {
    query::none(&uri)?;
    // Ignore any Idempotency-Key: a stored reply would report a TTL that the lease no longer has.
    let request = LeaseKeepAlive { id: id(&uri)? };
    let lease = client.versioned(&request, Consistency::Linearizable, None).await?;
    if lease.ttl <= 0 {
        return Err(Refusal::LeaseNotFound.into());
    }
    Ok(renewed(&lease))
}

pub(super) async fn revoke(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    query::none(&head.uri)?;
    write(&client, &head, &LeaseRevoke { id: id(&head.uri)? }).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

pub(super) async fn describe(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
) -> Result<Response, Problem> {
    let given = Parameters::of(&uri, &["keys", "consistency", "max_staleness"])?;
    let request = LeaseTimeToLive { id: id(&uri)?, keys: given.is_on("keys")? };
    let reply = client.versioned_reply(request.call(), given.consistency()?, None).await?;
    let shape = move |reply| {
        let lease = LeaseTimeToLive::parse(reply)?;
        if lease.ttl < 0 {
            return Err(Refusal::LeaseNotFound.into());
        }
        let keys = request.keys.then(|| Vec::from_iter(lease.keys.into_iter().map(JsonBytes)));
        Ok(Lease { id: StringInt(lease.id), keys, remaining: lease.ttl, ttl: lease.granted_ttl })
    };
    answer::json_of(&client, reply, shape).await
}

pub(super) async fn list(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
) -> Result<Response, Problem> {
    let reply = client.versioned_reply(LeaseList.call(), query::consistency(&uri)?, None).await?;
    let shape = |reply| {
        Ok(Leases { leases: LeaseList::parse(reply)?.leases.into_iter().map(StringInt).collect() })
    };
    answer::json_of(&client, reply, shape).await
}
