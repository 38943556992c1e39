//! Implements `quorate keys`, which lists all keys, the largest keys, or the most frequently used
//! keys.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufWriter, Write};
use std::ops::ControlFlow;

use quorate_api::glob;
use quorate_api::versioned::RangeRequest;
use quorate_client::progress::say;
use quorate_client::redis::connection::{Info, field, items, put_command, text};
use quorate_client::redis::{Cluster, unexpected};
use quorate_client::shown;
use quorate_env::mux::Protocol;
use quorate_resp::Value;

use super::selection::{Selection, hint, is_versioned, words};
use super::versioned;
use crate::failure::Failure;
use crate::flags::KEYS;
use crate::output::table;
use crate::settings::layers::{Layer, Layers};
use crate::settings::tool;

/// The default number of largest or hottest keys to show.
const TOP: usize = 20;

/// `quorate keys`.
///
/// # Errors
/// The list is incomplete.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let has_word = flags.get("pattern").is_some();
    let layers = tool::layers(KEYS, flags, Protocol::Resp)?;
    let (word, is_versioned) = (words(&layers, "pattern")?.concat(), is_versioned(&layers)?);
    let keys = if has_word && layers.is_on("prefix")? {
        Selection::of_key(word, true)
    } else {
        Selection::of_pattern(word)
    };
    let pattern = &keys.pattern;
    let limit =
        layers.parse("limit", |text| text.parse().map_err(|_| "it must be a number".into()))?;
    let mut nodes = tool::redis(&layers)?;
    let (headings, rows) = match (layers.is_on("largest")?, layers.is_on("hottest")?) {
        (true, true) => return Err(Failure::usage("--largest and --hottest cannot be combined")),
        (false, false) => {
            let most = limit.unwrap_or(usize::MAX);
            let is_found = if is_versioned {
                list_versioned(&layers, &mut nodes, &keys, most, out)?
            } else {
                list(&mut nodes, pattern, most, out)?
            };
            let is_missed = !is_found && most > 0;
            if let Some(hint) = is_missed.then(|| hint(&layers, &mut nodes, &[keys])).flatten() {
                say(&format!("no key was found; but {hint}"));
            }
            return Ok(());
        }
        (true, false) => (["BYTES", "KEY"], largest(&mut nodes, pattern, limit.unwrap_or(TOP))?),
        (false, true) => (["COMMANDS", "KEY"], hottest(&mut nodes, pattern)?),
    };
    let row = |(figure, key): &(i64, Vec<u8>)| vec![figure.to_string(), shown::plain(key)];
    let rows = Vec::from_iter(rows.iter().rev().take(limit.unwrap_or(TOP)).map(row));
    table::lines(&headings, &rows).iter().try_for_each(|line| Ok(writeln!(out, "{line}")?))
}

/// Keys paired with their size or access count, in ascending order.
type RankedKeys = BTreeSet<(i64, Vec<u8>)>;

/// Hands the keys that match to `take`, a page at a time.
fn scan(
    nodes: &mut Cluster,
    pattern: &[u8],
    mut take: impl FnMut(&mut Cluster, Vec<&[u8]>) -> Result<ControlFlow<()>, Failure>,
) -> Result<(), Failure> {
    let mut cursor = b"0".to_vec();
    loop {
        let page = nodes.read(&[b"SCAN", &cursor, b"MATCH", pattern, b"COUNT", b"1000"])?;
        let [Value::Bulk(next), keys] = items(&page) else { return Err(unexpected(&page).into()) };
        let keys = items(keys).iter().filter_map(bytes).collect();
        if take(nodes, keys)?.is_break() || next == "0" {
            return Ok(());
        }
        cursor = next.to_vec();
    }
}

fn bytes(value: &Value) -> Option<&[u8]> {
    if let Value::Bulk(bytes) = value { Some(bytes) } else { None }
}

/// Prints up to `most` keys that match `pattern`. Returns false if no key was printed.
fn list(
    nodes: &mut Cluster,
    pattern: &[u8],
    most: usize,
    out: &mut dyn Write,
) -> Result<bool, Failure> {
    let mut left = most;
    scan(nodes, pattern, |_, keys| {
        let lines: String = keys.iter().take(left).map(|key| shown::plain(key) + "\n").collect();
        out.write_all(lines.as_bytes())?;
        left = left.saturating_sub(keys.len());
        Ok(if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(left < most)
}

fn list_versioned(
    layers: &Layers,
    nodes: &mut Cluster,
    keys: &Selection,
    most: usize,
    out: &mut dyn Write,
) -> Result<bool, Failure> {
    let revision = versioned::revision(layers)?;
    let request = RangeRequest { revision, ..versioned::names(keys.range.clone()) };
    let (mut out, mut left) = (BufWriter::new(out), most);
    versioned::each(nodes, request, |kv| {
        if left > 0 && glob::matches(&keys.pattern, &kv.key) {
            writeln!(out, "{}", shown::plain(&kv.key))?;
            left -= 1;
        }
        Ok(if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    out.flush()?;
    Ok(left < most)
}

fn largest(nodes: &mut Cluster, pattern: &[u8], limit: usize) -> Result<RankedKeys, Failure> {
    let mut largest = RankedKeys::new();
    scan(nodes, pattern, |nodes, keys| {
        let mut reads = Vec::new();
        keys.iter().for_each(|key| put_command(&mut reads, &[b"MEMORY", &b"USAGE"[..], key]));
        for (key, reply) in keys.iter().zip(nodes.read_all(&reads, keys.len())?) {
            match reply {
                Value::Int(bytes) => drop(largest.insert((bytes, key.to_vec()))),
                // The key was deleted after the scan.
                Value::Nil => {}
                other => return Err(unexpected(&other).into()),
            }
            if largest.len() > limit {
                largest.pop_first();
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(largest)
}

/// Collects hot keys from all members, because each node counts only its own clients' commands.
fn hottest(nodes: &mut Cluster, pattern: &[u8]) -> Result<RankedKeys, Failure> {
    const ASKED: [&[u8]; 3] = [b"HOTKEYS", b"TOP", b"-1"];
    let (mut replies, info) = (vec![nodes.read(&ASKED)?], nodes.read(&[b"INFO", b"raft"])?);
    let info = Info(text(&info).ok_or_else(|| unexpected(&info))?);
    let members = info.fields().filter(|(name, _)| name.starts_with("member"));
    let addrs = members.filter_map(|(_, it)| it.split(',').find_map(|it| it.strip_prefix("addr=")));
    for addr in addrs.filter(|addr| Some(*addr) != info.get("addr")) {
        match nodes.endpoint().at(addr).connect().and_then(|mut node| node.call(&ASKED)) {
            Ok(reply) => replies.push(reply),
            Err(halt) => say(&format!(
                "{halt}; the result excludes the commands that clients sent to this node"
            )),
        }
    }
    let mut sums = BTreeMap::<&[u8], i64>::new();
    for reply in &replies {
        let Value::Array(rows) = reply else { return Err(unexpected(reply).into()) };
        for row in rows.iter().filter(|row| *field(row, "db") == Value::Int(nodes.db.into())) {
            if let (Value::Bulk(key), Value::Int(count)) =
                (field(row, "key"), field(row, "commands"))
                && glob::matches(pattern, key)
            {
                *sums.entry(key).or_default() += count;
            }
        }
    }
    Ok(sums.into_iter().map(|(key, count)| (count, key.to_vec())).collect())
}
