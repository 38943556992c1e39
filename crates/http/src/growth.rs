//! Serves the endpoints under `/v1/cluster/shards` that start, cancel and monitor shard splits and
//! moves.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use axum::routing::{get, post};
use quorate_api::growth::Order;
use quorate_api::limits::SHARDS_MAX;
use quorate_api::{AdminReply, AdminRequest, QuorumCheck};
use quorate_cluster::documents::changes::{BalanceResponse, Changes, Move};
use serde::Deserialize;

use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::prefix::{self, JsonPrefix};
use crate::query::Parameters;
use crate::{answer, json, query};

/// Returns the routes for shard operations.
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

async fn changes(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    match client.demand(AdminRequest::Shards(Order::Show)).await? {
        AdminReply::Layout(layout) => answer::json(&client, &Changes::from(&*layout)),
        _ => Err(Problem::unexpected_reply()),
    }
}

fn is_dry_run(uri: &Uri) -> Result<bool, Problem> {
    Parameters::of(uri, &["dry_run"])?.is_on("dry_run")
}

/// Submits the shard operation `order`, and responds without a body.
pub(crate) async fn give(client: &Client, order: Order) -> Result<Response, Problem> {
    client.change(AdminRequest::Shards(order)).await?;
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrowRequest {
    shards: u16,
    prefixes: Option<Vec<JsonPrefix>>,
    #[serde(default)]
    force: bool,
}

async fn grow(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let dry_run = is_dry_run(&head.uri)?;
    let GrowRequest { shards, prefixes, force } =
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
struct SplitRequest {
    slots: Option<String>,
    prefixes: Option<Vec<JsonPrefix>>,
    force: Option<bool>,
}

async fn split(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let dry_run = is_dry_run(&head.uri)?;
    let body: SplitRequest = json::read(&client, body, json::ADMIN_BYTES_MAX, SPLIT).await?;
    let slots = match body {
        SplitRequest { slots: Some(slots), prefixes: None, force: None } => slots,
        SplitRequest { slots: None, prefixes: Some(prefixes), force } => {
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

async fn balance(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    let dry_run = is_dry_run(&uri)?;
    match client.demand(AdminRequest::Balance { dry_run }).await? {
        AdminReply::Moves(all) => {
            answer::json(&client, &BalanceResponse { moves: all.iter().map(Move::from).collect() })
        }
        _ => Err(Problem::unexpected_reply()),
    }
}

async fn cancel(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    give(&client, Order::Cancel).await
}

async fn adopt(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    if query::quorum_check(&uri)? != QuorumCheck::Force {
        client.may_ask(&AdminRequest::Shards(Order::Adopt))?;
        return Err(Problem::bad(
            "Returning the slots to the original shard loses all writes that the new shard has \
             accepted. If a majority of the new shard's voters is permanently lost, add \
             ?force=true to confirm.",
        ));
    }
    give(&client, Order::Adopt).await
}
