//! Produces an abbreviated listing of the newest log entries for an operator. A worker thread reads
//! and abbreviates the entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::log::{Command, Entry, Excerpt};
use quorate_api::{Args, CommandId, Error, Status};
use quorate_consensus::log::{LogEntry, LogError, PreparedLogRead};
use quorate_consensus::{Group, Index, NodeId};

use crate::encoding::describe;
use crate::encoding::entry::PartDecoder;
use crate::replica::Replica;

/// The most bytes of entries read for one excerpt, unless its first entry alone is larger.
const READ_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Limits on the commands shown per entry, the arguments per command, and the bytes per argument.
const COMMANDS_MAX: usize = 16;
const ARGUMENTS_MAX: usize = 16;
const ARGUMENT_BYTES_MAX: usize = 128;

impl Replica {
    /// Calls `done` on a worker thread with the newest entries below the index `before`, at most
    /// `limit` of them. Entries that are not on disk yet are omitted.
    pub fn list_log(
        &self,
        before: u64,
        limit: u64,
        done: impl FnOnce(Result<Excerpt, Error>) + Send + 'static,
    ) {
        let Status { log_first: first, log_last: last, commit, .. } = self.status();
        let reader = self.reader_of_newest(before, limit);
        let names = self.members().known_names().map(|(node, name)| (node, name.to_owned()));
        let names = BTreeMap::from_iter(names);
        self.lanes.long_reads.submit(Box::new(move || {
            let read = match reader {
                Err(LogError::NotDurable { .. }) => Ok(Vec::new()),
                reader => reader.and_then(|reader| reader.read()),
            };
            done(read.map_err(|error| Error::not_applied(error.to_string())).map(|read| {
                let entries = read.iter().rev().map(|it| entry(it, &names)).collect();
                Excerpt { first, last, commit, entries }
            }));
        }));
    }

    fn reader_of_newest(&self, before: u64, limit: u64) -> Result<PreparedLogRead, LogError> {
        let log = self.log.borrow();
        let first = log.first_index(self.id).0.max(1);
        let high = before.min(log.last_index(self.id).next().0).max(first);
        let bytes_from = |index: u64| log.bytes_since(self.id, Index(index - 1));
        let fits =
            |low: &u64| low + 1 == high || bytes_from(*low) - bytes_from(high) <= READ_BYTES_MAX;
        let low = (high.saturating_sub(limit).max(first)..high).find(fits).unwrap_or(high);
        log.reader(self.id, Index(low), Index(high), u64::MAX)
    }
}

fn entry(logged: &LogEntry, names: &BTreeMap<NodeId, String>) -> Entry {
    let (index, term, bytes) = (logged.index.0, logged.term.0, logged.data.len());
    let mut entry = Entry { index, term, bytes, kind: "empty", ..Entry::default() };
    let unreadable = || "this entry can't be read".to_owned();
    if Group::is_change(logged.kind) {
        let name = |node| names.get(&node).cloned().unwrap_or_else(|| describe::by_id(node));
        let text = Group::change_of(logged).and_then(|change| describe::change(&change, name));
        (entry.kind, entry.text) = ("configuration", Some(text.unwrap_or_else(unreadable)));
    } else if bytes > 0 {
        entry.kind = "command";
        if add_commands(&mut entry, &logged.data).is_none() {
            entry.text = Some(unreadable());
        } else if entry.commands.is_empty() {
            entry.text = Some("the cluster time advances, and expired data is removed".to_owned());
        }
    }
    entry
}

fn add_commands(entry: &mut Entry, bytes: &[u8]) -> Option<()> {
    let (timestamp_ms, _, mut parts) = PartDecoder::of_entry(bytes, Vec::new()).ok()?;
    entry.at_ms = Some(timestamp_ms);
    while let Some(part) = parts.next().ok()? {
        for command in part.commands() {
            if entry.commands.len() < COMMANDS_MAX {
                entry.commands.push(shown(command.db, command.spec.id, parts.args(command)));
            } else {
                entry.more += 1;
            }
        }
    }
    Some(())
}

fn shown(db: u8, id: CommandId, all: Args<'_>) -> Command {
    // Show `ACL.PUT` only up to the user's name: the password digests after it are secret.
    let count = if id == CommandId::AclPut { 2 } else { ARGUMENTS_MAX };
    let mut args = Vec::from_iter(all.iter_from(0).take(count).map(cut));
    let is_long = all.iter_from(0).take(count).any(|it| it.len() > ARGUMENT_BYTES_MAX);
    if all.len() > count {
        args.push(format!("... ({} more arguments)", all.len() - count).into());
    }
    Command { db, args, is_cut: is_long || all.len() > count }
}

fn cut(argument: &[u8]) -> Bytes {
    let Some((start, [_, ..])) = argument.split_at_checked(ARGUMENT_BYTES_MAX) else {
        return Bytes::copy_from_slice(argument);
    };
    // Don't cut within a character, so that text stays valid UTF-8.
    let start = match str::from_utf8(start) {
        Err(error) if error.error_len().is_none() => start.split_at(error.valid_up_to()).0,
        _ => start,
    };
    [start, format!("... ({} bytes)", argument.len()).as_bytes()].concat().into()
}
