//! `quorate backup log`: the writes in an archive, one entry a line.

mod writes;

use std::io::Write;

use quorate_backup::archive::{self, Point, exact_time};
use quorate_client::progress;
use quorate_env::mux::Protocol;
use quorate_offline::archive::{LogEntry, logged};
use serde_json::json;

use self::writes::{Filter, Shown};
use super::place::{self, failed};
use super::{show_warnings, state, wants_json};
use crate::failure::Failure;
use crate::flags::BACKUP_LOG;
use crate::output::moment;
use crate::settings::layers::Layer;
use crate::settings::tool;

/// A line has so many of its entry's writes.
const WRITES_MAX: usize = 16;

/// Runs the command.
///
/// # Errors
/// The place has no archive, or one of its files can't be read.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    show_warnings();
    let layers = tool::layers(BACKUP_LOG, flags, Protocol::Http)?;
    let (json, since_ms) = (wants_json(&layers)?, state::since_ms(&layers)?);
    let (filter, destination) = (Filter::of(&layers)?, state::destination(&layers, "place")?);
    let cluster = state::cluster(&layers, &*destination)?;
    let mut after = archive::index_before(&*destination, &cluster, since_ms).map_err(failed)?;
    let (mut first, mut end) = (None, None::<Point>);
    // The archive of an idle cluster ends before its backups.
    if archive::runs_after(&*destination, &cluster, after).next().is_none() {
        after = 0;
    }
    for found in archive::runs_after(&*destination, &cluster, after) {
        let (run, file) = found.map_err(failed)?;
        let before = end.replace(run.end).map_or(0, |end| end.index);
        if run.end.at_ms < since_ms {
            continue;
        }
        if before > 0 && run.first > before + 1 {
            progress::say(&format!("the entries {} to {} are missing", before + 1, run.first - 1));
        }
        archive::read_entries(&*destination, (&run, &file), &mut |entry: LogEntry| {
            let at_ms = logged::timestamp_ms(&entry);
            let Some(at_ms) = at_ms.filter(|it| *it >= since_ms && entry.index.0 > before) else {
                return Ok(());
            };
            let point = Point { index: entry.index.0, at_ms };
            first.get_or_insert(point);
            let unknown =
                |why| failed(format!("{}: {why}", place::within(&*destination, &file.name)));
            let (writes, more) = matching(&entry, &filter).map_err(unknown)?;
            show(point, (&writes, more), json, out)
        })?;
    }
    let none = || failed(format!("{destination} has no archive: set archive-every on the nodes"));
    let (end, now_ms) = (end.ok_or_else(none)?, quorate::env::real::env().clock.wall_ms());
    out.flush()?;
    // Retention or a gap may have taken the start of the time that was asked for.
    let began = first.map_or_else(String::new, |Point { index, at_ms }| {
        format!("The search began with entry {index} of {}. ", exact_time(at_ms))
    });
    progress::say(&format!(
        "{began}The archive ends with entry {} of {}. Newer writes arrive within archive-every.",
        end.index,
        moment::show(end.at_ms, now_ms)
    ));
    Ok(())
}

/// The first writes of `entry` that `filter` lets through, and how many more there are.
fn matching(entry: &LogEntry, filter: &Filter) -> Result<(Vec<Shown>, usize), String> {
    let (mut writes, mut more) = (Vec::new(), 0);
    let found = logged::each_write(entry, &mut |logged| {
        filter.each_match(logged, &mut |write| {
            if writes.len() < WRITES_MAX { writes.push(write.shown()) } else { more += 1 }
        });
    });
    found.map_err(|error| format!("entry {} is of a later version: {error}", entry.index))?;
    Ok((writes, more))
}

fn show(
    Point { index, at_ms }: Point,
    (writes, more): (&[Shown], usize),
    json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if writes.is_empty() {
        return Ok(());
    }
    if json {
        let line = json!({ "index": index, "at_ms": at_ms, "writes": writes, "more": more });
        return Ok(writeln!(out, "{line}")?);
    }
    let mut words = Vec::from_iter(writes.iter().map(Shown::to_string));
    words.extend((more > 0).then(|| format!("and {more} more")));
    Ok(writeln!(out, "{index}  {}  {}", exact_time(at_ms), words.join("; "))?)
}
