//! Serves `/v1/cluster/shards`, which lists the shards as this node sees them.

pub(crate) mod layout;

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use quorate_api::Status;
use quorate_api::shards::{ShardStatus, Slots};
use quorate_api::status::{MemberStatus, Role};
use serde::Serialize;

use crate::client::{Client, Through};
use crate::error::Problem;
use crate::query::Parameters;
use crate::{answer, status};

/// Its route.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/cluster/shards", get(list))
}

#[derive(Debug, Serialize)]
struct Shards<'a> {
    seen_by: &'a str,
    shards: Vec<Shard<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    layout: Option<serde_json::Value>,
}

/// A shard as JSON.
#[derive(Debug, Serialize)]
pub(crate) struct Shard<'a> {
    shard: u16,
    /// The first and the last slot of each range.
    slots: Vec<[u16; 2]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace_label: Option<String>,
    leader: Option<&'a str>,
    members: Vec<Member<'a>>,
    /// The machines that should vote, unless those of the root do.
    placement: Option<&'a [String]>,
    role: &'static str,
    moving: bool,
    waits_for: Option<&'a str>,
    trouble: Option<&'a str>,
    read_only: Option<&'a str>,
    term: u64,
    commit: u64,
    applied: u64,
    /// Of a snapshot that this node is receiving.
    arriving_bytes: Option<u64>,
    digest: String,
    keys: u64,
    memory_bytes: u64,
    data_bytes: u64,
    disk_bytes: u64,
}

#[derive(Debug, Serialize)]
struct Member<'a> {
    id: &'a str,
    voter: bool,
    alive: bool,
    /// Only the leader knows it, and only of a member that has answered.
    lag: Option<u64>,
}

/// Those of the node that has `status`.
pub(crate) fn of(status: &Status) -> Vec<Shard<'_>> {
    status.shards.iter().map(|shard| Shard::of(status, shard)).collect()
}

fn ranges(slots: &Slots) -> Vec<[u16; 2]> {
    slots.ranges().iter().map(|range| [*range.start(), *range.end()]).collect()
}

impl<'a> Shard<'a> {
    fn of(root: &'a Status, of @ ShardStatus { shard, slots, known, .. }: &'a ShardStatus) -> Self {
        let member = of.nearest();
        let row = |it: &'a MemberStatus| {
            let lag = (known.role == Role::Leader && it.matched > 0).then_some(it.lag);
            Member { id: &it.id, voter: it.voter, alive: it.alive, lag }
        };
        Self {
            shard: shard.0,
            slots: ranges(slots),
            namespace_label: root.namespace_label(of),
            leader: status::leader(known).map(|leader| leader.id.as_str()),
            members: known.members.iter().map(row).collect(),
            placement: root.layout.as_ref().and_then(|layout| layout.voters_of(*shard)),
            role: of.role(),
            moving: of.is_moving,
            waits_for: member.waits_for.as_deref(),
            trouble: member.trouble.as_deref(),
            read_only: member.read_only.as_deref(),
            term: member.term,
            commit: member.commit,
            applied: member.applied,
            arriving_bytes: member.snapshot_arriving.map(|(bytes, _)| bytes),
            digest: format!("{:016x}", member.digest),
            keys: known.keys(),
            memory_bytes: known.engine_memory_bytes,
            data_bytes: known.data_bytes(),
            disk_bytes: known.disk_bytes(),
        }
    }
}

async fn list(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    let only_own = Parameters::of(&uri, &["own"])?.is_on("own")?;
    let status = client.status().await?;
    let shown = status.shards.iter().filter(|it| !only_own || it.member.is_some());
    let shards = shown.map(|shard| Shard::of(&status, shard)).collect();
    let layout = if only_own { None } else { layout::of(&status) };
    answer::json(&client, &Shards { seen_by: &status.id, shards, layout })
}
