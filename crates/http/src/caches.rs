//! Serves `/v1/cluster/caches`, which manages the list of key prefixes that may be evicted.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{get, post};
use quorate_api::audit::{Category, Outcome, Record};
use quorate_api::prefix::Prefix;
use quorate_api::{CommandId, Consistency, OwnedCall, Reply};
use quorate_cluster::documents::memory::CacheList;
use quorate_cluster::documents::prefix::Prefixes;
use serde::Deserialize;

use crate::client::{Client, ClientExtractor, command};
use crate::error::{Problem, ProblemKind};
use crate::prefix::{self, JsonPrefix};
use crate::{answer, json, query};

/// Returns the routes of the cache list.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/v1/cluster/caches", get(list))
        .route("/v1/cluster/caches/add", post(add))
        .route("/v1/cluster/caches/remove", post(remove))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CachePrefixRequest {
    prefixes: Vec<JsonPrefix>,
    /// Permits a removal that leaves the list empty.
    #[serde(default)]
    force: bool,
}

async fn list(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    let call = OwnedCall { consistency: Consistency::Linearizable, ..command(["CACHE.LIST"])? };
    let reply = client.execute(call).await??;
    respond(&client, reply).await
}

async fn add(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    change(&client, request, CommandId::CacheAdd).await
}

async fn remove(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    change(&client, request, CommandId::CacheRemove).await
}

async fn change(client: &Client, request: Request, id: CommandId) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    client.may_run(id, &[])?;
    let expected = r#"{"prefixes":[{"database":0,"prefix":"cache:"}]}"#;
    let CachePrefixRequest { prefixes, force } =
        json::read(client, body, json::ADMIN_BYTES_MAX, expected).await?;
    let prefixes = prefix::from_json(&prefixes)?;
    let (action, mut words) = if id == CommandId::CacheAdd {
        ("cache|add", vec![Vec::from("CACHE.ADD")])
    } else {
        let mode = if force { "FORCE" } else { "SAFE" };
        ("cache|remove", vec![Vec::from("CACHE.REMOVE"), Vec::from(mode)])
    };
    for prefix in &prefixes {
        words.extend([prefix.db().to_string().into_bytes(), prefix.bytes().to_vec()]);
    }
    let call = command(words)?;
    let record = Record::new(Category::Settings, action).on(prefixes.iter().map(Prefix::to_string));
    let record = client.begin_record(record)?;
    let answer = client.execute(call).await;
    record.end(answer.as_ref().map_or(Outcome::Failed, Outcome::of));
    let reply = answer??;
    respond(client, reply).await
}

async fn respond(client: &Client, reply: Reply) -> Result<Response, Problem> {
    let prefixes = match reply {
        Reply::Bulk(bytes) => Prefix::decode_all(&bytes).ok_or_else(Problem::unexpected_reply)?,
        Reply::Error(error) => {
            let detail = format!("Nothing was changed: {}.", error.message);
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        _ => return Err(Problem::unexpected_reply()),
    };
    let policy = client.health().await?.eviction.policy.name().to_owned();
    answer::json(client, &CacheList { prefixes: Prefixes(prefixes), policy })
}
