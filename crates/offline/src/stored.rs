//! Reads the data directory of a stopped node without modifying it. Because this uses the normal
//! startup code, repairs are redirected to an overlay, and the disk engine's files are opened
//! through links.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_consensus::log::{Log, LogEntry};
use quorate_consensus::snapshot::SnapshotStore;
use quorate_consensus::{CommittedEntry, EntryBody, Group, Index, SnapshotMetadata, Term};
use quorate_engine::{EngineError, EngineKind, MemoryEngine, Reader as _};
use quorate_env::Env;
use quorate_node::directory::{
    ENGINE_DIR, GROUP, RestoredState, StateMachine, factory_of, read_telling, stand,
};

/// A progress callback that receives the amount done and the total.
pub(crate) type ProgressFn<'a> = &'a mut dyn FnMut(u64, u64);

/// A progress callback that ignores its reports.
pub(crate) fn untold(_: u64, _: u64) {}

/// The number of records between two progress reports.
const RECORDS_TOLD: u64 = 1024;
/// Bytes of entries read at a time.
const READ_BYTES: u64 = 8 * 1024 * 1024;

/// The state stored in a data directory, before the log is applied.
pub(crate) struct SavedState {
    /// The snapshot file, or the disk engine's directory.
    pub(crate) path: PathBuf,
    pub(crate) mark: SnapshotMetadata,
    pub(crate) machine: StateMachine,
}

/// Loads the newest stored state in `dir`, if there is one. `log` is the directory's log, and the
/// disk of `above` must be an overlay.
///
/// # Errors
/// Returns a message if the state is unusable.
pub(crate) fn newest(
    above: &Env,
    dir: &Path,
    kind: EngineKind,
    log: &Log,
    report_fn: ProgressFn<'_>,
) -> Result<Option<SavedState>, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let found = if kind == EngineKind::Disk {
        let path = dir.join(ENGINE_DIR);
        if !above.disk.exists(&path).map_err(|error| text(&error))? {
            return Ok(None);
        }
        let engine = factory_of(kind).look(&path).map_err(|error| text(&error))?;
        let standing = engine.map(|engine| stand(engine, log)).transpose();
        standing.map_err(|error| text(&error))?.map(|restored| (path, restored))
    } else {
        let store = SnapshotStore::open(Arc::clone(&above.disk), &dir.join("snapshots"), GROUP);
        let store = store.map_err(|error| text(&error))?;
        let newest = store.newest().map_err(|error| text(&error))?;
        let path = newest.map(|index| store.path(index));
        let read = |path: PathBuf| {
            let engine = Box::new(MemoryEngine::new());
            read_telling(&store, &path, engine, report_fn).map(|restored| (path, restored))
        };
        path.map(read).transpose().map_err(|error| text(&error))?
    };
    let Some((path, RestoredState { mark, keyspace, .. })) = found else { return Ok(None) };
    let machine = StateMachine::of(keyspace).map_err(|error| text(&error))?;
    Ok(Some(SavedState { path, mark, machine }))
}

/// Reads the whole state of `machine`, and returns the number of records. A state in memory was
/// verified when it was loaded, but a disk engine may have damage in blocks that were never read.
///
/// # Errors
/// The state is damaged or unreadable.
pub(crate) fn read_all(
    machine: &StateMachine,
    report_fn: &mut dyn FnMut(u64),
) -> Result<u64, EngineError> {
    let mut records = 0;
    machine.keyspace().view().visit(&[], &[], &mut |_, _| {
        records += 1;
        if records % RECORDS_TOLD == 0 {
            report_fn(records);
        }
        ControlFlow::Continue(())
    })?;
    Ok(records)
}

/// Passes the entries in `from..to` to `take`.
///
/// # Errors
/// The entries cannot be read, or `take` failed.
pub(crate) fn each_entry(
    log: &Log,
    from: Index,
    to: Index,
    mut take: impl FnMut(LogEntry) -> Result<(), String>,
) -> Result<(), String> {
    let mut next = from;
    while next < to {
        let entries = log.entries(GROUP, next, to, READ_BYTES);
        for entry in entries.map_err(|error| error.to_string())? {
            next = entry.index.next();
            take(entry)?;
        }
    }
    Ok(())
}

/// Applies the entries after `applied`, up to index `to` or the end of the log. Returns the index
/// and term of the last applied entry.
///
/// # Errors
/// The log begins too late to continue from `applied`, or an entry can't be applied.
pub(crate) fn replay(
    log: &Log,
    machine: &mut StateMachine,
    applied: (Index, Term),
    to: Index,
    report_fn: ProgressFn<'_>,
) -> Result<(Index, Term), String> {
    let (purged, _) = log.purged(GROUP);
    if applied.0 < purged {
        return Err(format!(
            "log entries are missing: the log begins after entry {purged}, but the newest stored \
             state ends at entry {}",
            applied.0
        ));
    }
    let (mut last, from) = (applied, applied.0);
    let to = to.min(log.last_index(GROUP)).next();
    let total = to.0.saturating_sub(applied.0.next().0);
    each_entry(log, applied.0.next(), to, |entry| {
        last = (entry.index, entry.term);
        report_fn(entry.index.0.saturating_sub(from.0), total);
        let entry = committed(entry, machine)?;
        machine.replay(&entry).map_err(|error| error.to_string())
    })?;
    Ok(last)
}

/// Converts `entry` to the form in which Raft would deliver it to `machine`.
///
/// # Errors
/// The entry is a malformed membership change.
pub(crate) fn committed(entry: LogEntry, machine: &StateMachine) -> Result<CommittedEntry, String> {
    let (index, term, before) = (entry.index, entry.term, machine.configuration());
    let body = if Group::is_change(entry.kind) {
        let change =
            Group::change_of(&entry).ok_or_else(|| format!("entry {index} is malformed"))?;
        let configuration = before.after(&change);
        // Raft ignores an invalid membership change on every member.
        let is_refused =
            change.steps.is_empty() != before.is_joint() || configuration.voters.is_empty();
        if is_refused { EntryBody::Empty } else { EntryBody::Change { change, configuration } }
    } else if entry.data.is_empty() {
        EntryBody::Empty
    } else {
        EntryBody::Normal(entry.data)
    };
    Ok(CommittedEntry { index, term, body })
}
