//! Extracts the writes from a log entry, for archive searches and for the node that writes the log
//! archive.

use quorate_api::scope::Scope;
use quorate_api::{Args, Spec};
use quorate_consensus::Group;
use quorate_consensus::log::LogEntry;
use quorate_keyspace::DropCursor;

use crate::encoding::entry::{EntryDecodeError, Part, PartDecoder};
use crate::encoding::members::ConfChangeMetadata;
use crate::encoding::split::SplitConfChange;

/// The kind of request that a logged command was a part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A standalone command.
    Nothing,
    /// A transaction between MULTI and EXEC.
    Transaction,
    /// A script, a function, or another request that is logged as the writes that it has made.
    Script,
}

/// A write command in a log entry. The entry does not show whether the write changed anything.
#[derive(Clone, Copy, Debug)]
pub struct LoggedWrite<'a> {
    /// The database in which the command runs.
    pub db: u8,
    /// The command's definition in the command table.
    pub spec: &'static Spec,
    /// The command's name and arguments, which may contain secrets.
    pub args: Args<'a>,
    /// The kind of request that contained the command.
    pub within: RequestKind,
    /// The slots or other data that the router declared for the request, or `None` in an unsharded
    /// cluster.
    pub scope: Option<Scope>,
}

impl LoggedWrite<'_> {
    /// Returns whether this write continues an earlier FT.DROPINDEX. To undo that command, a
    /// restore must stop before its first step.
    pub fn is_continuation(&self) -> bool {
        DropCursor::is_continuation(self.spec, self.args)
    }
}

/// True if `entry` is a Raft configuration change.
pub fn is_change(entry: &LogEntry) -> bool {
    Group::is_change(entry.kind)
}

fn step_of(entry: &LogEntry) -> Option<SplitConfChange> {
    let change = Some(entry).filter(|entry| is_change(entry)).and_then(Group::change_of)?;
    if let Ok(ConfChangeMetadata::OfSplit(step)) = ConfChangeMetadata::decode(change.context) {
        Some(step)
    } else {
        None
    }
}

/// True if `entry` is FORK, the first entry of a shard that a split has created.
pub fn is_fork(entry: &LogEntry) -> bool {
    step_of(entry) == Some(SplitConfChange::Fork)
}

/// Returns the timestamp of `entry`. Entries without commands do not change the state's timestamp,
/// and have none of their own, except for SPLIT.
pub fn timestamp_ms(entry: &LogEntry) -> Option<u64> {
    if let Some(SplitConfChange::Split { at_ms, .. }) = step_of(entry) {
        return Some(at_ms);
    }
    let (timestamp_ms, ..) = PartDecoder::of_entry(&entry.data, Vec::new()).ok()?;
    (!is_change(entry)).then_some(timestamp_ms)
}

/// Calls `take` for each write in `entry`, in order.
///
/// # Errors
/// The entry is malformed, or was written by a later version.
pub fn each_write(
    entry: &LogEntry,
    take: &mut dyn FnMut(LoggedWrite<'_>),
) -> Result<(), EntryDecodeError> {
    if is_change(entry) || entry.data.is_empty() {
        return Ok(());
    }
    let (_, _, mut parts) = PartDecoder::of_entry(&entry.data, Vec::new())?;
    while let Some(part) = parts.next()? {
        let within = match part {
            Part::Transaction { .. } => RequestKind::Transaction,
            Part::Tried { .. } => RequestKind::Script,
            _ => RequestKind::Nothing,
        };
        let scope = parts.conditions().scope.map(|full| full.scope);
        for command in part.commands().iter().filter(|command| command.spec.is_write()) {
            take(LoggedWrite {
                db: command.db,
                spec: command.spec,
                args: parts.args(command),
                within,
                scope,
            });
        }
    }
    Ok(())
}

/// True for an entry that even an idle cluster produces: one with no client write and no membership
/// change.
pub fn is_upkeep(entry: &LogEntry) -> bool {
    let mut is_upkeep = !is_change(entry);
    each_write(entry, &mut |write| is_upkeep &= write.spec.is_upkeep()).is_ok() && is_upkeep
}
