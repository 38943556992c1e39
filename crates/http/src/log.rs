//! Serves `/v1/log`, which lists the newest entries of this node's Raft log.

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use quorate_api::log::{Command, Entry, Excerpt};
use quorate_api::shards::ShardId;
use quorate_api::{AdminReply, AdminRequest};
use serde_json::{Value, json};

use crate::answer;
use crate::binary::JsonBytes;
use crate::client::{Client, ClientExtractor};
use crate::error::Problem;
use crate::query::Parameters;

/// Returns the route of the log endpoint.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/log", get(log))
}

const LIMIT_DEFAULT: u64 = 50;
const LIMIT_MAX: u64 = 100;

async fn log(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    let given = Parameters::of(&uri, &["before", "limit", "shard"])?;
    let before = given.number("before", 0..=u64::MAX)?.unwrap_or(u64::MAX);
    let limit = given.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT);
    let shard = given.number("shard", 0..=u16::MAX)?;
    let request = match shard.map(ShardId) {
        None | Some(ShardId::ROOT) => AdminRequest::ListLog { before, limit },
        Some(shard) => AdminRequest::ListShardLog { shard, before, limit },
    };
    let Excerpt { first, last, commit, entries } = match client.ask(request).await? {
        AdminReply::Log(excerpt) => excerpt,
        AdminReply::Refused(why) => {
            let detail =
                format!("The log can't be read: {why}. GET /v1/cluster/shards lists the shards.");
            return Err(Problem::bad(detail));
        }
        _ => return Err(Problem::unexpected_reply()),
    };
    let entries = Vec::from_iter(entries.into_iter().map(entry));
    answer::json(
        &client,
        &json!({"first": first, "last": last, "commit": commit, "entries": entries}),
    )
}

fn entry(Entry { index, term, kind, at_ms, bytes, commands, more, text }: Entry) -> Value {
    let commands = Vec::from_iter(commands.into_iter().map(command));
    json!({
        "index": index, "term": term, "kind": kind, "at_ms": at_ms, "bytes": bytes,
        "commands": commands, "more": more, "text": text,
    })
}

fn command(Command { db, args, is_cut }: Command) -> Value {
    json!({"db": db, "args": Vec::from_iter(args.into_iter().map(JsonBytes)), "cut": is_cut})
}
