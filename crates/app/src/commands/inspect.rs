//! Implements `quorate inspect`, which shows the contents of a stopped node's data directory
//! without modifying the directory.

use std::io::Write;
use std::path::{Path, PathBuf};

use quorate_api::shards::{ShardId, name_groups};
use quorate_api::size;
use quorate_env::real::Executor;
use quorate_node::shards::directory_of;
use quorate_offline::inspect::{self, DirectoryOwner, InspectError, Member};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::flags::table::CommandSpec;
use crate::flags::{INSPECT_ENGINE, INSPECT_LOG, INSPECT_SNAPSHOT};
use crate::output::{self, moment, table};
use crate::settings::layers::{Layer, Layers};
use crate::settings::{self, path};

/// The maximum value of `--count`. More entries would be too many to read.
const COUNT_MAX: u64 = 1_000_000;
/// How much of an entry's content is shown in a table.
const CONTENT_CHARS: usize = 100;

struct InspectOptions {
    dir: PathBuf,
    json: bool,
    layers: Layers,
}

fn question(table: &'static CommandSpec, flags: Layer) -> Result<InspectOptions, Failure> {
    let env = Layer::of_env(table, |name| std::env::var_os(name))?;
    let layers = Layers::new(table, vec![flags, env, Layer::of_defaults(table)]);
    let words = [("table", false), ("json", true)];
    let json = layers.parse("output", |text| settings::choice(text, &words))?;
    let dir = layers.require(
        "data-dir",
        path::resolve,
        "specify the data directory of a stopped node",
    )?;
    let mut dir = PathBuf::from(dir);
    if let Some(shard) = layers.parse("shard", settings::shard)?.filter(|it| *it != ShardId::ROOT) {
        let has = look(|env| inspect::owner(env, &dir))?.map(|it| it.shards).unwrap_or_default();
        if !has.contains(&shard) {
            let others = if has.is_empty() { "no shards".to_owned() } else { named(&has) };
            return Err(Failure::other(format!(
                "there is no shard {shard} in {}, which contains {others}",
                dir.display()
            )));
        }
        dir = directory_of(&dir, shard);
    }
    Ok(InspectOptions { dir, json: json.unwrap_or(false), layers })
}

/// Returns true if the node in `dir` has recorded that it was permanently removed, or that its
/// cluster was taken over. Such a node never starts again.
pub(crate) fn was_removed(dir: &Path) -> bool {
    let owner = inspect::owner(&quorate::env::real::env(), dir);
    owner.is_ok_and(|owner| owner.is_some_and(|owner| owner.removed))
}

/// Runs `work` inside an executor with the real environment, as node code requires.
fn look<T>(work: impl FnOnce(&quorate::Env) -> Result<T, InspectError>) -> Result<T, Failure> {
    let executor = Executor::new()?;
    let env = quorate::env::real::env();
    let found = executor.run(async { work(&env) });
    found.map_err(|error| Failure::other(error.to_string()))
}

fn named(shards: &[ShardId]) -> String {
    name_groups(shards, usize::MAX)
}

fn owner_json(owner: &DirectoryOwner) -> Value {
    let of_shards = match (owner.shards.as_slice(), owner.shard) {
        ([], 0) => None,
        ([], shard) => Some(("shard", shard.into())),
        (shards, _) => Some(("shards", shards.iter().map(|shard| shard.0).collect())),
    };
    let object = json!({ "id": owner.id, "node": owner.node, "cluster": owner.cluster });
    output::with(object, of_shards)
}

fn owner_line(owner: &DirectoryOwner) -> String {
    let line = match owner.node {
        0 => format!("node {}, in no cluster", owner.id),
        node => format!("node {} (number {node}) of cluster {}", owner.id, owner.cluster),
    };
    match (owner.shards.as_slice(), owner.shard) {
        ([], 0) => line,
        ([], shard) => format!("shard {shard}: {line}"),
        (shards, _) => format!("the root group: {line}. --shard shows {}", named(shards)),
    }
}

fn members_json(members: &[Member]) -> Value {
    let member = |member: &Member| {
        json!({
            "node": member.node,
            "id": member.id,
            "peer_addr": member.peer_addr,
            "client_addr": member.client_addr,
            "voter": member.voter,
        })
    };
    members.iter().map(member).collect()
}

fn members_lines(members: &[Member]) -> Vec<String> {
    let row = |member: &Member| {
        let votes = if member.voter { "yes" } else { "no" };
        vec![member.id.clone(), member.node.to_string(), votes.to_owned(), member.peer_addr.clone()]
    };
    let rows: Vec<_> = members.iter().map(row).collect();
    // A data directory does not record the leader. Log entries identify members by number.
    table::lines(&["ID", "NUMBER", "VOTES", "ADDRESS"], &rows)
}

fn print(lines: &[String], out: &mut dyn Write) -> Result<(), Failure> {
    Ok(lines.iter().try_for_each(|line| writeln!(out, "{line}"))?)
}

/// `quorate inspect log`.
///
/// # Errors
/// The directory can't be read.
pub(crate) fn log(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let InspectOptions { dir, json, layers } = question(INSPECT_LOG, flags)?;
    let from = layers.parse("from", |text| settings::number(text, 1..=u64::MAX))?;
    let count = layers.parse("count", |text| settings::number(text, 0..=COUNT_MAX))?;
    let view = look(|env| inspect::log(env, &dir, from, count.unwrap_or_default()))?;
    if json {
        let entry = |(index, term, kind, data): &(u64, u64, &str, String)| {
            json!({
                "index": index, "term": term, "kind": kind, "data": data,
            })
        };
        let cut = |(file, offset, reason): &(PathBuf, u64, String)| {
            json!({
                "file": file.display().to_string(), "offset": offset, "reason": reason,
            })
        };
        let object = json!({
            "owner": owner_json(&view.owner),
            "segments": view.segments,
            "bytes": view.bytes,
            "term": view.term,
            "vote": view.vote,
            "commit": view.commit,
            "first": view.first,
            "last": view.last,
            "in_doubt": view.in_doubt,
            "cuts": view.cuts.iter().map(cut).collect::<Vec<_>>(),
            "entries": view.entries.iter().map(entry).collect::<Vec<_>>(),
        });
        return Ok(writeln!(out, "{object:#}")?);
    }
    let mut lines = vec![
        owner_line(&view.owner),
        if view.last < view.first {
            format!("no entries after {}, committed to {}", view.last, view.commit)
        } else {
            format!("entries {} to {}, committed to {}", view.first, view.last, view.commit)
        },
        match view.vote {
            0 => format!("term {}, has not voted", view.term),
            own if own == view.owner.node => format!("term {}, has voted for itself", view.term),
            other => format!("term {}, has voted for node number {other}", view.term),
        },
        format!("{} segments, {}", view.segments, size::rounded(view.bytes)),
    ];
    for (file, offset, reason) in &view.cuts {
        lines.push(format!(
            "at its next start, the node would truncate {} at byte {offset}: {reason}",
            file.display()
        ));
    }
    if let Some(index) = view.in_doubt {
        lines.push(format!(
            "a power failure may have truncated the log, which may have contained entries up to \
             {index}"
        ));
    }
    let row = |(index, term, kind, data): &(u64, u64, &str, String)| {
        let mut data: String = data.chars().take(CONTENT_CHARS + 1).collect();
        if data.chars().count() > CONTENT_CHARS {
            data.push_str(" ...");
        }
        vec![index.to_string(), term.to_string(), (*kind).to_owned(), data]
    };
    let rows: Vec<_> = view.entries.iter().map(row).collect();
    lines.push(String::new());
    lines.extend(table::lines(&["ENTRY", "TERM", "KIND", "CONTENT"], &rows));
    print(&lines, out)
}

/// `quorate inspect snapshot`.
///
/// # Errors
/// The directory can't be read, or there is no snapshot.
pub(crate) fn snapshot(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let InspectOptions { dir, json, .. } = question(INSPECT_SNAPSHOT, flags)?;
    let view = look(|env| inspect::snapshot(env, &dir))?
        .ok_or_else(|| Failure::other(format!("{} holds no snapshot", dir.display())))?;
    if json {
        let object = json!({
            "owner": owner_json(&view.owner),
            "file": view.file.display().to_string(),
            "bytes": view.bytes,
            "index": view.index,
            "term": view.term,
            "records": view.records,
            "keys": view.keys,
            "members": members_json(&view.members),
        });
        return Ok(writeln!(out, "{object:#}")?);
    }
    let mut lines = vec![
        owner_line(&view.owner),
        format!("{}: {}, not damaged", view.file.display(), size::rounded(view.bytes)),
        format!("entry {}, term {}", view.index, view.term),
        format!("{} keys, {} records", view.keys, view.records),
        String::new(),
    ];
    lines.extend(members_lines(&view.members));
    print(&lines, out)
}

/// `quorate inspect engine`.
///
/// # Errors
/// The directory can't be read.
pub(crate) fn engine(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let InspectOptions { dir, json, .. } = question(INSPECT_ENGINE, flags)?;
    let view = look(|env| inspect::engine(env, &dir))?;
    if json {
        let database = |(db, keys, expiring): &(u8, u64, u64)| {
            json!({
                "database": db, "keys": keys, "expiring": expiring,
            })
        };
        let object = json!({
            "owner": owner_json(&view.owner),
            "engine": view.engine,
            "snapshot": view.snapshot,
            "applied": view.applied,
            "stamp_ms": view.timestamp_ms,
            "digest": format!("{:016x}", view.digest),
            "records": view.records,
            "estimated": view.estimated,
            "payload_bytes": view.payload_bytes,
            "databases": view.databases.iter().map(database).collect::<Vec<_>>(),
            "members": members_json(&view.members),
        });
        return Ok(writeln!(out, "{object:#}")?);
    }
    let now_ms = quorate::env::real::env().clock.wall_ms();
    let about = if view.estimated { "about " } else { "" };
    let mut lines = vec![
        owner_line(&view.owner),
        format!(
            "engine {}: loaded the stored state at entry {}, then replayed the log",
            view.engine, view.snapshot
        ),
        format!("applied to entry {}, digest {:016x}", view.applied, view.digest),
        format!("last write {}", moment::show(view.timestamp_ms, now_ms)),
        format!("{}{} records, {}", about, view.records, size::rounded(view.payload_bytes)),
        String::new(),
    ];
    let row = |(db, keys, expiring): &(u8, u64, u64)| {
        vec![db.to_string(), keys.to_string(), expiring.to_string()]
    };
    let rows: Vec<_> = view.databases.iter().map(row).collect();
    lines.extend(table::lines(&["DATABASE", "KEYS", "EXPIRING"], &rows));
    lines.push(String::new());
    lines.extend(members_lines(&view.members));
    print(&lines, out)
}
