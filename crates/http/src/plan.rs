//! Serves `/v1/cluster/shards/plan`, which watches the traffic of all nodes, and then proposes
//! splits or checks one split (`docs/operate/scale.md`).
//!
//! The response is sent when the watch ends, so a reverse proxy needs a longer timeout.
//!
//! | response field | meaning |
//! | --- | --- |
//! | `watch_ms` | the requested duration |
//! | `groups` | `prefixes`, `text`, the counts `requests` and `writes`, `clients`, and a `command` and a `note` that can be null; empty for a check |
//! | `broken` | requests that would fail, with `client`, `command`, `keys` and `text` |
//! | `unwatched` | each `node` whose traffic is missing, with the `reason`. Unless this list is empty, the report is incomplete and has no commands |
//! | `warnings` | sentences for the operator |

mod labels;
mod nodes;
mod proposals;
mod recorder;
mod rules;
mod summary;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::post;
use quorate_api::namespace::NAMESPACES_FORMAT;
use quorate_api::prefix::{Prefix, PrefixSet};
use quorate_api::shards::ShardMap;
use quorate_api::{Error, Reply, Status, duration};
use quorate_cluster::documents::prefix::Prefixes;
use serde::Deserialize;
use serde_json::{Value, json};

use self::nodes::Watched;
use self::proposals::{GROUPS_MAX, Group};
use self::rules::Rules;
use self::summary::{ClientInfo, Example};
use crate::client::{Client, Through};
use crate::error::{Problem, ProblemKind};
use crate::peer::Peer;
use crate::prefix::{self, JsonPrefix};
use crate::{answer, json, query};

pub(crate) const PATH: &str = "/v1/cluster/shards/plan";
/// The longest watch of traffic. Watching slows every request down.
pub const WATCH_MAX: Duration = Duration::from_secs(3600);
const WATCH_DEFAULT: Duration = Duration::from_secs(60);
const EXPECTED: &str =
    r#"{"watch_ms":60000,"prefixes":[{"prefix":"a:"}],"spread":false}, where all are optional"#;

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
}

impl PlanRequest {
    fn rules(&self, map: &ShardMap, caches: PrefixSet) -> Result<Rules, Problem> {
        let prefixes =
            if self.prefixes.is_empty() { Vec::new() } else { prefix::from_json(&self.prefixes)? };
        let mut rules = Rules::new(map, caches);
        let namespace = rules.separate(&prefixes).map_err(|why| {
            Problem::new(ProblemKind::Refused, format!("The split is impossible: {why}."))
        })?;
        if self.spread {
            rules.future = rules.future.with_spread(namespace);
        }
        Ok(rules)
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

async fn plan(Through(client): Through, request: Request) -> Result<Response, Problem> {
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
    let rules = asked.rules(&map, caches(&client, &before).await?)?;
    let labels = rules.labels();
    let _open_ended = head.extensions.get::<Arc<Peer>>().map(Peer::open_ended);
    let watching = nodes::watch(&client, head, &before, rules, time)?;
    let stopped = |_| Error::Stopped { reason: "this node has been shut down".into() };
    let mut watched = watching.await.map_err(stopped)?;

    let after = client.health().await?;
    for member in &after.members {
        if before.members.iter().all(|known| known.id != member.id) {
            let why = "The node joined during the watch. Watch again.";
            watched.unwatched.insert(member.id.clone(), why.to_owned());
        }
    }
    let mut groups = Vec::new();
    if asked.prefixes.is_empty() && !asked.spread {
        groups = proposals::propose(&mut watched.summary, &labels, &map);
    }
    let mut warnings = warnings(&watched, &groups, time);
    if map_of(&after).namespaces() != map.namespaces() {
        warnings.push("The namespaces changed during the watch. Watch again.".to_owned());
    }
    answer::json(&client, &view(&watched, &groups, &warnings, time))
}

fn warnings(Watched { summary, .. }: &Watched, groups: &[Group], time: Duration) -> Vec<String> {
    let mut all = Vec::new();
    if summary.rows.is_empty() {
        all.push("No request used a key. Watch while the applications are running.".to_owned());
    }
    if summary.has_overflowed && !groups.is_empty() {
        let text = "There were too many prefixes, so the plan has only databases and caches.";
        all.push(text.to_owned());
    }
    if groups.len() == GROUPS_MAX {
        all.push(format!("The plan is limited to the {GROUPS_MAX} busiest groups."));
    }
    if let Some(example) = &summary.reordered {
        all.push(format!("After the split, some writes can take effect in any order: {example}."));
    }
    all.push(format!(
        "A watch of {} can miss rare requests, such as those of a nightly job.",
        duration::show(time)
    ));
    all
}

fn view(watched: &Watched, groups: &[Group], warnings: &[String], time: Duration) -> Value {
    let broken = watched.summary.broken_requests();
    let is_safe = broken.is_empty() && watched.unwatched.is_empty();
    let client = |it: &ClientInfo| {
        json!({
            "addr": it.addr, "name": it.name, "user": it.user, "library": it.library,
            "text": it.to_string(),
        })
    };
    let group = |it: &Group| {
        let command = if is_safe { it.command.as_deref() } else { None };
        json!({
            "prefixes": Prefixes(it.prefixes.clone()), "text": Prefix::describe_all(&it.prefixes),
            "requests": it.requests, "writes": it.writes, "command": command, "note": it.note,
            "clients": Vec::from_iter(it.clients.iter().map(client)),
        })
    };
    let example = |it: &Example| {
        json!({
            "client": it.client.as_ref().map(client), "command": it.command, "keys": it.keys,
            "text": it.to_string(),
        })
    };
    let unwatched = watched.unwatched.iter().map(|(id, why)| json!({ "node": id, "reason": why }));
    json!({
        "watch_ms": u64::try_from(time.as_millis()).unwrap_or(u64::MAX),
        "groups": Vec::from_iter(groups.iter().map(group)),
        "broken": Vec::from_iter(broken.iter().map(example)),
        "unwatched": Vec::from_iter(unwatched),
        "warnings": warnings,
    })
}
