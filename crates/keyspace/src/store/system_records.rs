//! Caches the decoded system records of a store. They are kept in a single struct, so that a dry
//! run or a savepoint cannot omit a record when it copies them.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::acl::Users;
use quorate_engine::{Engine, EngineError, FoundValue};

use super::eviction::EvictionState;
use super::once::DedupTable;
use super::users;
use crate::layout::clock_offset::ClockOffset;
use crate::layout::codec::Decoder;
use crate::layout::database::Databases;
use crate::layout::housekeeping::HousekeepingState;
use crate::layout::revision::revision_after;
use crate::layout::search_index::Indexes;
use crate::layout::space::{KeyBuf, damaged};
use crate::layout::{staged, system_space, versioned_state};

#[derive(Clone)]
pub(crate) struct SystemRecords {
    /// The cluster format in effect.
    pub(super) format: u64,
    /// The memory limit from which [`super::shares`] computes the memory for the idempotency table
    /// and the stored scripts.
    pub(crate) memory_limit: u64,
    /// The eviction settings and the key usage table.
    pub(crate) eviction: EvictionState,
    /// The record of scheduled backups, as it is stored.
    pub(crate) backups: Bytes,
    /// The alarms that operators have raised, as they are stored.
    pub(crate) alarms: Bytes,
    /// The counters of the versioned keys, as they are stored: see [`super::Store::set_versioned`].
    pub(crate) versioned: versioned_state::State,
    /// The logical databases.
    pub(crate) databases: CachedRecord<Databases>,
    /// The progress of housekeeping.
    pub(crate) housekeeping: CachedRecord<HousekeepingState>,
    /// The counters of the idempotency table.
    pub(crate) once: CachedRecord<DedupTable>,
    /// All users, decoded from their records.
    pub(crate) users: Arc<Users>,
    /// In a shard: how far the shard has copied from the root group.
    pub(crate) copied: system_space::RootSyncProgress,
    /// No state that shards copy from the root group has changed after this revision. The value is
    /// not stored, and may differ between members.
    pub(crate) shared_revision: u64,
    /// True while flushed databases or deleted collections wait for clearing.
    pub(crate) garbage: bool,
    /// The size of the staged requests, which do not count against the memory limit.
    pub(crate) staged_bytes: u64,
}

impl SystemRecords {
    /// Loads the records; `fresh` says that the engine has none yet.
    pub(super) fn load(engine: &dyn Engine, fresh: bool) -> Result<Self, EngineError> {
        let bytes = |key: KeyBuf| -> Result<_, EngineError> {
            Ok(engine.get(key.as_slice())?.map(FoundValue::into_bytes))
        };
        let limit = bytes(system_space::memory_limit_key())?;
        let limit = limit.map_or(Some(u64::MAX), |stored| Decoder::new(&stored).u64());
        let mut databases =
            cached(engine, &system_space::databases_key(), fresh, Databases::decode)?;
        databases.value.caches = system_space::caches(engine)?.into();
        databases.value.clock_offset = ClockOffset::load(engine)?;
        let converted_from = bytes(system_space::converted_from_key())?;
        let converted_from = converted_from.map_or(Some(0), |stored| Decoder::new(&stored).u64());
        databases.value.converted_from = converted_from.ok_or_else(|| damaged("revision"))?;
        databases.value.indexes = Indexes::load(engine)?;
        Ok(Self {
            format: system_space::cluster_format(engine)?,
            memory_limit: limit.ok_or_else(|| damaged("memory limit"))?,
            eviction: EvictionState::load(engine)?,
            backups: bytes(system_space::backups_key())?.unwrap_or_default(),
            alarms: bytes(system_space::alarms_key())?.unwrap_or_default(),
            versioned: versioned_state::State::load(engine)?,
            databases,
            housekeeping: cached(
                engine,
                &system_space::housekeeping_key(),
                fresh,
                HousekeepingState::decode,
            )?,
            once: cached(engine, &system_space::once_table_key(), fresh, DedupTable::decode)?,
            users: users::load(engine)?,
            copied: system_space::RootSyncProgress::load(engine)?,
            shared_revision: revision_after(engine.applied()),
            garbage: false,
            staged_bytes: staged::bytes_of_requests(engine)?,
        })
    }
}

/// A system record that is kept decoded and written once per entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct CachedRecord<T> {
    value: T,
    /// How often the value has changed since it was last written.
    pub(super) changes: u64,
}

impl<T> CachedRecord<T> {
    fn new(value: T, dirty: bool) -> Self {
        Self { value, changes: dirty.into() }
    }

    pub(crate) fn get(&self) -> &T {
        &self.value
    }

    /// Returns the value for modification, and marks it to be written when the entry ends.
    pub(crate) fn change(&mut self) -> &mut T {
        self.changes += 1;
        &mut self.value
    }

    /// Changes a field that is not part of the record, so that nothing needs to be written.
    pub(crate) fn change_unstored(&mut self) -> &mut T {
        &mut self.value
    }

    /// Returns whether the value has changed since the last call.
    pub(super) fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.changes) > 0
    }
}

/// The cached record under `key`, or a fresh one that is to be written.
fn cached<T: Default>(
    engine: &dyn Engine,
    key: &KeyBuf,
    fresh: bool,
    decode: impl FnOnce(&[u8]) -> Option<T>,
) -> Result<CachedRecord<T>, EngineError> {
    match engine.get(key.as_slice())? {
        Some(bytes) if !fresh => {
            let value = decode(&bytes).ok_or_else(|| damaged("system record"))?;
            Ok(CachedRecord::new(value, false))
        }
        None if fresh => Ok(CachedRecord::new(T::default(), true)),
        _ => Err(EngineError::Damage("system records are incomplete".to_owned())),
    }
}
