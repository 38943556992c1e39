//! The keys that unapplied entries write.

use std::collections::BTreeSet;

use quorate_api::CommandId as Id;
use quorate_api::command::Flags;
use quorate_consensus::{Body, Committed, Index};
use quorate_engine::EngineError;
use quorate_keyspace::Frozen;
use xxhash_rust::xxh3::xxh3_64;

use crate::entry::{Command, Part, Parts};

/// If more hashes than this have expired fields, no read overtakes housekeeping.
const HASHES_MAX: usize = 4096;

/// A read with more arguments waits: checking its keys would itself take long.
const ARGS_MAX: usize = 1024;

/// What the entries after `applied`, up to `through`, may change.
#[derive(Default)]
pub(crate) struct WriteSet {
    pub(super) applied: Index,
    pub(super) through: Index,
    /// The entry after `through` may change anything.
    pub(super) is_closed: bool,
    /// Hashes of keys, in whichever database. A collision only makes a read wait.
    pub(super) keys: BTreeSet<u64>,
    /// The highest stamp.
    pub(super) timestamp_ms: u64,
}

impl WriteSet {
    /// Adds `entries`, which follow `through`. `state` is the state after `applied`.
    pub(super) fn extend(
        &mut self,
        entries: &[Committed],
        state: &Frozen,
    ) -> Result<(), EngineError> {
        let mut keys = Vec::new();
        for entry in entries {
            self.is_closed = entry.index != self.through.next()
                || match &entry.body {
                    Body::Empty => false,
                    Body::Normal(bytes) => !self.add_entry(bytes, state, &mut keys)?,
                    Body::Change { .. } => true,
                };
            if self.is_closed {
                break;
            }
            self.through = entry.index;
        }
        // Building a set at once is several times faster than inserting its keys.
        if self.keys.is_empty() {
            self.keys = keys.into_iter().collect();
        } else {
            self.keys.extend(keys);
        }
        Ok(())
    }

    /// Adds the keys of an entry to `keys`; false if it may change more than those.
    fn add_entry(
        &mut self,
        bytes: &[u8],
        state: &Frozen,
        keys: &mut Vec<u64>,
    ) -> Result<bool, EngineError> {
        // Applying a malformed entry will report it.
        let Ok((timestamp_ms, _, mut parts)) = Parts::of_entry(bytes, Vec::new()) else {
            return Ok(false);
        };
        self.timestamp_ms = self.timestamp_ms.max(timestamp_ms);
        loop {
            let Ok(next) = parts.next() else { return Ok(false) };
            let Some(part) = next else { return Ok(true) };
            // Reads notice by themselves that a key has expired. But a hash exists until
            // housekeeping has removed its last field.
            if let Part::Housekeep { .. } = part {
                let hashes = state.hashes_with_expired_fields(self.timestamp_ms, HASHES_MAX)?;
                if hashes.len() == HASHES_MAX {
                    return Ok(false);
                }
                keys.extend(hashes.iter().map(|key| xxh3_64(key)));
            }
            if !part.commands().iter().all(|command| add_written(&parts, command, keys)) {
                return Ok(false);
            }
        }
    }

    /// True if a read has the same answer before and after the entries.
    pub(super) fn spares(&self, parts: &Parts<'_>, part: &Part) -> bool {
        part.commands().iter().all(|command| {
            let (spec, args) = (command.spec, parts.args(command));
            // Scripts and SORT read keys that they don't name. WATCH learns the revision of the
            // whole state, and an old one could abort its transaction without need.
            let names_all =
                !spec.flags.has(Flags::TRIED | Flags::SEEKS) && spec.id != Id::Revisions;
            let mut keys = spec.key_positions(args).peekable();
            names_all
                && args.len() <= ARGS_MAX
                && keys.peek().is_some()
                && keys.all(|at| !self.keys.contains(&xxh3_64(args.at(at))))
        })
    }
}

/// Adds the keys that a command may change; false for a write that names none, such as FLUSHDB or a
/// change of users.
fn add_written(parts: &Parts<'_>, command: &Command, keys: &mut Vec<u64>) -> bool {
    let (spec, args) = (command.spec, parts.args(command));
    let is_unseen = matches!(
        spec.id,
        Id::ScriptKeep | Id::ScriptUsed | Id::StageBegin | Id::StagePut | Id::StageDrop
    );
    if !spec.is_write() || is_unseen {
        return true;
    }
    let before = keys.len();
    for (nth, at) in spec.key_positions(args).enumerate() {
        // Only sources beside a destination stay as they are: Redis calls XREADGROUP's key RO, too.
        let used = spec.uses.get(nth).or(spec.uses.last()).filter(|_| spec.uses.len() > 1);
        if !used.is_some_and(|used| used.starts_with("RO")) {
            keys.push(xxh3_64(args.at(at)));
        }
    }
    keys.len() > before
}

/// Where the [`WriteSet`] is.
#[derive(Default)]
pub(crate) enum Overtaking {
    #[default]
    Nowhere,
    OnLane,
    Here(Box<WriteSet>),
}
