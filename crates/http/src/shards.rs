//! Serves `/v1/cluster/shards`, which lists the shards as this node sees them.

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use quorate_cluster::documents::shards::{Layout, Shard, ShardList};

use crate::answer;
use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::query::Parameters;

/// Returns the route of the shard list.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/cluster/shards", get(list))
}

async fn list(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    let only_own = Parameters::of(&uri, &["own"])?.is_on("own")?;
    let status = client.status().await?;
    let shown = status.shards.iter().filter(|it| !only_own || it.member.is_some());
    let shards = shown.map(|shard| Shard::new(&status, shard)).collect();
    let layout = if only_own { None } else { Layout::of(&status) };
    answer::json(&client, &ShardList { seen_by: status.id, shards, layout })
}
