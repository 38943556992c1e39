//! Implements deliberate snapshot bugs, which verify that the simulator detects such bugs.

use bytes::Bytes;
use quorate_consensus::Index;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_engine::{EngineError, MemoryEngine};
use quorate_keyspace::Keyspace;

/// The engine records of a state, by key.
type EngineRecordsByKey = std::collections::BTreeMap<Vec<u8>, Bytes>;

fn records_of(states: &[&Keyspace]) -> Result<EngineRecordsByKey, EngineError> {
    let mut records = EngineRecordsByKey::new();
    for state in states {
        state.view().visit(&[], &[], &mut |key, value| {
            records.insert(key.to_vec(), value.to_bytes());
            std::ops::ControlFlow::Continue(())
        })?;
    }
    Ok(records)
}

fn keyspace_of(records: EngineRecordsByKey, applied: u64) -> Result<Keyspace, EngineError> {
    use quorate_engine::Engine as _;
    let mut engine = MemoryEngine::new();
    for (key, value) in records {
        engine.put(&key, value)?;
    }
    engine.write(applied)?;
    Keyspace::open(Box::new(engine))
}

/// Returns the `new` state plus the records that exist only in the `old` state.
pub(super) fn overlay(new: &Keyspace, old: &Keyspace) -> Result<Keyspace, EngineError> {
    keyspace_of(records_of(&[old, new])?, new.applied())
}

/// If the matching deliberate bug is enabled, gives the loaded state the wrong index, or clears the
/// revisions of its keys.
pub(super) fn misread(read: Keyspace, index: Index) -> Result<Keyspace, EngineError> {
    if planted::is(PlantedBug::SnapshotWithoutIndex) {
        let mut records = records_of(&[&read])?;
        // The state's own record also holds the index, after the format byte (see format.md).
        for (_, value) in records.iter_mut().filter(|(key, _)| **key == [0x01, 0x01]) {
            let mut bytes = value.to_vec();
            bytes.splice(1..9, index.0.to_be_bytes());
            *value = bytes.into();
        }
        return keyspace_of(records, index.0);
    }
    if !planted::is(PlantedBug::WatchNotRestored) {
        return Ok(read);
    }
    let mut records = records_of(&[&read])?;
    // Keys are under 0x02; after a record's type and flags comes its revision (see format.md).
    for (_, value) in records.iter_mut().filter(|(key, _)| key.first() == Some(&0x02)) {
        let mut bytes = value.to_vec();
        bytes.iter_mut().skip(2).take(8).for_each(|byte| *byte = 0);
        *value = bytes.into();
    }
    keyspace_of(records, read.applied())
}
