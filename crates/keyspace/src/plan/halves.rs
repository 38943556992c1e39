//! Selects the slots that hold about half of a shard's data, for a split. The size of each slot is
//! estimated from a small sample of its keys.

use std::ops::ControlFlow;

use quorate_api::limits::DATABASES;
use quorate_api::namespace::NamespaceId;
use quorate_api::shards::Slots;
use quorate_api::slot::SLOTS;
use quorate_engine::EngineError;

use crate::context::reading::ReadContext;
use crate::generic::memory;
use crate::keyspace::frozen::FrozenView;
use crate::layout::record::Record;
use crate::layout::slot::HASH_BITS;

/// The maximum number of keys that are counted in a slot. Keys are spread evenly by their hashes,
/// so the position of the last counted key estimates the number of the other keys to within about
/// an eighth.
const COUNTED_MAX: u64 = 64;
/// The maximum number of keys per slot whose size is measured. Each measurement may cost a disk
/// read.
const MEASURED_MAX: usize = 8;

impl FrozenView {
    /// Returns the highest slots of `slots` that together hold about half of the bytes, and the
    /// total bytes of all `slots`. The selection is never empty and never contains all slots.
    /// Returns `None` if there are fewer than two slots. The estimate may miss a few very large
    /// keys that share their slots with many small keys.
    ///
    /// # Errors
    /// The engine failed.
    pub fn upper_half(
        &self,
        namespace: NamespaceId,
        slots: &Slots,
    ) -> Result<Option<(Slots, u64)>, EngineError> {
        // The default namespace is divided by slots in database 0 only.
        let end = if namespace == NamespaceId::DEFAULT { 1 } else { DATABASES };
        let databases = self.databases_with_keys(end)?;
        let (mut starts, mut sum) = (Vec::new(), 0_u128);
        for slot in slots.ranges().iter().cloned().flatten() {
            starts.push((slot, sum));
            // Count one extra byte per slot, so that empty slots are divided evenly too.
            sum += 1;
            for db in &databases {
                sum += self.look(*db, |on| bytes_of_slot(on, slot, |_, _| true))?;
            }
        }
        let middle = starts.into_iter().skip(1).min_by_key(|(_, below)| (2 * below).abs_diff(sum));
        let bytes = u64::try_from(sum).unwrap_or(u64::MAX);
        Ok(middle.map(|(first, _)| (slots.filter(|slot| slot >= first), bytes)))
    }

    /// Estimates the size of the keys that the cache list or a `volatile` policy excludes from
    /// eviction.
    ///
    /// # Errors
    /// The engine failed.
    pub fn kept_bytes(&self) -> Result<u64, EngineError> {
        let needs_ttl = self.eviction().settings.policy.is_volatile();
        let mut sum = 0_u128;
        for db in self.databases_with_keys(DATABASES)? {
            for slot in 0..SLOTS {
                sum += self.look(db, |on| {
                    bytes_of_slot(on, slot, |key, record| {
                        let lacks_ttl = needs_ttl && record.expire_ms().is_none();
                        lacks_ttl || !on.databases.is_cached(db, key)
                    })
                })?;
            }
        }
        Ok(u64::try_from(sum).unwrap_or(u64::MAX))
    }

    fn databases_with_keys(&self, end: u8) -> Result<Vec<u8>, EngineError> {
        self.look(0, |on| Ok(Vec::from_iter((0..end).filter(|db| on.databases.row(*db).keys > 0))))
    }
}

fn bytes_of_slot(
    on: &ReadContext<'_>,
    slot: u16,
    is_included: impl Fn(&[u8], &Record<'_>) -> bool,
) -> Result<u128, EngineError> {
    let [first, end] = [0, 1].map(|more| (u64::from(slot) + more) << HASH_BITS);
    let (mut measured, mut count, mut last) = (Vec::new(), 0, first);
    on.visit_slots(first..end, |_, position, key| {
        (count, last) = (count + 1, position);
        measured.extend((measured.len() < MEASURED_MAX).then(|| key.to_vec()));
        Ok(if count < COUNTED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    let passed = u128::from(last - first).max(1);
    let keys = u128::from(count);
    let keys = if count < COUNTED_MAX { keys } else { ((keys - 1) << HASH_BITS) / passed };
    let mut bytes = 0;
    for key in &measured {
        if let Some(record) = on.peek(key)?
            && is_included(key, &record)
        {
            bytes += memory::bytes_of(on, key, &record, memory::SAMPLES)?;
        }
    }
    Ok(keys * u128::from(bytes) / measured.len().max(1) as u128)
}
