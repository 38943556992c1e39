//! Counts, hides and removes *foreign keys*, which a Raft group still stores after a split but no
//! longer owns (`docs/design/shards.md`).
//!
//! Immediately after a split, the parent and the child both store all records, and each owns a
//! subset. The steps are:
//!
//! ```text
//!   count_keys  ──►  housekeeping counts  ──►  keep_only  ──►  release  ──►  housekeeping removes
//! ```
//!
//! Before `release`, a foreign key is deleted only by expiry or by a flush, so the parent can still
//! take its keys back.

#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::limits::DATABASES;
use quorate_api::prefix::KeyRange;
use quorate_api::shards::KeySet;
use quorate_engine::EngineError;

use crate::layout::foreign::{SplitCounts, UnownedRecords};
use crate::layout::index_counts::KeyCount;
use crate::layout::key_set::{self, Coverage};
use crate::layout::record::RecordSummary;
use crate::layout::space::{self, KeyBuf};
use crate::layout::system_space;
use crate::layout::versioned_state::State;
use crate::store::{Store, first_keys, users};
use crate::system::counting::{self, KEY_BYTES};

/// A record takes one more unit of a round's budget for each multiple of this value length, because
/// a disk engine reads only a few megabytes ahead.
const VALUE_BYTES: usize = 2048;

/// Begins to count the keys in each of `parts`, unless that count is in progress or not needed.
pub(crate) fn count_keys(store: &mut Store, parts: &[KeySet]) {
    let databases = store.system.databases.get();
    let started = databases.start_split_counts(parts);
    // Rewriting the databases record changes the digest, so the cases in which the record is left
    // unchanged must stay the same as in cluster format 4.
    let is_unchanged = match &databases.counts {
        Some(old) => started.as_ref().is_some_and(|new| new.parts == old.parts),
        None => parts.is_empty(),
    };
    if !is_unchanged {
        store.system.databases.change().counts = started;
    }
}

/// Returns the key counts of `set` in each database. Counts the keys immediately if housekeeping
/// has not counted them.
fn tallies_of(store: &Store, set: &KeySet) -> Result<Vec<KeyCount>, EngineError> {
    let databases = store.system.databases.get();
    let sum = |split: Option<&SplitCounts>| -> Option<Vec<KeyCount>> {
        let tally = |db| match key_set::coverage(set, db) {
            Coverage::Empty => Some(KeyCount::default()),
            Coverage::Partial => split?.sum(set, db),
            Coverage::Full => Some(databases.whole(db)),
        };
        (0..DATABASES).map(tally).collect()
    };
    if let Some(tallies) = sum(None) {
        return Ok(tallies);
    }
    let mut split = databases.counts.clone();
    if sum(split.as_deref()).is_none() {
        split = databases.start_split_counts(std::slice::from_ref(set));
    }
    if let Some(split) = &mut split {
        counting::advance_split(store, split, usize::MAX)?;
    }
    Ok(sum(split.as_deref()).expect("this set was counted"))
}

/// Divides each database's key counts into the keys that this group keeps and the foreign keys.
/// Cancels any removal of foreign keys that is in progress.
pub(crate) fn keep_only(
    store: &mut Store,
    keys: &KeySet,
    keeps_versioned: bool,
) -> Result<(), EngineError> {
    if !keeps_versioned {
        drop_records_of_root(store)?;
    }
    store.keep_indexes_within(keys)?;
    let kept = tallies_of(store, keys)?;
    let has_counters = store.system.versioned != State::UNUSED;
    let databases = store.system.databases.change();
    // Versioned keys without their counters are being removed, and can't come back.
    let has_versioned =
        if has_counters { !keeps_versioned } else { databases.has_foreign_versioned() };
    let mut tallies = [KeyCount::default(); DATABASES as usize];
    for ((db, foreign), own) in (0..DATABASES).zip(&mut tallies).zip(kept) {
        *foreign = databases.whole(db).minus(own);
        databases.row_mut(db).set_tally(own);
    }
    let foreign = UnownedRecords { own: keys.clone(), has_versioned, tallies, removal: None };
    databases.foreign = (!foreign.is_empty()).then(|| Box::new(foreign));
    databases.recount_caches();
    Ok(())
}

/// Deletes the root group's alarms and backup history. A shard would otherwise report them forever,
/// because it never receives their changes.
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
    store.drop_indexes(&|index| index.state.is_foreign)?;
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
    let has_work = budget > 0 && store.system.databases.get().has_split_work();
    if !has_work || counting::housekeep(store, budget)? {
        return Ok(0);
    }
    let Some(foreign) = store.system.databases.get().foreign.clone() else { return Ok(0) };
    let has_keys = |store: &Store, db| store.system.databases.get().foreign_tally(db).keys > 0;
    // A database that is entirely foreign is discarded like a flushed database.
    for db in 0..DATABASES {
        if has_keys(store, db) && key_set::coverage(&foreign.own, db) == Coverage::Empty {
            store.discard(db, revision)?;
        }
    }
    let next_db = (0..DATABASES).find(|db| has_keys(store, *db));
    let removed = if let Some(db) = next_db {
        remove_keys(store, &foreign, db, budget)?
    } else if foreign.has_versioned {
        remove_versioned(store, budget)?
    } else {
        0
    };
    store.system.databases.change().foreign.take_if(|foreign| foreign.is_empty());
    Ok(removed)
}

/// Removes foreign keys by scanning all keys in the order of their records. The slot index would
/// list only the foreign keys, but each of them would then cost a random read of the disk.
///
/// The cursor wraps around, so no key is missed if the cursor comes from another database.
fn remove_keys(
    store: &mut Store,
    foreign: &UnownedRecords,
    db: u8,
    budget: usize,
) -> Result<usize, EngineError> {
    let physical = store.system.databases.get().row(db).physical;
    let cursor = foreign.removal.as_deref().unwrap_or_default();
    let ranges = if key_set::has_all_slots(&foreign.own, db) {
        key_set::key_ranges(&foreign.own, db).1
    } else {
        vec![KeyRange { start: &[], end: None, value: None }]
    };
    let (mut found, mut next, mut spent) = (Vec::new(), Bytes::new(), 0);
    for range in ranges.iter().filter(|range| range.end.is_none_or(|end| cursor < end)) {
        let (from, to) = space::meta_range(physical, range.start.max(cursor), range.end);
        let mut outcome = Ok(());
        store.engine().visit(from.as_slice(), &to, &mut |meta, value| {
            let mut take = || {
                let key = space::user_key_of_meta(meta)?;
                if spent >= budget {
                    next = Bytes::copy_from_slice(key);
                    return Ok(ControlFlow::Break(()));
                }
                spent += 1 + key.len() / KEY_BYTES + value.len() / VALUE_BYTES;
                if foreign.has(db, key) {
                    found.push((key.to_vec(), RecordSummary::decode(value)?));
                }
                Ok(ControlFlow::Continue(()))
            };
            take().unwrap_or_else(|error: EngineError| {
                outcome = Err(error);
                ControlFlow::Break(())
            })
        })?;
        outcome?;
        if !next.is_empty() {
            break;
        }
    }
    found.iter().try_for_each(|(key, brief)| store.remove_foreign(&store.place(db, key), brief))?;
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
