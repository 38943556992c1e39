//! Reads that overtake committed entries which can't be applied soon (`docs/decisions/0015`).
//!
//! A read must see the state at its read index. If no entry up to that index changes its keys, the
//! applied state gives the same answer. The keys of the entries are collected on a lane, because
//! there may be a million.

use std::collections::BTreeSet;

use quorate_api::CommandId as Id;
use quorate_api::command::Flags;
use quorate_consensus::{Body, Committed, Index};
use quorate_engine::EngineError;
use quorate_keyspace::Frozen;
use xxhash_rust::xxh3::xxh3_64;

use crate::apply::storage::stop_for_engine;
use crate::jobs::Job;
use crate::read::reads::{Indexed, ReadBatch};
use crate::replica::{Replica, Stop};
use crate::session::Waiter;
use crate::write::entry::{Command, Part, Parts};

/// If more hashes than this have expired fields, no read overtakes housekeeping.
const HASHES_MAX: usize = 4096;
/// A read with more arguments waits: checking its keys would itself take long.
const ARGS_MAX: usize = 1024;

/// What the entries after `applied`, up to `through`, may change.
#[derive(Default)]
pub(crate) struct WriteSet {
    applied: Index,
    through: Index,
    /// The entry after `through` may change anything.
    is_closed: bool,
    /// Hashes of keys, in whichever database. A collision only makes a read wait.
    keys: BTreeSet<u64>,
    /// The highest stamp.
    stamp_ms: u64,
}

impl WriteSet {
    /// Adds `entries`, which follow `through`. `state` is the state after `applied`.
    fn extend(&mut self, entries: &[Committed], state: &Frozen) -> Result<(), EngineError> {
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
        let Ok((stamp_ms, _, mut parts)) = Parts::of_entry(bytes, Vec::new()) else {
            return Ok(false);
        };
        self.stamp_ms = self.stamp_ms.max(stamp_ms);
        loop {
            let Ok(next) = parts.next() else { return Ok(false) };
            let Some(part) = next else { return Ok(true) };
            // Reads notice by themselves that a key has expired. But a hash exists until
            // housekeeping has removed its last field.
            if let Part::Housekeep { .. } = part {
                let hashes = state.hashes_with_expired_fields(self.stamp_ms, HASHES_MAX)?;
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
    fn spares(&self, parts: &Parts<'_>, part: &Part) -> bool {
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
    let is_unseen =
        matches!(spec.id, Id::ScriptKeep | Id::StageBegin | Id::StagePut | Id::StageDrop);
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

impl Replica {
    /// Executes the waiting reads that may overtake; true if there were any.
    pub(crate) fn serve_overtaking(&mut self) -> Result<bool, Stop> {
        let applied = self.machine.applied();
        let mut set = match std::mem::take(&mut self.overtaking) {
            Overtaking::Here(set) if set.applied == applied => set,
            Overtaking::Here(outdated) => {
                self.free(outdated);
                return Ok(true);
            }
            Overtaking::Nowhere if !self.reads.indexed.is_empty() && self.is_apply_stalled() => {
                let stamp_ms = self.machine.keyspace().stamp_ms();
                Box::new(WriteSet { applied, through: applied, stamp_ms, ..WriteSet::default() })
            }
            other => {
                self.overtaking = other;
                return Ok(false);
            }
        };
        let mut any = false;
        // Order matters: a session's earlier reads are judged before its later ones.
        let is_next = |one: &&mut Indexed| {
            one.index > applied && !one.batch.waiters.first().is_none_or(Waiter::is_held_back)
        };
        while let Some(next) = self.reads.indexed.iter_mut().find(is_next) {
            if next.index <= set.through {
                let spared = take_spared(next, &set)?;
                self.reads.indexed.retain(|one| !one.batch.waiters.is_empty());
                any |= !spared.batch.waiters.is_empty();
                self.execute_reads(spared)?;
                continue;
            }
            let entries =
                if set.is_closed { Vec::new() } else { self.unapplied_after(set.through) };
            if entries.is_empty() {
                break;
            }
            let state = self.machine.keyspace().freeze();
            self.overtaking = Overtaking::OnLane;
            self.read_elsewhere(move || Job::WriteSet(set.extend(&entries, &state).map(|()| set)));
            return Ok(any);
        }
        self.overtaking = Overtaking::Here(set);
        Ok(any)
    }

    /// The set comes back from the lane.
    pub(crate) fn write_set_known(
        &mut self,
        set: Result<Box<WriteSet>, EngineError>,
    ) -> Result<(), Stop> {
        self.overtaking = Overtaking::Here(set.map_err(|error| stop_for_engine(&error))?);
        Ok(())
    }

    /// The committed entries after `index` that wait to be applied, in order.
    fn unapplied_after(&self, index: Index) -> Vec<Committed> {
        let all = self.long_entries.unapplied().chain(self.storage.backlog.unapplied());
        let mut later: Vec<_> =
            all.rev().take_while(|entry| entry.index > index).cloned().collect();
        later.reverse();
        later
    }
}

/// Takes the reads out of `waiting` that may overtake the entries of `set`.
fn take_spared(waiting: &mut Indexed, set: &WriteSet) -> Result<Indexed, Stop> {
    let ReadBatch { parts: bytes, waiters, since } = std::mem::take(&mut waiting.batch);
    let (mut parts, mut spared) = (Parts::bare(&bytes, Vec::new()), ReadBatch::default());
    for mut waiter in waiters {
        let start = parts.position();
        let part = parts.next().map_err(|error| Stop(format!("a read of ours: {error}")))?;
        let batch = if !waiter.follows_held_back() && part.is_some_and(|it| set.spares(&parts, &it))
        {
            waiter.sees(waiting.index.0);
            &mut spared
        } else {
            waiter.hold_back();
            &mut waiting.batch
        };
        let part = bytes.get(start..parts.position()).unwrap_or_default();
        batch.push(|| since, waiter, |out| out.extend_from_slice(part));
    }
    // A key that has expired by the stamp of one of the entries must not be shown.
    let now_ms = waiting.now_ms.max(set.stamp_ms);
    Ok(Indexed { index: waiting.index, stamp_ms: 0, now_ms, batch: spared })
}
