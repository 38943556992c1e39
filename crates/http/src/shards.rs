//! `/v1/cluster/shards`: the shards, as this node's own members of them see them.

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use quorate_api::shards::ShardStatus;
use serde::Serialize;

use crate::client::{Client, Through};
use crate::error::Problem;
use crate::{answer, query, status};

/// Its route.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/cluster/shards", get(list))
}

#[derive(Debug, Serialize)]
struct Shards<'a> {
    seen_by: &'a str,
    shards: Vec<Shard<'a>>,
}

#[derive(Debug, Serialize)]
struct Shard<'a> {
    shard: u16,
    /// The first and the last slot of each range.
    slots: Vec<[u16; 2]>,
    leader: Option<&'a str>,
    members: Vec<Member<'a>>,
    role: &'static str,
    waits_for: Option<&'a str>,
    term: u64,
    applied: u64,
    digest: String,
    keys: u64,
    memory_bytes: u64,
}

#[derive(Debug, Serialize)]
struct Member<'a> {
    id: &'a str,
    voter: bool,
    alive: bool,
}

impl<'a> From<&'a ShardStatus> for Shard<'a> {
    fn from(ShardStatus { shard, slots, member }: &'a ShardStatus) -> Self {
        let members = member.members.iter();
        Self {
            shard: shard.0,
            slots: slots.ranges().iter().map(|range| [*range.start(), *range.end()]).collect(),
            leader: status::leader(member).map(|leader| leader.id.as_str()),
            members: members
                .map(|it| Member { id: &it.id, voter: it.voter, alive: it.alive })
                .collect(),
            role: member.role.as_str(),
            waits_for: member.waits_for.as_deref(),
            term: member.term,
            applied: member.applied,
            digest: format!("{:016x}", member.digest),
            keys: member.databases.iter().map(|(_, keys, _)| keys).sum(),
            memory_bytes: member.engine_memory_bytes,
        }
    }
}

async fn list(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    let status = client.status().await?;
    let shards = status.shards.iter().map(Shard::from).collect();
    answer::json(&client, &Shards { seen_by: &status.id, shards })
}
