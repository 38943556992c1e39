//! Extracts the writes from a log entry, for archive searches and for the node that writes the log
//! archive.

use quorate_api::scope::Scope;
use quorate_api::{Args, Spec};
use quorate_consensus::Group;
use quorate_consensus::log::LogEntry;
use quorate_keyspace::DropStep;

use crate::entry::{EntryError, Part, Parts};
use crate::members::Note;
use crate::split::Step;

/// What a command was a part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Within {
    /// Nothing.
    Nothing,
    /// MULTI and EXEC.
    Transaction,
    /// A script or a function, or something else that is logged as the writes that it has made.
    Script,
}

/// A write in an entry. Whether it has changed anything is known only to the state.
#[derive(Clone, Copy, Debug)]
pub struct Logged<'a> {
    /// Its database.
    pub db: u8,
    /// Its row of the table.
    pub spec: &'static Spec,
    /// Its words, which may be secret.
    pub args: Args<'a>,
    /// What it was a part of.
    pub within: Within,
    /// The scope that the router gave the request, or `None` in an unsharded cluster.
    pub scope: Option<Scope>,
}

impl Logged<'_> {
    /// Returns whether this write continues an earlier FT.DROPINDEX. To undo that command, a
    /// restore must stop before its first step.
    pub fn is_continuation(&self) -> bool {
        DropStep::is_continuation(self.spec, self.args)
    }
}

/// True for a change of members.
pub fn is_change(entry: &LogEntry) -> bool {
    Group::is_change(entry.kind)
}

fn step_of(entry: &LogEntry) -> Option<Step> {
    let change = Some(entry).filter(|entry| is_change(entry)).and_then(Group::change_of)?;
    if let Ok(Note::OfSplit(step)) = Note::decode(change.context) { Some(step) } else { None }
}

/// True for FORK, the first entry of a shard that a split has made.
pub fn is_fork(entry: &LogEntry) -> bool {
    step_of(entry) == Some(Step::Fork)
}

/// The timestamp of `entry`. Of those without commands, which leave the state's as it is, only
/// SPLIT has one.
pub fn timestamp_ms(entry: &LogEntry) -> Option<u64> {
    if let Some(Step::Split { at_ms, .. }) = step_of(entry) {
        return Some(at_ms);
    }
    let (timestamp_ms, ..) = Parts::of_entry(&entry.data, Vec::new()).ok()?;
    (!is_change(entry)).then_some(timestamp_ms)
}

/// Gives the writes of `entry` to `take`, in order.
///
/// # Errors
/// It is malformed, or of a later version.
pub fn each_write(entry: &LogEntry, take: &mut dyn FnMut(Logged<'_>)) -> Result<(), EntryError> {
    if is_change(entry) || entry.data.is_empty() {
        return Ok(());
    }
    let (_, _, mut parts) = Parts::of_entry(&entry.data, Vec::new())?;
    while let Some(part) = parts.next()? {
        let within = match part {
            Part::Transaction { .. } => Within::Transaction,
            Part::Tried { .. } => Within::Script,
            _ => Within::Nothing,
        };
        let scope = parts.conditions().scope.map(|full| full.scope);
        for command in part.commands().iter().filter(|command| command.spec.is_write()) {
            take(Logged {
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

/// True for an entry that an idle cluster makes, too: it has no write of a client, and changes no
/// members.
pub fn is_upkeep(entry: &LogEntry) -> bool {
    let mut is_upkeep = !is_change(entry);
    each_write(entry, &mut |write| is_upkeep &= write.spec.is_upkeep()).is_ok() && is_upkeep
}
