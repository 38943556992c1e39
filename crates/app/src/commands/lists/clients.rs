//! Implements `quorate clients`, which lists the Redis client connections of all members, or the
//! load of each user.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use quorate_api::{duration, size};
use quorate_cluster::doctor::{NodeLoad, UserUsage};
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use quorate_resp::Value;
use serde_json::json;

use super::{Column, ListOptions, MergedRows, Row, client, members, plain};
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
const USER_COLUMNS: [Column<'_>; 6] = [
    ("USER", "user", plain),
    ("COUNT", "count", plain),
    MEMORY,
    ("WRITE-COST", "write_cost", bytes),
    ("WAITING", "write_wait_ms", milliseconds),
    ("BUFFERS", "buffer_bytes", bytes),
];

/// Runs the command.
///
/// # Errors
/// The flags are invalid, or no member responds.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(CLIENTS, flags, Protocol::Resp)?;
    let wanted = ListOptions::of(&layers, &["command", "client", "user", "node"])?;
    let is_by_user = wanted.by == Some("user");
    let mut commands: Vec<&[&str]> = vec![&["CLIENT", "ID"], &["CLIENT", "LIST"]];
    if is_by_user {
        commands.push(&["INFO", "load"]);
    }
    let asking = async { Ok::<_, Failure>(members(&layers).await?.ask(&commands).await) };
    let answers = Executor::new()?.run(asking)?;
    if is_by_user {
        return totals_by_user(MergedRows::of(answers, user_rows)?).show(
            &wanted,
            &USER_COLUMNS,
            out,
        );
    }
    let mut list = MergedRows::of(answers, rows)?;
    let Some(by) = wanted.by else {
        list.sort(["memory_bytes", "age_s"]);
        return list.show(&wanted, &COLUMNS, out);
    };
    list.add_up(by, &["memory_bytes"]);
    list.sort(["count", "memory_bytes"]);
    list.show(&wanted, &[(&by.to_uppercase(), by, plain), ("COUNT", "count", plain), MEMORY], out)
}

/// Returns a row for each connection, except this command's own connection.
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

/// Returns a row for each connection, and a row for the load of each user. A user of HTTP or gRPC
/// can cause load without any Redis connection.
fn user_rows<'a>(node: &str, replies: &'a [Value]) -> Result<Vec<Row>, &'a Value> {
    let [clients @ .., Value::Bulk(info)] = replies else {
        return Err(replies.last().unwrap_or(&Value::Nil));
    };
    let load = NodeLoad::parse(&String::from_utf8_lossy(info));
    // The load on an older member is unknown rather than zero.
    let zero = load.as_ref().map(|_| 0);
    let of_connection = |row: &Row| {
        json!({
            "user": row["user"], "count": 1, "memory_bytes": row["memory_bytes"],
            "write_cost": zero, "write_wait_ms": zero, "buffer_bytes": zero,
        })
    };
    let of_user = |user: &UserUsage| {
        json!({
            "user": String::from_utf8_lossy(&user.name()), "count": 0, "memory_bytes": 0,
            "write_cost": user.write_cost, "buffer_bytes": user.buffer_bytes,
            "write_wait_ms": u64::try_from(user.write_wait.as_millis()).unwrap_or(u64::MAX),
        })
    };
    let users = load.iter().flat_map(|load| &load.users).map(of_user);
    Ok(rows(node, clients)?.iter().map(of_connection).chain(users).collect())
}

/// Sums the rows of each user, and puts the users with the most write cost and buffers first.
fn totals_by_user(mut list: MergedRows) -> MergedRows {
    list.add_up("user", &["count", "memory_bytes", "write_cost", "write_wait_ms", "buffer_bytes"]);
    list.rows.sort_by_cached_key(|row| {
        let number = |field: &str| row[field].as_u64().unwrap_or_default();
        let load = number("write_cost").saturating_add(number("buffer_bytes"));
        std::cmp::Reverse((load, number("count"), number("memory_bytes")))
    });
    list
}

fn time(seconds: &Row) -> String {
    duration::rounded(Duration::from_secs(seconds.as_u64().unwrap_or_default()))
}

fn milliseconds(ms: &Row) -> String {
    ms.as_u64().map_or_else(|| plain(ms), |ms| duration::rounded(Duration::from_millis(ms)))
}

fn bytes(bytes: &Row) -> String {
    bytes.as_u64().map_or_else(|| plain(bytes), size::rounded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_by_user_include_users_without_redis_connections_and_older_members() {
        let load = "buffer_pool_used_bytes:7\nbuffer_pool_limit_bytes:99\n\
                    user_load0:user=a\\x2cb,write_cost=9,write_wait_seconds=1.5,\
                    buffer_bytes=7,evictions=0\n";
        let members = [
            ("id=2 user=a,b tot-mem=5", load),
            ("id=2 user=idle tot-mem=4", load),
            ("id=2 user=old tot-mem=3", ""),
        ];
        let rows = members.into_iter().flat_map(|(clients, info)| {
            let replies = [Value::Int(1), Value::Bulk(clients.into()), Value::Bulk(info.into())];
            user_rows("n1", &replies).unwrap()
        });
        let list = totals_by_user(MergedRows { rows: rows.collect(), unanswered: Vec::new() });
        let cells = |row: &Row| json!(USER_COLUMNS.map(|(_, field, _)| &row[field]));
        assert_eq!(
            Vec::from_iter(list.rows.iter().map(cells)),
            [
                json!(["a,b", 1, 5, 18, 3000, 14]),
                json!(["idle", 1, 4, 0, 0, 0]),
                json!(["old", 1, 3, null, null, null]),
            ]
        );
    }
}
