//! Implements XINFO, which reports on a stream, its consumer groups and their consumers.

use std::collections::BTreeMap;

use quorate_api::command::arity_fits;
use quorate_api::{Args, Kind, Reply};
use quorate_engine::EngineError;

use super::change::count;
use super::deliver::no_group;
use super::entry::replies;
use super::group::{Consumer, Group, Groups, PendingEntry};
use super::id::{Range, StreamId};
use super::lag::{COUNTING_FORMAT, LagRules};
use super::manage::{help, unknown};
use super::view::{Order, StreamView};
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};

const HELP: [&str; 8] = [
    "XINFO <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CONSUMERS <key> <groupname>",
    "    Show consumers of <groupname>.",
    "GROUPS <key>",
    "    Show the stream consumer groups.",
    "STREAM <key> [FULL [COUNT <count>]",
    "    Show information about the stream.",
    "HELP",
];

/// How many entries a node of Redis' radix tree has. Quorate has no such tree, and uses this only
/// to report a size for it.
const NODE: u64 = 100;

/// How many entries of each kind FULL returns by default.
const FULL_COUNT: usize = 10;

fn map<const N: usize>(fields: [(&str, Reply); N]) -> Reply {
    let field = |(name, value): (&str, Reply)| (Reply::bulk(name.as_bytes()), value);
    Reply::Map(fields.into_iter().map(field).collect())
}

/// The reply for a counter of entries that clients can set. As in Redis, very high numbers become
/// negative.
fn wrapped(number: u64) -> Reply {
    Reply::Int(number.cast_signed())
}

/// The rules by which this read reports the lag.
fn counting(on: &ReadContext<'_>) -> Result<LagRules, EngineError> {
    Ok(if on.may_answer_as_in(COUNTING_FORMAT)? { LagRules::Redis8 } else { LagRules::Redis7 })
}

/// XINFO CONSUMERS key group | GROUPS key | HELP | STREAM key [FULL [COUNT count]].
pub(super) fn xinfo(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let name = args.at(1).to_ascii_uppercase();
    let arity = match name.as_slice() {
        b"CONSUMERS" => 4,
        b"GROUPS" => 3,
        b"HELP" => 2,
        b"STREAM" => -3,
        _ => {
            let name = String::from_utf8_lossy(args.at(1));
            return Ok(Reply::err(format!("unknown subcommand '{name}'. Try XINFO HELP.")));
        }
    };
    if !arity_fits(arity, args.len()) {
        return Ok(wrong_arity(&format!("xinfo|{}", String::from_utf8_lossy(&name))));
    }
    if name == b"HELP" {
        return Ok(help(&HELP));
    }
    let Some(record) = on.find_kind(args.at(2), Kind::Stream)? else {
        return Ok(Reply::err("no such key"));
    };
    let stream = StreamView::of(on.reader, &record)?;
    match name.as_slice() {
        b"CONSUMERS" => consumers(on, &stream, args),
        b"GROUPS" => {
            let counting = counting(on)?;
            let groups = stream.groups().map_or(Ok(Vec::new()), |groups| groups.all())?;
            let groups = groups.into_iter().map(|(name, group)| {
                map([
                    ("name", Reply::Bulk(name.into())),
                    ("consumers", Reply::Int(group.consumers.into())),
                    ("pending", count(group.pending)),
                    ("last-delivered-id", group.last.reply()),
                    ("entries-read", group.read.map_or(Reply::Nil, wrapped)),
                    ("lag", group.lag(&stream.figures, counting).map_or(Reply::Nil, Reply::Int)),
                ])
            });
            Ok(Reply::Array(groups.collect()))
        }
        _ => match full_count(args)? {
            None => short(on, &stream),
            Some(count) => full(on, &stream, count),
        },
    }
}

/// Returns how many entries and pending entries FULL should list, or `None` without FULL.
fn full_count(args: Args<'_>) -> Result<Option<usize>, EarlyExit> {
    let is = |at: usize, word: &str| args.at(at).eq_ignore_ascii_case(word.as_bytes());
    match args.len() {
        3 => Ok(None),
        4 if is(3, "FULL") => Ok(Some(FULL_COUNT)),
        6 if is(3, "FULL") && is(4, "COUNT") => {
            Ok(Some(match usize::try_from(number::parse_or_error(args.at(5))?) {
                Ok(0) => usize::MAX,
                Ok(count) => count,
                Err(_) => FULL_COUNT,
            }))
        }
        _ => Err(unknown("XINFO", args.at(1)).into()),
    }
}

fn consumers(on: &ReadContext<'_>, stream: &StreamView<'_>, args: Args<'_>) -> CommandResult {
    let group = match stream.groups() {
        Some(groups) => groups.find(args.at(3))?.map(|group| (groups, group)),
        None => None,
    };
    let Some((groups, group)) = group else {
        let [name, key] = [args.at(3), args.at(2)].map(String::from_utf8_lossy);
        return Err(no_group(format!("No such consumer group '{name}' for key name '{key}'")));
    };
    let since = |time: u64| count(on.now().wall_ms().saturating_sub(time));
    let consumers = groups.consumers(group.number)?.into_iter().map(|consumer| {
        map([
            ("name", Reply::Bulk(consumer.name.into())),
            ("pending", count(consumer.pending)),
            ("idle", since(consumer.seen_ms)),
            ("inactive", consumer.active_ms.map_or(Reply::Int(-1), since)),
        ])
    });
    Ok(Reply::Array(consumers.collect()))
}

/// The fields that every XINFO STREAM reply contains.
fn figures(stream: &StreamView<'_>) -> [(&'static str, Reply); 7] {
    let figures = &stream.figures;
    let nodes = figures.count.div_ceil(NODE);
    [
        ("length", count(figures.count)),
        ("radix-tree-keys", count(nodes)),
        ("radix-tree-nodes", count(nodes + 1)),
        ("last-generated-id", figures.last.reply()),
        ("max-deleted-entry-id", figures.deleted.reply()),
        ("entries-added", wrapped(figures.added)),
        ("recorded-first-entry-id", figures.first.reply()),
    ]
}

fn with<const N: usize>(stream: &StreamView<'_>, more: [(&'static str, Reply); N]) -> Reply {
    let fields = figures(stream).into_iter().chain(more);
    Reply::Map(fields.map(|(name, value)| (Reply::bulk(name.as_bytes()), value)).collect())
}

fn short(on: &ReadContext<'_>, stream: &StreamView<'_>) -> CommandResult {
    let edge = |order| -> Result<Reply, EngineError> {
        let entry = stream.entries(Range::ALL, order, 1, on.copies)?.pop();
        entry.map_or(Ok(Reply::Nil), |entry| entry.read(on))
    };
    let groups = stream.groups().map_or(Ok(Vec::new()), |groups| groups.all())?;
    Ok(with(
        stream,
        [
            ("groups", count(groups.len() as u64)),
            ("first-entry", edge(Order::Forwards)?),
            ("last-entry", edge(Order::Backwards)?),
        ],
    ))
}

fn full(on: &ReadContext<'_>, stream: &StreamView<'_>, most: usize) -> CommandResult {
    let counting = counting(on)?;
    let entries = replies(on, stream, (Range::ALL, Order::Forwards), most)?.finish();
    let mut told = Vec::new();
    if let Some(groups) = stream.groups() {
        for (name, group) in groups.all()? {
            told.push(full_group(stream, groups, name, &group, most, counting)?);
        }
    }
    Ok(with(stream, [("entries", entries), ("groups", Reply::Array(told))]))
}

fn full_group(
    stream: &StreamView<'_>,
    groups: Groups<'_>,
    name: Vec<u8>,
    group: &Group,
    most: usize,
    counting: LagRules,
) -> Result<Reply, EngineError> {
    let consumers = groups.consumers(group.number)?;
    let names: BTreeMap<u32, &[u8]> =
        consumers.iter().map(|consumer| (consumer.number, &consumer.name[..])).collect();
    let name_of = |number| names.get(&number).map_or(Reply::Nil, |name| Reply::bulk(name));
    let of_group = |(id, pending): (StreamId, PendingEntry)| {
        let name = name_of(pending.consumer);
        let numbers = [pending.delivered_ms, pending.count].map(count);
        Reply::Array([id.reply(), name].into_iter().chain(numbers).collect())
    };
    let pending = groups.pending_in(group.number, Range::ALL, most, |_| true)?;
    let pending = pending.into_iter().map(of_group).collect();
    let of_consumer = |consumer: &Consumer| -> Result<Reply, EngineError> {
        let (of, all) = (consumer.number, Range::ALL);
        let pending = groups.pending_of(group.number, of, all, most, |_| true)?.into_iter();
        let pending = pending.map(|(id, pending)| {
            Reply::Array(vec![id.reply(), count(pending.delivered_ms), count(pending.count)])
        });
        Ok(map([
            ("name", Reply::bulk(&consumer.name)),
            ("seen-time", count(consumer.seen_ms)),
            ("active-time", consumer.active_ms.map_or(Reply::Int(-1), count)),
            ("pel-count", count(consumer.pending)),
            ("pending", Reply::Array(pending.collect())),
        ]))
    };
    let told = consumers.iter().map(of_consumer).collect::<Result<_, _>>()?;
    Ok(map([
        ("name", Reply::Bulk(name.into())),
        ("last-delivered-id", group.last.reply()),
        ("entries-read", group.read.map_or(Reply::Nil, wrapped)),
        ("lag", group.lag(&stream.figures, counting).map_or(Reply::Nil, Reply::Int)),
        ("pel-count", count(group.pending)),
        ("pending", Reply::Array(pending)),
        ("consumers", Reply::Array(told)),
    ]))
}
