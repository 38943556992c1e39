//! Advances the [counts](IndexCounts) of a split and of the cache list during housekeeping.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_engine::EngineError;

use crate::layout::foreign::{SplitCounts, part_of};
use crate::layout::index_counts::IndexCounts;
use crate::layout::space::{self, KeyBuf};
use crate::store::Store;

/// A record takes one more unit of a round's budget for each multiple of this key length, because
/// the slot of a key is computed from all its bytes.
pub(crate) const KEY_BYTES: usize = 256;

/// Counts about `budget` records. Returns false if there was nothing to count. The cache keys are
/// counted before the keys of a split, because eviction finds few victims until the count of cache
/// keys is complete.
pub(crate) fn housekeep(store: &mut Store, budget: usize) -> Result<bool, EngineError> {
    let databases = store.system.databases.get();
    if databases.is_counting_caches()
        && let Some(mut counts) = databases.cache_counts.clone()
    {
        advance(store, &mut counts, budget, |db, key| databases.is_cached(db, key).then_some(0))?;
        store.system.databases.change().cache_counts = Some(counts);
        return Ok(true);
    }
    if databases.is_counting()
        && let Some(mut split) = databases.counts.clone()
    {
        advance_split(store, &mut split, budget)?;
        store.system.databases.change().counts = Some(split);
        return Ok(true);
    }
    Ok(false)
}

pub(crate) fn advance_split(
    store: &Store,
    split: &mut SplitCounts,
    budget: usize,
) -> Result<(), EngineError> {
    let parts = &split.parts;
    advance(store, &mut split.counts, budget, |db, key| part_of(parts, db, key))
}

fn advance(
    store: &Store,
    counts: &mut IndexCounts,
    mut budget: usize,
    assign: impl Fn(u8, &[u8]) -> Option<usize>,
) -> Result<(), EngineError> {
    let Some(from) = counts.next.take() else { return Ok(()) };
    let databases = store.system.databases.get();
    // Order matters: a write compares its record with `next`, so the records must ascend.
    let mut counted = Vec::from_iter(counts.databases.iter().map(|(db, _)| *db));
    counted.sort_unstable_by_key(|db| databases.row(*db).physical);
    let slot_index = |db| (space::slot_prefix(databases.row(db).physical), Some(db));
    let indexes = counted.into_iter().map(slot_index).chain([(KeyBuf::new(space::EXPIRY), None)]);
    for (prefix, slot_db) in indexes {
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
            let decoded = if slot_db.is_some() {
                space::parts_of_slot(index).map(|(_, key)| (slot_db, key))
            } else {
                space::parts_of_expiry(index).map(|(_, id, key)| (databases.logical(id), key))
            };
            match decoded {
                Ok((Some(db), key)) if let Some(part) = assign(db, key) => {
                    counts.count(db, part, index, 1);
                }
                Ok(_) => {}
                Err(error) => failed = Some(error),
            }
            ControlFlow::Continue(())
        })?;
        failed.map_or(Ok(()), Err)?;
    }
    Ok(())
}
