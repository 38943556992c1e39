//! Implements `quorate clients`, which lists the Redis client connections of all members.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use quorate_api::{duration, size};
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use quorate_resp::Value;
use serde_json::json;

use super::{Column, List, Row, Wanted, client, members, plain};
use crate::failure::Failure;
use crate::flags::CLIENTS;
use crate::settings::layers::Layer;
use crate::settings::tool;

const MEMORY: Column<'_> = ("MEMORY", "memory_bytes", bytes);
const COLUMNS: [Column<'_>; 10] = [
    ("NODE", "node", plain),
    ("ID", "id", plain),
    ("ADDRESS", "addr", plain),
    ("NAME", "name", plain),
    ("USER", "user", plain),
    ("AGE", "age_s", time),
    ("IDLE", "idle_s", time),
    MEMORY,
    ("FLAGS", "flags", plain),
    ("COMMAND", "command", plain),
];

/// Runs the command.
///
/// # Errors
/// The flags are wrong, or no member answers.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(CLIENTS, flags, Protocol::Resp)?;
    let wanted = Wanted::of(&layers, &["command", "client", "user", "node"])?;
    let commands: [&[&str]; 2] = [&["CLIENT", "ID"], &["CLIENT", "LIST"]];
    let asking = async { Ok::<_, Failure>(members(&layers).await?.ask(&commands).await) };
    let mut list = List::of(Executor::new()?.run(asking)?, rows)?;
    let Some(by) = wanted.by else {
        list.sort(["memory_bytes", "age_s"]);
        return list.show(&wanted, &COLUMNS, out);
    };
    list.add_up(by, &["memory_bytes"]);
    list.sort(["count", "memory_bytes"]);
    list.show(&wanted, &[(&by.to_uppercase(), by, plain), ("COUNT", "count", plain), MEMORY], out)
}

/// All connections except the one that has asked.
fn rows<'a>(node: &str, replies: &'a [Value]) -> Result<Vec<Row>, &'a Value> {
    let [own, Value::Bulk(list)] = replies else {
        return Err(replies.last().unwrap_or(&Value::Nil));
    };
    let row = |line: &str| {
        let fields: BTreeMap<_, _> = line.split(' ').filter_map(|it| it.split_once('=')).collect();
        let text = |name: &str| fields.get(name).copied().unwrap_or_default();
        let number = |name| text(name).parse::<u64>().ok();
        json!({
            "node": node, "id": number("id"), "addr": text("addr"), "name": text("name"),
            "client": client(text("name"), text("addr")), "user": text("user"),
            "library": text("lib-name"), "library_version": text("lib-ver"),
            "age_s": number("age"), "idle_s": number("idle"), "memory_bytes": number("tot-mem"),
            "flags": text("flags"), "command": text("cmd"),
        })
    };
    let is_other = |row: &Row| row["id"].as_i64().map(Value::Int).as_ref() != Some(own);
    Ok(String::from_utf8_lossy(list).lines().map(row).filter(is_other).collect())
}

fn time(seconds: &Row) -> String {
    duration::rounded(Duration::from_secs(seconds.as_u64().unwrap_or_default()))
}

fn bytes(bytes: &Row) -> String {
    size::rounded(bytes.as_u64().unwrap_or_default())
}
