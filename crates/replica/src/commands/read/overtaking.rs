//! Lets reads bypass committed entries that can't be applied soon (`docs/design/event-loop.md`).
//!
//! A read must see the state at its read index. If no unapplied entry up to that index changes the
//! read's keys, the applied state gives the same result. A worker thread collects the keys of those
//! entries, because there may be a million.

use std::collections::BTreeSet;

use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{CommittedEntry, EntryBody, Index};
use quorate_engine::EngineError;
use quorate_keyspace::{FrozenView, depends_only_on_its_keys, written_keys};
use xxhash_rust::xxh3::xxh3_64;

use crate::commands::apply::queue::ApplyQueue;
use crate::commands::jobs::CommandJobResult;
use crate::commands::read::reads::{ConfirmedReads, ReadBatch, ReadQueues};
use crate::commands::scripts::ScriptRuntime;
use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::encoding::entry::{Part, PartDecoder};

/// If this many hashes have expired fields, no read bypasses an entry that removes expired data.
const HASHES_MAX: usize = 4096;

/// A read with more arguments never bypasses entries, because checking its keys would take long.
const ARGS_MAX: usize = 1024;

/// The keys that the entries after `applied`, up to `through`, may change.
#[derive(Default)]
pub(crate) struct UnappliedKeys {
    applied: Index,
    through: Index,
    /// True if the entry after `through` may change any key, so that the set can't be extended.
    is_closed: bool,
    /// The hashes of the keys, regardless of database. A collision only makes a read wait.
    keys: BTreeSet<u64>,
    /// The highest timestamp of the applied state and these entries.
    timestamp_ms: u64,
}

impl UnappliedKeys {
    /// Adds `entries`, which follow `through`. `state` is the state after `applied`.
    fn extend(
        &mut self,
        entries: &[CommittedEntry],
        state: &FrozenView,
    ) -> Result<(), EngineError> {
        let mut keys = Vec::new();
        for entry in entries {
            self.is_closed = entry.index != self.through.next()
                || match &entry.body {
                    EntryBody::Empty => false,
                    EntryBody::Normal(bytes) => !self.add_entry(bytes, state, &mut keys)?,
                    EntryBody::Change { .. } => !planted::is(PlantedBug::ReadOvertakesSplit),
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

    /// Adds the hashes of the keys that an entry writes to `keys`. Returns false if the entry may
    /// change other data as well.
    fn add_entry(
        &mut self,
        bytes: &[u8],
        state: &FrozenView,
        keys: &mut Vec<u64>,
    ) -> Result<bool, EngineError> {
        // A malformed entry is reported later, when it is applied.
        let Ok((timestamp_ms, _, mut parts)) = PartDecoder::of_entry(bytes, Vec::new()) else {
            return Ok(false);
        };
        self.timestamp_ms = self.timestamp_ms.max(timestamp_ms);
        loop {
            let Ok(next) = parts.next() else { return Ok(false) };
            let Some(part) = next else { return Ok(true) };
            // Reads detect expired keys by themselves, so the cleanup of such keys changes no
            // reply. However, a hash with expired fields exists until cleanup has removed its last
            // field.
            if let Part::Housekeep(_) = part {
                let hashes = state.hashes_with_expired_fields(self.timestamp_ms, HASHES_MAX)?;
                if hashes.len() == HASHES_MAX {
                    return Ok(false);
                }
                keys.extend(hashes.iter().map(|key| xxh3_64(key)));
            }
            let mut add = |key: &[u8]| keys.push(xxh3_64(key));
            if !part.commands().iter().all(|one| written_keys(one.spec, parts.args(one), &mut add))
            {
                return Ok(false);
            }
        }
    }

    /// True if the read `part` has the same reply before and after the unapplied entries.
    fn spares(&self, parts: &PartDecoder<'_>, part: &Part) -> bool {
        part.commands().iter().all(|command| {
            let (spec, args) = (command.spec, parts.args(command));
            spec.is_read()
                && depends_only_on_its_keys(spec, args)
                && args.len() <= ARGS_MAX
                && spec.key_positions(args).all(|at| !self.keys.contains(&xxh3_64(args.at(at))))
        })
    }
}

/// Whether the [`UnappliedKeys`] is absent, being extended on a worker thread, or ready for
/// use.
#[derive(Default)]
pub(crate) enum UnappliedKeysState {
    #[default]
    Nowhere,
    OnLane,
    Here(Box<UnappliedKeys>),
}

impl ReadQueues {
    /// Executes the waiting reads that no unapplied entry affects. Returns true if it made
    /// progress.
    pub(crate) fn serve_overtaking(
        &mut self,
        on: &mut ReplicaContext,
        scripts: &mut ScriptRuntime,
        queue: &ApplyQueue,
    ) -> Result<bool, FatalError> {
        let applied = on.applied();
        let mut set = match std::mem::take(&mut self.overtaking) {
            UnappliedKeysState::Here(set) if set.applied == applied => set,
            UnappliedKeysState::Here(outdated) => {
                on.free(outdated);
                return Ok(true);
            }
            UnappliedKeysState::Nowhere if !self.indexed.is_empty() && queue.is_stalled() => {
                let timestamp_ms = on.keyspace().timestamp_ms();
                Box::new(UnappliedKeys {
                    applied,
                    through: applied,
                    timestamp_ms,
                    ..UnappliedKeys::default()
                })
            }
            other => {
                self.overtaking = other;
                return Ok(false);
            }
        };
        let mut any = false;
        while let Some(at) =
            self.indexed.iter().position(|one| one.index > applied && !one.is_judged)
        {
            debug_assert!(
                self.indexed
                    .range(..at)
                    .filter(|one| one.index > applied)
                    .all(ConfirmedReads::is_held_back),
                "a session's earlier reads are judged before its later ones"
            );
            let Some(next) = self.indexed.get_mut(at) else { break };
            if next.index <= set.through {
                next.is_judged = true;
                // Evaluate expiry at the highest timestamp of the unapplied entries, so that the
                // read returns no key that has expired by then.
                let (spared, now_ms) =
                    (take_spared(next, &set)?, next.now_ms.max(set.timestamp_ms));
                self.indexed.retain(|one| !one.batch.reply_handles.is_empty());
                any |= !spared.reply_handles.is_empty();
                self.execute(on, scripts, spared, now_ms)?;
                continue;
            }
            let entries =
                if set.is_closed { Vec::new() } else { queue.unapplied_after(set.through) };
            if entries.is_empty() {
                break;
            }
            let state = on.keyspace().freeze();
            self.overtaking = UnappliedKeysState::OnLane;
            on.read_elsewhere(move || {
                CommandJobResult::WriteSet(set.extend(&entries, &state).map(|()| set))
            });
            return Ok(any);
        }
        self.overtaking = UnappliedKeysState::Here(set);
        Ok(any)
    }

    /// Stores the write set that a worker thread has extended.
    pub(crate) fn write_set_known(&mut self, set: Box<UnappliedKeys>) {
        self.overtaking = UnappliedKeysState::Here(set);
    }
}

/// Removes and returns the reads in `waiting` that may bypass the entries of `set`.
fn take_spared(waiting: &mut ConfirmedReads, set: &UnappliedKeys) -> Result<ReadBatch, FatalError> {
    let ReadBatch { parts: bytes, reply_handles, since, tickets, .. } =
        std::mem::take(&mut waiting.batch);
    waiting.batch.tickets = tickets;
    let (mut parts, mut spared) = (PartDecoder::bare(&bytes, Vec::new()), ReadBatch::default());
    for mut reply_handle in reply_handles {
        let start = parts.position();
        let part = parts.next().map_err(|error| {
            FatalError(format!("can't decode a read that this node encoded: {error}"))
        })?;
        let batch = if !reply_handle.follows_held_back()
            && part.is_some_and(|it| set.spares(&parts, &it))
        {
            reply_handle.sees(waiting.index.0);
            &mut spared
        } else {
            reply_handle.hold_back();
            &mut waiting.batch
        };
        let part = bytes.get(start..parts.position()).unwrap_or_default();
        batch.push(|| since, reply_handle, |out| out.extend_from_slice(part));
    }
    Ok(spared)
}
