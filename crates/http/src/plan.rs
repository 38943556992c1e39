//! Serves `/v1/cluster/shards/plan`, which watches the traffic of all nodes, and then proposes
//! splits or checks one split (`docs/operate/scale.md`).
//!
//! The response is sent when the watch ends, so a reverse proxy needs a longer timeout.

mod nodes;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::post;
use quorate_api::namespace::NAMESPACES_FORMAT;
use quorate_api::prefix::{Prefix, PrefixSet};
use quorate_api::shards::ShardMap;
use quorate_api::{Error, Reply, Status};
use quorate_cluster::plan::{LayoutPair, NamespaceChange, ProposalFilter, WATCH_MAX};
use serde::Deserialize;

use crate::client::{Client, ClientExtractor};
use crate::error::{Problem, ProblemKind};
use crate::peer::Peer;
use crate::prefix::{self, JsonPrefix};
use crate::{answer, json, query};

pub(crate) const PATH: &str = "/v1/cluster/shards/plan";
const WATCH_DEFAULT: Duration = Duration::from_secs(60);
const EXPECTED: &str = concat!(
    r#"{"watch_ms":60000,"all":false} or {"prefixes":[{"prefix":"a:"}],"spread":false}"#,
    ", where every field is optional"
);

pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route(PATH, post(plan)).route(nodes::PATH, post(nodes::serve))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PlanRequest {
    watch_ms: Option<u64>,
    #[serde(default)]
    prefixes: Vec<JsonPrefix>,
    #[serde(default)]
    spread: bool,
    #[serde(default)]
    all: bool,
}

impl PlanRequest {
    fn layouts(&self, map: &ShardMap, caches: PrefixSet) -> Result<LayoutPair, Problem> {
        let prefixes =
            if self.prefixes.is_empty() { Vec::new() } else { prefix::from_json(&self.prefixes)? };
        LayoutPair::new(map, caches, NamespaceChange { prefixes: &prefixes, spreads: self.spread })
            .map_err(|why| {
                Problem::new(ProblemKind::Refused, format!("The split is impossible: {why}."))
            })
    }
}

fn map_of(status: &Status) -> Arc<ShardMap> {
    status.layout.as_ref().map(|layout| Arc::clone(&layout.map)).unwrap_or_default()
}

async fn caches(client: &Client, status: &Status) -> Result<PrefixSet, Problem> {
    if status.format < NAMESPACES_FORMAT {
        return Ok(PrefixSet::EMPTY);
    }
    let Reply::Bulk(bytes) = client.own_cache_list().await? else {
        return Err(Problem::unexpected_reply());
    };
    let prefixes = Prefix::decode_all(&bytes).ok_or_else(Problem::unexpected_reply)?;
    PrefixSet::new(prefixes.into_iter().map(|it| (it, ()))).ok_or_else(Problem::unexpected_reply)
}

async fn plan(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    nodes::authorize(&client)?;
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let asked: PlanRequest = json::read(&client, body, json::ADMIN_BYTES_MAX, EXPECTED).await?;
    let time = asked.watch_ms.map_or(WATCH_DEFAULT, Duration::from_millis);
    if time.is_zero() || time > WATCH_MAX {
        return Err(Problem::bad(format!("\"watch_ms\" must be 1 to {}.", WATCH_MAX.as_millis())));
    }
    let before = client.current_status().await?;
    let map = map_of(&before);
    let layouts = asked.layouts(&map, caches(&client, &before).await?)?;
    let _open_ended = head.extensions.get::<Arc<Peer>>().map(Peer::open_ended);
    let watching = nodes::watch(&client, head, &before, &layouts, time)?;
    let stopped = |_| Error::Stopped { reason: "this node has been shut down".into() };
    let mut watched = watching.await.map_err(stopped)?;

    let after = client.health().await?;
    for member in &after.members {
        if before.members.iter().all(|known| known.id != member.id) {
            let why = "The node joined during the watch. Watch again.";
            watched.unwatched.insert(member.id.clone(), why.to_owned());
        }
    }
    let is_check = !asked.prefixes.is_empty() || asked.spread;
    let selection = if asked.all { ProposalFilter::All } else { ProposalFilter::Helpful };
    let mut plan = if is_check { watched.check() } else { watched.propose(&before, selection) };
    if map_of(&after).namespaces() != map.namespaces() {
        plan.warnings.push("The namespaces changed during the watch. Watch again.".to_owned());
    }
    answer::json(&client, &plan)
}
