//! Implements `quorate backup log`, which prints the writes in a log archive, one log entry per
//! line. For a sharded cluster, the entries of all Raft groups are merged by timestamp.

mod writes;

use std::io::Write;

use quorate_backup::archive::{
    self, ArchiveError, ArchiveItem, Entries, Gap, Group, RecoveryPoint, exact_time,
};
use quorate_client::progress;
use quorate_env::mux::Protocol;
use quorate_offline::archive::logged;
use serde_json::json;

use self::writes::{Filter, FormattedWrite};
use super::place::failed;
use super::{discovery, show_warnings, state, wants_json};
use crate::failure::Failure;
use crate::flags::BACKUP_LOG;
use crate::output::{self, moment};
use crate::settings::layers::Layer;
use crate::settings::tool;

/// The maximum number of writes shown for one log entry.
const WRITES_MAX: usize = 16;
/// The search skips this many unreadable files of a group. Each may take several timeouts.
const SKIPPED_MAX: usize = 10;

/// Runs the command.
///
/// # Errors
/// The location has no archive, or an archive file is missing or unreadable.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    show_warnings();
    let layers = tool::layers(BACKUP_LOG, flags, Protocol::Http)?;
    let (json, since_ms) = (wants_json(&layers)?, state::since_ms(&layers)?);
    let filter = Filter::of(&layers)?;
    let layers = discovery::with_location(layers)?;
    let destination = state::destination(&layers, "place")?;
    let cluster = state::cluster(&layers, &*destination)?;
    let (groups, mut logs) = (archive::groups(&*destination, &cluster)?, Vec::new());
    for group in &groups {
        let entries = Entries::since(&*destination, group, since_ms);
        let mut log =
            GroupLogReader { group, entries, first: None, next: None, skipped: 0, has_gap: false };
        log.advance(&filter)?;
        logs.push(log);
    }
    let at_ms = |log: &GroupLogReader<'_>| log.next.as_ref().map(|line| line.point.at_ms);
    while let Some(log) = logs.iter_mut().filter(|it| it.next.is_some()).min_by_key(|it| at_ms(it))
    {
        log.show(json, out)?;
        log.advance(&filter)?;
    }
    let ends = logs.iter().filter_map(|log| Some((log.entries.end()?, log)));
    let none = || {
        failed(format!(
            "{destination} has no archive of the Raft log; to enable archiving, set archive-every \
             on the nodes"
        ))
    };
    let (end, last) = ends.max_by_key(|(end, _)| end.at_ms).ok_or_else(none)?;
    out.flush()?;
    // Retention or a gap may have removed the start of the requested time range.
    let firsts = logs.iter().filter_map(|log| Some((log.first?, log)));
    let began =
        firsts.min_by_key(|(first, _)| first.at_ms).map_or_else(String::new, |(it, log)| {
            format!(
                "The search began with entry {} of {}. ",
                log.name(it.index),
                exact_time(it.at_ms)
            )
        });
    progress::say(&format!(
        "{began}The archive ends with entry {} of {}. A running cluster archives newer writes \
         within the archive-every interval.",
        last.name(end.index),
        moment::show(end.at_ms, quorate::env::real::env().clock.wall_ms())
    ));
    if logs.iter().any(|log| log.skipped > 0) {
        return Err(failed(
            "the output is incomplete, because the files named above are unreadable",
        ));
    }
    if logs.iter().any(|log| log.has_gap) {
        return Err(failed(
            "the output is incomplete, because the entries named above are missing from the \
             archive. To skip an older gap, use --since",
        ));
    }
    Ok(())
}

/// The archive of one group.
struct GroupLogReader<'a> {
    group: &'a Group,
    entries: Entries<'a>,
    /// The first entry that was read.
    first: Option<RecoveryPoint>,
    next: Option<MatchedEntry>,
    /// The number of files that could not be read.
    skipped: usize,
    /// True if entries are missing that retention should have kept.
    has_gap: bool,
}

/// A log entry's first writes that match the filter, and the number of further matching writes.
struct MatchedEntry {
    point: RecoveryPoint,
    writes: Vec<FormattedWrite>,
    more: usize,
}

impl GroupLogReader<'_> {
    /// Formats an entry's index in the syntax of `--before`.
    fn name(&self, index: u64) -> String {
        self.group.label().map_or_else(|| index.to_string(), |shard| format!("{shard}:{index}"))
    }

    /// Reads the next entry. Reports and skips unreadable files.
    fn read(&mut self) -> Result<Option<ArchiveItem>, Failure> {
        loop {
            match self.entries.read() {
                Err(error @ ArchiveError::File { .. }) if self.skipped < SKIPPED_MAX => {
                    self.skipped += 1;
                    progress::say(&format!("warning: skipping {error}"));
                }
                Err(error @ ArchiveError::File { .. }) => {
                    return Err(failed(format!("{error}. To skip older files, use --since")));
                }
                found => return Ok(found?),
            }
        }
    }

    /// Advances to the next entry with a write that matches `filter`.
    fn advance(&mut self, filter: &Filter) -> Result<(), Failure> {
        self.next = None;
        while self.next.is_none()
            && let Some(found) = self.read()?
        {
            let (point, entry) = match found {
                ArchiveItem::Entry(point, entry) => (point, entry),
                ArchiveItem::Missing(gap) => {
                    self.report_gap(gap);
                    continue;
                }
            };
            self.first.get_or_insert(point);
            let (mut writes, mut more) = (Vec::new(), 0);
            let read = logged::each_write(&entry, &mut |logged| {
                filter.each_match(logged, &mut |write| {
                    if writes.len() < WRITES_MAX { writes.push(write.shown()) } else { more += 1 }
                });
            });
            read.map_err(|error| self.entries.unknown(point.index, error))?;
            self.next = (!writes.is_empty()).then_some(MatchedEntry { point, writes, more });
        }
        if self.next.is_none()
            && let Some(gap) = self.entries.missing_at_end()
        {
            self.report_gap(gap);
        }
        Ok(())
    }

    fn report_gap(&mut self, gap: Gap) {
        let first = self.name(gap.first);
        let last = self.name(gap.last);
        progress::say(&format!("warning: the entries {first} to {last} are missing"));
        self.has_gap |= !self.group.has_expired(gap.last);
    }

    fn show(&self, json: bool, out: &mut dyn Write) -> Result<(), Failure> {
        let Some(MatchedEntry { point: RecoveryPoint { index, at_ms }, writes, more }) = &self.next
        else {
            return Ok(());
        };
        if json {
            let line = json!({ "index": index, "at_ms": at_ms, "writes": writes, "more": more });
            let shard = self.group.label().map(|shard| ("shard", shard.0.into()));
            return Ok(writeln!(out, "{}", output::with(line, shard))?);
        }
        let mut words = Vec::from_iter(writes.iter().map(FormattedWrite::to_string));
        words.extend((*more > 0).then(|| format!("and {more} more")));
        Ok(writeln!(out, "{}  {}  {}", self.name(*index), exact_time(*at_ms), words.join("; "))?)
    }
}
