//! Implements housekeeping, which removes expired keys and obsolete records in steps of limited
//! size. The leader proposes each step as a log entry, so every replica removes the same records.

use std::ops::ControlFlow;

use quorate_engine::EngineError;

use crate::layout::codec::Decoder;
use crate::layout::record::RecordSummary;
use crate::layout::space::KeyBuf;
use crate::layout::{slot, space, system_space};
use crate::store::{Store, first_keys};
use crate::store::{once, tombstones};
use crate::system::{foreign, staging};
use crate::types::hash::expiry;
use crate::versioned;

/// The maximum number of idempotency records that one entry removes.
const ONCE_EVICTED_MAX: usize = 1024;
/// The maximum number of tombstones that one entry checks.
const TOMBSTONES_SWEPT_MAX: usize = 1024;
/// A tombstone is kept for at least this long, so a watch of an absent key lasts as long. A
/// transaction takes milliseconds; if a watch is older, it aborts and is tried again.
const TOMBSTONE_WINDOW_MS: u64 = 15 * 60 * 1000;

/// The result of one round of housekeeping.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanupResult {
    /// Expired keys and fields of hashes that were removed, and entries of the expiry index without
    /// a key.
    pub expired: usize,
    /// Removed records of flushed databases, deleted collections, compacted history and foreign
    /// keys.
    pub cleared: usize,
    /// Idempotency records that were removed.
    pub forgotten: usize,
    /// True if another round would find more to remove at the same timestamp.
    pub more: bool,
}

/// Removes up to `budget` keys that have expired at `now_ms`; returns how many entries of the
/// expiry index it handled.
pub(crate) fn expire(store: &mut Store, now_ms: u64, budget: usize) -> Result<usize, EngineError> {
    let until = space::expiry_from(space::EXPIRY, now_ms.saturating_add(1));
    let due = first_keys(
        store,
        space::expiry_from(space::EXPIRY, 0).as_slice(),
        until.as_slice(),
        budget,
    )?;
    for index in &due {
        let (expire_ms, physical, key) = space::parts_of_expiry(index)?;
        let Some(db) = store.system.databases.get().logical(physical) else {
            // The key belongs to a flushed database; its other records are removed later.
            store.delete(index)?;
            continue;
        };
        let place = store.place(db, key);
        let record = store.record(&place)?.filter(|record| record.expire_ms() == Some(expire_ms));
        let Some((brief, revision)) = record.map(|record| (*record.brief(), record.revision()))
        else {
            return Err(EngineError::Damage("the expiry index names a key without it".to_owned()));
        };
        store
            .quietly_if_foreign(db, key, |store| store.remove_expired(&place, &brief, revision))?;
    }
    Ok(due.len())
}

/// Removes up to `budget` records that can't be reached any more; returns their number.
pub(crate) fn clear(store: &mut Store, budget: usize) -> Result<usize, EngineError> {
    if !store.system.garbage {
        return Ok(0);
    }
    let mut cleared = 0;
    while let Some((key, _)) = store.first_of(&system_space::garbage_prefix())? {
        let physical = system_space::garbage_of_key(&key)?;
        let keys = clear_database(store, physical, budget - cleared)?;
        store.flushed = store.flushed.saturating_sub(keys as u64);
        store.freed += keys as u64;
        cleared += keys;
        if cleared >= budget {
            return Ok(cleared);
        }
        store.delete(&key)?;
    }
    while let Some((key, _)) = store.first_of(&system_space::orphan_prefix())? {
        let (object, part) = system_space::parts_of_orphan_key(&key)?;
        let elements = space::sub(object, part);
        cleared += store.delete_first(&elements, budget - cleared)?;
        if cleared >= budget {
            return Ok(cleared);
        }
        store.delete(&key)?;
        store.freed += 1;
    }
    store.look_for_garbage()?;
    Ok(cleared)
}

/// Removes up to `budget` keys of a flushed database with their index entries; returns their
/// number.
fn clear_database(store: &mut Store, physical: u32, budget: usize) -> Result<usize, EngineError> {
    let all = space::meta(physical, b"");
    let mut found = Vec::new();
    let mut failed = None;
    if budget > 0 {
        store.engine().visit(all.as_slice(), &all.end(), &mut |key, value| {
            match RecordSummary::decode(value) {
                Ok(brief) => found.push((key.to_vec(), brief)),
                Err(error) => failed = Some(error),
            }
            if failed.is_some() || found.len() >= budget {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
    }
    if let Some(error) = failed {
        return Err(error);
    }
    for (meta, brief) in &found {
        let key = space::user_key_of_meta(meta)?;
        store.delete(space::slot(physical, slot::position(key), key).as_slice())?;
        if let Some(expire_ms) = brief.expire_ms() {
            store.delete(space::expiry(expire_ms, physical, key).as_slice())?;
        }
        if let Some(expire_ms) = brief.fields_expire_ms() {
            store.delete(space::fields(expire_ms, physical, key).as_slice())?;
        }
        if let Some(object) = brief.object() {
            store.abandon(object)?;
        }
        store.delete(meta)?;
    }
    Ok(found.len())
}

/// Raises the tombstone floor when that is due, and removes the tombstones below the floor.
pub(crate) fn sweep(store: &mut Store, now_ms: u64, revision: u64) -> Result<(), EngineError> {
    let mut memory = *store.system.housekeeping.get();
    let rest = memory.sweep.is_none();
    if rest && now_ms.saturating_sub(memory.checkpoint_ms) >= TOMBSTONE_WINDOW_MS {
        // Never lower the floor: eviction may have raised it above the checkpoint.
        memory.floor = memory.checkpoint.max(memory.floor);
        memory.checkpoint = revision;
        memory.checkpoint_ms = now_ms;
        memory.sweep = (memory.floor > 0).then_some((0, 0));
        *store.system.housekeeping.change() = memory;
    }
    let Some((db, bucket)) = memory.sweep else { return Ok(()) };
    let all = system_space::tombstone_prefix();
    let (mut old, mut looked_at, mut failed) = (Vec::new(), 0, None);
    let mut next = None;
    store.engine().visit(
        system_space::tombstone_key(db, bucket).as_slice(),
        &all.end(),
        &mut |key, value| {
            if looked_at == TOMBSTONES_SWEPT_MAX {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            looked_at += 1;
            match tombstones::tombstone_of(value) {
                Ok(revision) if revision <= memory.floor => old.push(key.to_vec()),
                Ok(_) => {}
                Err(error) => failed = Some(error),
            }
            ControlFlow::Continue(())
        },
    )?;
    if let Some(error) = failed {
        return Err(error);
    }
    for key in &old {
        store.delete(key)?;
    }
    memory.sweep = next.as_deref().and_then(|key| {
        let mut decoder = Decoder::new(key);
        decoder.u16()?;
        Some((decoder.u8()?, decoder.u16()?))
    });
    *store.system.housekeeping.change() = memory;
    Ok(())
}

/// One round of all kinds of housekeeping.
pub(crate) fn run(
    store: &mut Store,
    now_ms: u64,
    revision: u64,
    expire_max: usize,
    clear_max: usize,
) -> Result<CleanupResult, EngineError> {
    let clock_ms = store.system.databases.get().expiry_clock(now_ms);
    let expired = expire(store, clock_ms, expire_max)?;
    let fields = expiry::remove_due(store, clock_ms, revision, expire_max.saturating_sub(expired))?;
    staging::drop_forsaken(store, now_ms)?;
    let cleared = clear(store, clear_max)?;
    let cleared = cleared + versioned::clean(store, clear_max.saturating_sub(cleared))?;
    let cleared = cleared + foreign::housekeep(store, revision, clear_max.saturating_sub(cleared))?;
    let forgotten = once::evict(store, now_ms, ONCE_EVICTED_MAX)?;
    sweep(store, now_ms, revision)?;
    Ok(CleanupResult { expired: expired + fields, cleared, forgotten, more: due(store, now_ms)? })
}

/// The earliest time at which a key or a field expires.
pub(crate) fn next_expiry_ms(store: &Store) -> Result<Option<u64>, EngineError> {
    let mut earliest = None;
    for space in [space::EXPIRY, space::FIELDS] {
        if let Some((key, _)) = store.first_of(&KeyBuf::new(space))? {
            let (expire_ms, ..) = space::parts_of_expiry(&key)?;
            earliest = Some(earliest.map_or(expire_ms, |other: u64| other.min(expire_ms)));
        }
    }
    Ok(earliest)
}

/// True if a key or a field has expired at `now_ms`. Reads only the first index entry, because keys
/// whose expiry was changed may have left many deleted records after it.
fn expiry_due(store: &Store, now_ms: u64) -> Result<bool, EngineError> {
    for space in [space::EXPIRY, space::FIELDS] {
        let until = space::expiry_from(space, now_ms.saturating_add(1));
        let from = space::expiry_from(space, 0);
        if !first_keys(store, from.as_slice(), until.as_slice(), 1)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// True when [`run`] at `now_ms` would find anything to do.
pub(crate) fn due(store: &Store, now_ms: u64) -> Result<bool, EngineError> {
    let memory = store.system.housekeeping.get();
    let floor_due = now_ms.saturating_sub(memory.checkpoint_ms) >= TOMBSTONE_WINDOW_MS;
    Ok(store.system.garbage
        || store.system.versioned.is_cleaning()
        || store.system.databases.get().has_split_work()
        || memory.sweep.is_some()
        || expiry_due(store, store.system.databases.get().expiry_clock(now_ms))?
        || once::due(store, now_ms)?
        || !staging::forsaken(store, now_ms)?.is_empty()
        || (floor_due && store.first_of(&system_space::tombstone_prefix())?.is_some()))
}

#[cfg(test)]
mod tests;
