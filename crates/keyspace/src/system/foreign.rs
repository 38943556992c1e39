//! Counts, hides and removes *foreign keys*, which a Raft group still stores after a split but no
//! longer owns (`docs/decisions/0074`).
//!
//! Immediately after a split, the parent and the child both store all records, and each owns a
//! subset. The steps are:
//!
//! ```text
//!   count_slots  ──►  housekeeping counts  ──►  keep_only  ──►  release  ──►  housekeeping removes
//! ```
//!
//! Before `release`, a foreign key is deleted only by expiry or by a flush, so the parent can still
//! take its slots back.

#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::limits::DATABASES;
use quorate_api::shards::Slots;
use quorate_engine::EngineError;

use crate::layout::foreign::{Foreign, SlotCounts, Tally};
use crate::layout::record::Brief;
use crate::layout::slot::SLOTS;
use crate::layout::space::{self, KeyBuf};
use crate::layout::system_space;
use crate::layout::versioned_state::State;
use crate::store::{Store, first_keys, users};

/// Each time a record has so many bytes of its key or of its value, it takes one more unit of a
/// round's budget. The slot of a key is computed from all its bytes, and a disk engine reads only a
/// few megabytes ahead.
const KEY_BYTES: usize = 256;
const VALUE_BYTES: usize = 2048;

fn is_all(slots: &Slots) -> bool {
    slots.count() == usize::from(SLOTS)
}

/// Begins to count the keys in each of `parts`, unless that is under way or not needed.
pub(crate) fn count_slots(store: &mut Store, parts: &[Slots]) {
    let databases = store.system.databases.get();
    let counted = databases.counts.iter().flat_map(|counts| &counts.parts).map(|(slots, _)| slots);
    if counted.eq(parts) {
        return;
    }
    let mut counts = SlotCounts::of(parts);
    if databases.whole(0).keys == 0 {
        counts.clear();
    }
    let is_needed = parts.iter().any(|slots| slots.count() > 0 && !is_all(slots));
    store.system.databases.change().counts = is_needed.then(|| Box::new(counts));
}

/// Counts about `budget` more records.
fn count_on(store: &Store, counts: &mut SlotCounts, mut budget: usize) -> Result<(), EngineError> {
    let Some(from) = counts.next.take() else { return Ok(()) };
    let physical = store.system.databases.get().row(0).physical;
    for prefix in [space::slot_prefix(physical), KeyBuf::new(space::EXPIRY)] {
        let (start, end, mut failed) = (prefix.as_slice().max(&*from), prefix.end(), None);
        if counts.next.is_some() || *start >= *end {
            continue;
        }
        store.engine().visit(start, &end, &mut |index, _| {
            if budget == 0 {
                counts.next = Some(Bytes::copy_from_slice(index));
                return ControlFlow::Break(());
            }
            budget = budget.saturating_sub(1 + index.len() / KEY_BYTES);
            match key_of(index, physical) {
                Ok(key) => key.into_iter().for_each(|key| counts.count(key, index, 1)),
                Err(error) => failed = Some(error),
            }
            ControlFlow::Continue(())
        })?;
        failed.map_or(Ok(()), Err)?;
    }
    Ok(())
}

/// The key of a record of either index, if it is of the database `physical`.
fn key_of(index: &[u8], physical: u32) -> Result<Option<&[u8]>, EngineError> {
    if index.first() == Some(&space::SLOT) {
        return Ok(Some(space::parts_of_slot(index)?.1));
    }
    let (_, database, key) = space::parts_of_expiry(index)?;
    Ok((database == physical).then_some(key))
}

/// The keys of database 0 in `slots`. What was not counted before is counted now.
fn tally_of(store: &Store, slots: &Slots) -> Result<Tally, EngineError> {
    let databases = store.system.databases.get();
    if slots.count() == 0 {
        return Ok(Tally::default());
    }
    if is_all(slots) {
        return Ok(databases.whole(0));
    }
    let begun = databases.counts.as_deref().filter(|counts| counts.sum(slots).is_some());
    let mut counts = begun.cloned().unwrap_or_else(|| SlotCounts::of(std::slice::from_ref(slots)));
    count_on(store, &mut counts, usize::MAX)?;
    Ok(counts.sum(slots).expect("these slots were counted"))
}

/// Divides the counts of all databases into own and foreign keys, and stops their removal.
pub(crate) fn keep_only(
    store: &mut Store,
    slots: &Slots,
    (keeps_databases, keeps_versioned): (bool, bool),
) -> Result<(), EngineError> {
    if !keeps_versioned {
        drop_records_of_root(store)?;
    }
    let in_slots = tally_of(store, slots)?;
    let has_counters = store.system.versioned != State::UNUSED;
    let databases = store.system.databases.change();
    // Versioned keys without their counters are being removed, and can't come back.
    let has_versioned =
        if has_counters { !keeps_versioned } else { databases.has_foreign_versioned() };
    let mut tallies = [Tally::default(); DATABASES as usize];
    for (db, foreign) in (0..DATABASES).zip(&mut tallies) {
        let whole = databases.whole(db);
        let own = match db {
            0 => in_slots,
            _ if keeps_databases => whole,
            _ => Tally::default(),
        };
        *foreign = whole.minus(own);
        databases.row_mut(db).set_tally(own);
    }
    let (own_slots, has_databases) = (slots.clone(), !keeps_databases);
    let foreign = Foreign { own_slots, has_databases, has_versioned, tallies, removal: None };
    databases.foreign = (!foreign.is_empty()).then(|| Box::new(foreign));
    Ok(())
}

/// A shard would report the root's alarms and backups for ever, and never hear of their changes.
fn drop_records_of_root(store: &mut Store) -> Result<(), EngineError> {
    if !std::mem::take(&mut store.system.alarms).is_empty() {
        store.delete(system_space::alarms_key().as_slice())?;
    }
    if !std::mem::take(&mut store.system.backups).is_empty() {
        store.delete(system_space::backups_key().as_slice())?;
    }
    let all = system_space::role_key(b"");
    let roles = first_keys(store, all.as_slice(), &all.end(), usize::MAX)?;
    if !roles.is_empty() {
        roles.iter().try_for_each(|role| store.delete(role))?;
        let revisions = users::load_roles(store.engine())?;
        Arc::make_mut(&mut store.system.users).set_roles(revisions);
    }
    Ok(())
}

/// Lets housekeeping remove the foreign keys. Nothing can be taken back after this.
pub(crate) fn release(store: &mut Store) -> Result<(), EngineError> {
    let databases = store.system.databases.change();
    databases.counts = None;
    let Some(foreign) = &mut databases.foreign else { return Ok(()) };
    foreign.removal.get_or_insert_default();
    if foreign.has_versioned {
        store.system.versioned = State::UNUSED;
        store.delete(system_space::versioned_key().as_slice())?;
    }
    Ok(())
}

/// A round of housekeeping, which counts or removes about `budget` records. Returns how many it has
/// removed.
pub(crate) fn housekeep(
    store: &mut Store,
    revision: u64,
    budget: usize,
) -> Result<usize, EngineError> {
    let databases = store.system.databases.get();
    if budget == 0 || !databases.has_split_work() {
        return Ok(0);
    }
    if let Some(mut counts) = databases.counts.clone().filter(|counts| counts.next.is_some()) {
        count_on(store, &mut counts, budget)?;
        store.system.databases.change().counts = Some(counts);
        return Ok(0);
    }
    let Some(foreign) = databases.foreign.clone() else { return Ok(0) };
    // A database that is foreign as a whole goes as a flushed one does.
    for db in (0..DATABASES).filter(|db| *db > 0 || foreign.own_slots.count() == 0) {
        if store.system.databases.get().foreign_tally(db).keys > 0 {
            store.discard(db, revision)?;
        }
    }
    let removed = if store.system.databases.get().foreign_tally(0).keys > 0 {
        remove_keys(store, &foreign, budget)?
    } else if foreign.has_versioned {
        remove_versioned(store, budget)?
    } else {
        0
    };
    store.system.databases.change().foreign.take_if(|foreign| foreign.is_empty());
    Ok(removed)
}

/// Goes through the keys in the order of their records. The slot index would name just the foreign
/// ones, but each of them would then cost a random read of the disk.
fn remove_keys(store: &mut Store, foreign: &Foreign, budget: usize) -> Result<usize, EngineError> {
    let physical = store.system.databases.get().row(0).physical;
    let from = space::meta(physical, foreign.removal.as_deref().unwrap_or_default());
    let (mut found, mut next, mut spent, mut outcome) = (Vec::new(), Bytes::new(), 0, Ok(()));
    store.engine().visit(
        from.as_slice(),
        &space::meta(physical, b"").end(),
        &mut |meta, value| {
            let mut take = || {
                let key = space::user_key_of_meta(meta)?;
                if spent >= budget {
                    next = Bytes::copy_from_slice(key);
                    return Ok(ControlFlow::Break(()));
                }
                spent += 1 + key.len() / KEY_BYTES + value.len() / VALUE_BYTES;
                if foreign.has(0, key) {
                    found.push((key.to_vec(), Brief::decode(value)?));
                }
                Ok(ControlFlow::Continue(()))
            };
            take().unwrap_or_else(|error: EngineError| {
                outcome = Err(error);
                ControlFlow::Break(())
            })
        },
    )?;
    outcome?;
    found.iter().try_for_each(|(key, brief)| store.remove_foreign(&store.place(0, key), brief))?;
    if let Some(foreign) = &mut store.system.databases.change().foreign {
        foreign.removal = Some(next);
    }
    Ok(found.len())
}

fn remove_versioned(store: &mut Store, budget: usize) -> Result<usize, EngineError> {
    let mut removed = 0;
    for space in space::PRESENT..=space::DEADLINES {
        removed += store.delete_first(&KeyBuf::new(space), budget - removed)?;
    }
    if let Some(foreign) = &mut store.system.databases.change().foreign {
        foreign.has_versioned = removed == budget;
    }
    Ok(removed)
}
