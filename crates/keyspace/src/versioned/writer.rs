//! Creates new revisions of the versioned keys. Each put or delete updates the key's current
//! record, the history, and the index of keys attached to leases.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::versioned::{KeyRange, KeyValue, Put, RangeSet};
use quorate_engine::{EngineError, FoundValue, Reader as _};

use super::VERSIONED_KEYS;
use super::layout::{self, Change, ChangeKind, KeyHeader};
use super::view::{Order, View};
use crate::context::applying::WriteContext;
use crate::context::budget::reply_too_large;
use crate::context::stop::EarlyExit;
use crate::layout::versioned_state::State;
use crate::store::Store;
use crate::store::changes::KeyChange;

/// The fixed overhead of a change in the history's size. A change also counts with its records, and
/// with its key twice.
const CHANGE_BYTES: usize = 96;

/// A change whose record is written when its revision ends.
struct PendingChange {
    action: ChangeKind,
    key: Bytes,
    /// The length of the record that the change has moved into the history.
    replaced_bytes: usize,
}

/// A key that is about to be deleted.
pub(super) struct KeyToDelete {
    key: Bytes,
    head: KeyHeader,
    record_bytes: usize,
}

impl KeyToDelete {
    pub(super) fn new(key: &[u8], record: &FoundValue<'_>) -> Result<Self, EngineError> {
        let key = Bytes::copy_from_slice(key);
        Ok(Self { key, head: KeyHeader::of(record)?, record_bytes: record.len() })
    }
}

/// The context of one write command. Changes cannot be undone, so a command must check everything
/// before it changes anything.
pub(super) struct Writer<'a> {
    pub(super) store: &'a mut Store,
    /// The counters of the versioned keys. Their revision is already the one that the pending
    /// changes will have.
    pub(super) state: State,
    /// A random number, the same on every replica.
    pub(super) random: u64,
    timestamp_ms: u64,
    pending: Vec<PendingChange>,
    /// The key ranges in which the pending changes have deleted keys.
    deleted: RangeSet,
    /// The records of the keys that the pending changes have put and then deleted.
    deleted_puts: BTreeMap<Bytes, Bytes>,
    reply_bytes: Cell<usize>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(on: &'a mut WriteContext<'_>) -> Self {
        // Most records that are read don't go into the reply. Those that do are counted in `look`.
        on.store.metered_mut().begin_reply(false);
        Self {
            state: on.store.system.versioned,
            random: on.random(),
            timestamp_ms: on.now_ms,
            store: on.store,
            pending: Vec::new(),
            deleted: RangeSet::default(),
            deleted_puts: BTreeMap::new(),
            reply_bytes: Cell::new(0),
        }
    }

    /// Calls `look` with a read-only view that includes this command's changes so far.
    pub(super) fn look<T>(&self, look: impl FnOnce(&View<'_>) -> T) -> T {
        let keep = |bytes: usize| {
            self.reply_bytes.update(|kept| kept.saturating_add(bytes));
            if self.is_reply_too_large() {
                return Err(reply_too_large().into());
            }
            Ok(self.store.metered().keep_reply(bytes)?)
        };
        look(&View { reader: self.store.metered(), state: self.state, counts: None, keep: &keep })
    }

    /// True once the reply has exceeded its limit, which is the same on all members.
    pub(super) fn is_reply_too_large(&self) -> bool {
        self.reply_bytes.get() > OUTPUT_BYTES_MAX
    }

    /// The current record of `key`.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.store.metered().get(layout::present(key).as_slice())
    }

    /// Executes a validated put. Returns the previous key-value pair if the request asks for it.
    pub(super) fn put(&mut self, put: &Put) -> Result<Option<KeyValue>, EngineError> {
        let old = self.get(&put.key)?.map(FoundValue::into_bytes);
        let old_head = old.as_ref().map(|old| KeyHeader::of(&FoundValue::Lent(old))).transpose()?;
        let (revision, before) = (self.begin_change(), old_head.unwrap_or_default());
        let head = KeyHeader {
            create_revision: old_head.map_or(revision, |old| old.create_revision),
            mod_revision: revision,
            version: before.version + 1,
            lease: if put.ignore_lease { before.lease } else { put.lease },
        };
        let kept = old.as_deref().filter(|_| put.ignore_value).map(layout::value_of);
        let record = head.record(kept.unwrap_or(&put.value));
        let past = layout::past(&put.key, revision);
        // If this revision has deleted the key, the history already has what was there before.
        let may_be_known = self.deleted.contains(&put.key);
        if !(may_be_known && self.store.metered().get(past.as_slice())?.is_some()) {
            self.store.put(past.as_slice(), old.clone().unwrap_or_default())?;
        }
        self.store.put(layout::present(&put.key).as_slice(), record)?;
        self.move_lease(&put.key, before.lease, head.lease)?;
        self.state.keys += i64::from(old.is_none());
        self.pending.push(PendingChange {
            action: if old.is_some() { ChangeKind::Updated } else { ChangeKind::Created },
            key: put.key.clone(),
            replaced_bytes: old.as_ref().map_or(0, Bytes::len),
        });
        let old = old.filter(|_| put.prev_kv);
        old.map(|old| layout::key_value(&put.key, &FoundValue::Given(old))).transpose()
    }

    /// Deletes the keys of `range`, and returns how many there were.
    pub(super) fn delete_range(&mut self, range: &KeyRange) -> Result<usize, EarlyExit> {
        let mut doomed = Vec::new();
        self.look(|view| {
            view.walk(range, view.state.revision, Order::Ascending, &mut |key, record| {
                // A dry run must end before the list of keys fills the memory.
                self.store.metered().keep_reply(key.len())?;
                doomed.push(KeyToDelete::new(key, record)?);
                Ok(ControlFlow::Continue(()))
            })
        })?;
        let count = doomed.len();
        if count > 0 {
            self.deleted.insert(range);
        }
        doomed.into_iter().try_for_each(|one| self.delete(one))?;
        Ok(count)
    }

    /// Deletes one key.
    pub(super) fn delete(&mut self, doomed: KeyToDelete) -> Result<(), EngineError> {
        let KeyToDelete { key, head, record_bytes: mut replaced_bytes } = doomed;
        let (revision, present) = (self.begin_change(), layout::present(&key));
        if head.mod_revision == revision {
            // The same revision has also put this key. Save the record for the put's entry in the
            // history, or the put's watch event would have no value.
            let record = self.get(&key)?.map(FoundValue::into_bytes).unwrap_or_default();
            self.deleted_puts.insert(key.clone(), record);
            replaced_bytes = 0;
            self.store.delete(present.as_slice())?;
        } else {
            self.store.rename(present.as_slice(), layout::past(&key, revision).as_slice())?;
        }
        self.move_lease(&key, head.lease, 0)?;
        self.state.keys -= 1;
        self.pending.push(PendingChange { action: ChangeKind::Deleted, key, replaced_bytes });
        Ok(())
    }

    /// Moves `key` from the lease `from` to the lease `to`. An ID of 0 means no lease.
    pub(super) fn move_lease(&mut self, key: &[u8], from: i64, to: i64) -> Result<(), EngineError> {
        if from != to && from != 0 {
            self.store.delete(layout::lease_key(from, key).as_slice())?;
        }
        if from != to && to != 0 {
            self.store.put_copy(layout::lease_key(to, key).as_slice(), b"")?;
        }
        Ok(())
    }

    /// The revision of the next change.
    fn begin_change(&mut self) -> i64 {
        self.state.revision += i64::from(self.pending.is_empty());
        self.state.revision
    }

    /// Ends the revision, if anything has changed. Further changes get the next one.
    pub(super) fn end_revision(&mut self) -> Result<(), EngineError> {
        let count = self.pending.len();
        for (number, pending) in (0..).zip(self.pending.drain(..)) {
            let PendingChange { action, key, replaced_bytes } = &pending;
            // Invariant: a revision puts each key at most once.
            let record: &[u8] = match self.deleted_puts.get(key) {
                Some(record) if !matches!(action, ChangeKind::Deleted) => record,
                _ => &[],
            };
            let change = Change {
                action: *action,
                is_last: number as usize + 1 == count,
                timestamp_ms: self.timestamp_ms,
                bytes: (CHANGE_BYTES + 2 * key.len() + record.len() + replaced_bytes) as u64,
                key,
                record,
            };
            self.state.history_bytes += change.bytes.cast_signed();
            let place = layout::change(self.state.revision, number);
            self.store.put_with(place.as_slice(), |out| change.encode(out))?;
        }
        self.deleted = RangeSet::default();
        self.deleted_puts.clear();
        Ok(())
    }

    /// Ends the command.
    pub(super) fn finish(mut self) -> Result<(), EngineError> {
        self.end_revision()?;
        if self.state.revision != self.store.system.versioned.revision {
            self.store.changes.key(VERSIONED_KEYS.0, VERSIONED_KEYS.1, KeyChange::Written);
        }
        self.store.set_versioned(self.state)
    }
}
