//! Serves the endpoints under `/v1/cluster/shards` that start, cancel and monitor shard splits and
//! moves.
//!
//! The response of `GET /v1/cluster/shards/changes` has these fields:
//!
//! | Field | Value |
//! | --- | --- |
//! | `version` | A counter that increases whenever the root group records an operation, or the start or end of a split or move |
//! | `slots` | The slots of each shard, starting with shard 1 |
//! | `wanted_shards` | The target shard count of the entire cluster, or the current count if that is higher |
//! | `namespaces` | Only with namespaces: each namespace's number (`namespace`), `prefixes`, `shards` and description (`text`), and whether it is `whole` |
//! | `wanted_prefixes`, `encoded_namespaces` | Only with namespaces: the prefixes of the operation in progress, and the table that Quorate's tools read, in base64 |
//! | `split.prefixes`, `split.namespace_label` | Only if the current split creates a namespace: its prefixes, as a list and as text |
//! | `split` | The current split, or `null`: the group being split (`parent`, 0 for the root group), the new shard (`child`), its `slots` and its nodes (`machines`) |
//! | `progress` | The split's `step` (`planned`, `copying`, `forking` or `cleaning`) and a description (`text`), or `null` when all splits have finished |
//! | `progress.learners` | During `copying`: each new replica's node (`id`) and the log bytes that it is missing (`lacks_bytes`, `null` until it has a snapshot) |
//! | `moves` | The running and queued moves |
//! | `leaving` | The nodes that will be removed once their replicas have moved |
//! | `split_obstacle`, `move_obstacle` | The reason why a split or a move is blocked, or `null` |
//! | `machines` | The resource usage of each node, which can be 2 seconds old |
//!
//! A move's `from` is `null` if the move only adds a voter, and its `to` is `null` if the move only
//! removes a voter. A prefix that is not UTF-8 has the form `{"base64":"..."}`.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use axum::routing::{get, post};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_api::growth::Order;
use quorate_api::limits::SHARDS_MAX;
use quorate_api::placement::{LayoutStatus, MachineLoad, Move};
use quorate_api::shards::Ownership;
use quorate_api::{AdminReply, AdminRequest, Caution};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{Client, Through};
use crate::error::Problem;
use crate::prefix::{self, JsonPrefix};
use crate::query::Parameters;
use crate::{answer, json, query};

/// Its routes.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/v1/cluster/shards/changes", get(changes))
        .route("/v1/cluster/shards/grow", post(grow))
        .route("/v1/cluster/shards/split", post(split))
        .route("/v1/cluster/shards/balance", post(balance))
        .route("/v1/cluster/shards/cancel", post(cancel))
        .route("/v1/cluster/shards/adopt", post(adopt))
}

const GROW: &str =
    r#"{"shards":8,"prefixes":[{"prefix":"a:"}],"force":false}, where only shards is required"#;
const SPLIT: &str = r#"{"slots":"100-199,5000"} or {"prefixes":[{"database":3}],"force":false}"#;

/// What is under way, as JSON.
pub(crate) fn view(layout: &LayoutStatus) -> Value {
    let split = layout.split.as_ref().map(|it| {
        json!({
            "parent": it.parent.0, "child": it.child.0, "slots": it.slots.to_string(),
            "machines": it.machines,
        })
    });
    let progress = layout.progress.as_ref().map(|it| {
        let learners =
            it.learners.iter().map(|(id, lacks)| json!({ "id": id, "lacks_bytes": lacks }));
        json!({
            "step": it.step.as_str(), "text": it.to_string(), "learners": Vec::from_iter(learners),
        })
    });
    let machine = |it: &MachineLoad| {
        json!({
            "id": it.name, "shards": it.shards, "memory_bytes": it.memory_bytes,
            "disk_bytes": it.disk_bytes, "arriving_bytes": it.arriving_bytes,
        })
    };
    let mut view = json!({
        "version": layout.version,
        "slots": Vec::from_iter(layout.map.iter().map(|(_, slots)| slots.to_string())),
        "wanted_shards": layout.wanted_shards.max(layout.map.count()),
        "split": split,
        "progress": progress,
        "split_obstacle": layout.split_obstacle,
        "moves": moves(&layout.moves),
        "leaving": layout.leaving,
        "move_obstacle": layout.obstacle,
        "machines": Vec::from_iter(layout.loads.iter().map(machine)),
    });
    if let Some(fields) = view.as_object_mut() {
        fields.extend(namespaces(layout).into_iter().map(|(name, value)| (name.to_owned(), value)));
    }
    if let Some(plan) = layout.split.as_ref().filter(|plan| !plan.prefixes.is_empty())
        && let Some(Value::Object(fields)) = view.get_mut("split")
    {
        fields.insert("prefixes".to_owned(), json!(prefix::to_json(&plan.prefixes)));
        fields.insert("namespace_label".to_owned(), plan.describe_keys().into());
    }
    view
}

/// Returns the fields that are present only while the cluster has or creates namespaces.
fn namespaces(
    LayoutStatus { map, wanted_prefixes, .. }: &LayoutStatus,
) -> Vec<(&'static str, Value)> {
    let table = map.namespaces();
    if table.is_slots_only() && wanted_prefixes.is_empty() {
        return Vec::new();
    }
    let describe = |&Ownership { namespace, .. }: &Ownership| {
        json!({
            "namespace": namespace.number(),
            "prefixes": prefix::to_json(&table.prefixes_of(namespace)),
            "whole": !table.is_spread(namespace),
            "shards": Vec::from_iter(map.shards_in(namespace, 0).map(|shard| shard.0)),
            "text": table.describe(namespace),
        })
    };
    let firsts = map.owners().iter().filter(|owner| owner.namespace.first_shard() == owner.shard);
    vec![
        ("namespaces", firsts.map(describe).collect()),
        ("encoded_namespaces", BASE64_STANDARD.encode(map.encode_namespaces()).into()),
        ("wanted_prefixes", json!(prefix::to_json(wanted_prefixes))),
    ]
}

fn moves(all: &[Move]) -> Vec<Value> {
    let one = |it: &Move| {
        json!({
            "shard": it.shard.0, "from": it.from, "to": it.to, "begun": it.has_begun(),
            "text": it.to_string(),
        })
    };
    all.iter().map(one).collect()
}

async fn changes(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    match client.demand(AdminRequest::Shards(Order::Show)).await? {
        AdminReply::Layout(layout) => answer::json(&client, &view(&layout)),
        _ => Err(Problem::unexpected_reply()),
    }
}

fn is_dry_run(uri: &Uri) -> Result<bool, Problem> {
    Parameters::of(uri, &["dry_run"])?.is_on("dry_run")
}

/// Executes `order`, and responds without a body.
pub(crate) async fn give(client: &Client, order: Order) -> Result<Response, Problem> {
    client.change(AdminRequest::Shards(order)).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Grow {
    shards: u16,
    prefixes: Option<Vec<JsonPrefix>>,
    #[serde(default)]
    force: bool,
}

async fn grow(Through(client): Through, request: Request) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let dry_run = is_dry_run(&head.uri)?;
    let Grow { shards, prefixes, force } =
        json::read(&client, body, json::ADMIN_BYTES_MAX, GROW).await?;
    if !(1..=SHARDS_MAX).contains(&usize::from(shards)) {
        return Err(Problem::bad(format!("A cluster can have 1 to {SHARDS_MAX} shards.")));
    }
    if let Some(prefixes) = prefixes {
        let prefixes = prefix::from_json(&prefixes)?;
        let order = Order::Namespace { prefixes, shards, is_forced: force, is_dry_run: dry_run };
        return give(&client, order).await;
    }
    if dry_run {
        return give(&client, Order::CheckGrow { shards, is_forced: force }).await;
    }
    give(&client, Order::Grow { shards, is_forced: force }).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Split {
    slots: Option<String>,
    prefixes: Option<Vec<JsonPrefix>>,
    force: Option<bool>,
}

async fn split(Through(client): Through, request: Request) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let dry_run = is_dry_run(&head.uri)?;
    let body: Split = json::read(&client, body, json::ADMIN_BYTES_MAX, SPLIT).await?;
    let slots = match body {
        Split { slots: Some(slots), prefixes: None, force: None } => slots,
        Split { slots: None, prefixes: Some(prefixes), force } => {
            let prefixes = prefix::from_json(&prefixes)?;
            let is_forced = force.unwrap_or_default();
            let order = Order::Namespace { prefixes, shards: 1, is_forced, is_dry_run: dry_run };
            return give(&client, order).await;
        }
        _ => return Err(Problem::bad(format!("The body must have the form {SPLIT}."))),
    };
    let slots =
        slots.parse().map_err(|why| Problem::bad(format!("\"slots\" is invalid: {why}.")))?;
    give(&client, if dry_run { Order::CheckSplit(slots) } else { Order::Split(slots) }).await
}

async fn balance(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    let dry_run = is_dry_run(&uri)?;
    match client.demand(AdminRequest::Balance { dry_run }).await? {
        AdminReply::Moves(all) => answer::json(&client, &json!({ "moves": moves(&all) })),
        _ => Err(Problem::unexpected_reply()),
    }
}

async fn cancel(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    give(&client, Order::Cancel).await
}

async fn adopt(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    if query::caution(&uri)? != Caution::Force {
        client.may_ask(&AdminRequest::Shards(Order::Adopt))?;
        return Err(Problem::bad(
            "Returning the slots to the original shard loses all writes that the new shard has \
             accepted. If a majority of the new shard's voters is permanently lost, add \
             ?force=true to confirm.",
        ));
    }
    give(&client, Order::Adopt).await
}
