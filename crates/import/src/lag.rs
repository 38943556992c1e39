//! Corrects the lag of imported consumer groups by counting their unread entries.
//!
//! Redis 7.0 and 7.2 propagate XREADGROUP as XCLAIM, which advances a group's last delivered ID but
//! not its `entries-read`. That counter, from which the lag is computed, is therefore wrong in
//! their append-only files and on their replicas.
//!
//! A group is not corrected if an entry that it has not read was deleted. If the source is a server
//! or an RDB file, any deletion in a stream leaves all groups of that stream uncorrected.

use quorate_api::limits::DATABASES;
use quorate_client::halt::{Outcome, StepError, key_name};
use quorate_client::redis::connection::{Connection, field, items, text};
use quorate_resp::Value;

use crate::options::Options;
use crate::survey::SourceStats;
use crate::target::TargetClient;

/// How many entries one XRANGE reads.
const PAGE_ENTRIES: &[u8] = b"256";

/// A stream ID: milliseconds and a sequence number.
type StreamId = (u64, u64);

struct ConsumerGroup {
    name: Vec<u8>,
    last_delivered: StreamId,
    entries_read: Option<i64>,
    /// The lag that the cluster reports, if it knows one.
    lag: Option<i64>,
    /// The entries after `last_delivered` that have been counted.
    unread: i64,
}

/// Corrects the groups of a finished import, and adds the result to the notes of `source_stats`.
pub(crate) fn repair(options: &Options, target: &mut TargetClient, source_stats: &mut SourceStats) {
    let may_have_streams =
        options.scans || source_stats.commands > 0 || source_stats.kinds.contains_key("stream");
    // With `--follow`, the cut-over has copied the consumer groups from the primary. With
    // `--merge`, the cluster's own streams may have active consumers, which XGROUP SETID would set
    // back.
    if options.follows || options.selection.merges || !may_have_streams {
        return;
    }
    let was_replayed = source_stats.commands > 0;
    let mapping = &options.selection.mapping;
    let mut corrected = 0;
    let mut databases = (0..DATABASES.into()).filter(|db| mapping.source_database(*db).is_some());
    let outcome = databases.try_for_each(|db| {
        target.each_filtered_page(db, mapping, &["TYPE", "stream"], |target, keys| {
            for key in keys {
                let repaired = target.retry(|connection| {
                    connection.demand(&["SELECT", &db.to_string()])?;
                    repair_stream(connection, &key, was_replayed)
                });
                corrected += repaired.map_err(|halt| halt.within(key_name(db, &key)))?;
            }
            Ok(true)
        })
    });
    if corrected > 0 {
        source_stats.notes.push(format!(
            "consumer groups whose lag was wrong or unknown in the source, and was recounted: \
             {corrected}"
        ));
    }
    if let Err(why) = outcome {
        source_stats.notes.push(format!(
            "all keys are imported, but the lag of consumer groups could not be checked: {why}. \
             XGROUP SETID with ENTRIESREAD corrects a wrong lag"
        ));
    }
}

/// Returns the number of groups that were corrected. `was_replayed` is true if the import has
/// executed the source's commands, and has not only copied its keys.
fn repair_stream(connection: &mut Connection, key: &[u8], was_replayed: bool) -> Outcome<u64> {
    let listed = call(connection, &[b"XINFO", b"GROUPS", key])?;
    let mut groups = Vec::from_iter(items(&listed).iter().filter_map(parse_group));
    if groups.is_empty() {
        return Ok(0);
    }
    let stream = call(connection, &[b"XINFO", b"STREAM", key])?;
    let Some(added) = integer(field(&stream, "entries-added")) else { return Ok(0) };
    // After a deletion, `entries-read` can differ from the counted entries in any Redis version. If
    // the stream was only copied, keep the source's value.
    let last_deleted = parse_id(field(&stream, "max-deleted-entry-id"));
    if !was_replayed && last_deleted > Some((0, 0)) {
        return Ok(0);
    }
    // `entries-read` includes deleted entries, so it can't be derived if an unread entry was
    // deleted.
    let countable = last_deleted..=parse_id(field(&stream, "last-generated-id"));
    groups.retain(|group| countable.contains(&Some(group.last_delivered)));
    count_unread(connection, key, &mut groups)?;
    let mut corrected = 0;
    for group in groups {
        let entries_read = added - group.unread;
        if group.lag == Some(group.unread) || group.entries_read == Some(entries_read) {
            continue;
        }
        let id = format_id(group.last_delivered);
        let read = entries_read.to_string();
        call(
            connection,
            &[
                b"XGROUP",
                b"SETID",
                key,
                &group.name,
                id.as_bytes(),
                b"ENTRIESREAD",
                read.as_bytes(),
            ],
        )?;
        corrected += 1;
    }
    Ok(corrected)
}

/// Counts for all groups in one pass, which starts at the group that is furthest behind.
fn count_unread(
    connection: &mut Connection,
    key: &[u8],
    groups: &mut [ConsumerGroup],
) -> Outcome<()> {
    let mut position = groups.iter().map(|group| group.last_delivered).min();
    // XRANGE rejects a range that starts after the highest possible ID.
    while let Some(after) = position.filter(|id| *id != (u64::MAX, u64::MAX)) {
        let start = format!("({}", format_id(after));
        let page =
            call(connection, &[b"XRANGE", key, start.as_bytes(), b"+", b"COUNT", PAGE_ENTRIES])?;
        position = None;
        for id in items(&page).iter().filter_map(|entry| parse_id(items(entry).first()?)) {
            groups
                .iter_mut()
                .for_each(|group| group.unread += i64::from(id > group.last_delivered));
            position = Some(id);
        }
    }
    Ok(())
}

/// Sends a command about a stream. The reply is nil if the stream has expired meanwhile.
fn call(connection: &mut Connection, words: &[&[u8]]) -> Outcome<Value> {
    match connection.call(words)? {
        Value::Error(why) if why.ends_with("no such key") || why.contains("the key to exist") => {
            Ok(Value::Nil)
        }
        Value::Error(why) => Err(StepError::Failed(why)),
        reply => Ok(reply),
    }
}

fn parse_group(info: &Value) -> Option<ConsumerGroup> {
    let Value::Bulk(name) = field(info, "name") else { return None };
    Some(ConsumerGroup {
        name: name.to_vec(),
        last_delivered: parse_id(field(info, "last-delivered-id"))?,
        entries_read: integer(field(info, "entries-read")),
        lag: integer(field(info, "lag")),
        unread: 0,
    })
}

fn integer(value: &Value) -> Option<i64> {
    if let Value::Int(number) = value { Some(*number) } else { None }
}

fn parse_id(value: &Value) -> Option<StreamId> {
    let id = text(value)?;
    let (ms, sequence) = id.split_once('-')?;
    ms.parse().ok().zip(sequence.parse().ok())
}

fn format_id((ms, sequence): StreamId) -> String {
    format!("{ms}-{sequence}")
}
