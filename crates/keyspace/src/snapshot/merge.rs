//! Merges the snapshot streams of a root group and its shards into the state of an unsharded
//! cluster (`docs/design/backups.md`). Only a restore runs this code, never a node.
//!
//! Each group assigns its own numbers, so the records of two groups cannot be concatenated:
//!
//! | Records | Treatment |
//! | --- | --- |
//! | keys | written like new keys, with their old revisions; the store rebuilds indexes and counts |
//! | elements, postings | moved to a new object ID |
//! | scripts, idempotency records | appended to the tables of the root group |
//! | users, functions, settings, versioned keys | taken from the root group; shards have copies |
//! | foreign, flushed, deleted and staged data | dropped |
//!
//! A stream has all keys before all elements. The new object IDs must therefore be remembered in
//! between, and they are kept in the engine, so that the disk engine merges in bounded memory.

#[cfg(test)]
mod tests;

use quorate_api::shards::KeySet;
use quorate_api::{CommandId, OwnedArgs, command};
use quorate_engine::{EngineError, FoundValue};

use super::work_off;
use crate::keyspace::Keyspace;
use crate::layout::codec::Decoder;
use crate::layout::record::Record;
use crate::layout::revision::{EntryContext, revision};
use crate::layout::search_index::Index;
use crate::layout::space::{self, KeyBuf, damaged};
use crate::layout::system_space::{self, CLUSTER_FORMAT};
use crate::store::{first_keys, once};
use crate::system::{caches, import, scripts};

/// An entry ends after this many bytes, which bounds the engine's open batch.
const ENTRY_BYTES: usize = 4 * 1024 * 1024;
/// The bytes that a record counts in addition to its key and value, for its index records.
const OVERHEAD_BYTES: usize = 128;
/// The maximum number of records that are deleted at once.
const DELETED_MAX: usize = 4096;
/// The temporary object whose elements map a shard's object IDs to their new IDs. No real object
/// has this ID, because log indexes start at 1.
const RENUMBERED: u64 = 0;

// Each object and each script takes one position of its entry.
const _: () = assert!(ENTRY_BYTES / OVERHEAD_BYTES < quorate_api::limits::ENTRY_COMMANDS_MAX);

/// The data of the shards that a merged state does not contain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OmittedData {
    /// The arguments of FT.CREATE for each index whose name an earlier shard also uses.
    pub indexes: Vec<Vec<Vec<u8>>>,
    /// True if a shard had an unfinished import. Each shard numbers the steps of an import
    /// separately, so the merged state cannot continue the import.
    pub has_import: bool,
}

/// A merge in progress. It receives the root group's records, and then each shard's records. After
/// an error, the merge must be dropped.
#[derive(Debug)]
pub struct SnapshotMerger {
    target: MergeTarget,
    /// `None` while the records belong to the root group.
    shard: Option<SourceShard>,
    omitted: OmittedData,
}

impl SnapshotMerger {
    /// Starts to merge into `root`, which contains only the root group's system records. The merge
    /// applies entries from `index` on, which must exceed the last index of every group.
    ///
    /// # Errors
    /// The engine failed, or the root group still owns Redis keys.
    pub fn begin(mut root: Keyspace, index: u64) -> Result<Self, EngineError> {
        if !root.databases().is_empty() {
            return Err(EngineError::Damage("the root group still owns Redis keys".to_owned()));
        }
        root.begin_beyond(EntryContext { index, timestamp_ms: 0, seed: 0 });
        let store = &mut root.store;
        store.drop_indexes(&|_| true)?;
        // Delete the memory limit too: it is only the root group's share, and would evict the
        // shards' scripts and idempotency records. The new leader stores its own limit.
        for prefix in [
            system_space::garbage_prefix(),
            system_space::orphan_prefix(),
            system_space::staged_prefix(),
            system_space::import_key(),
            system_space::memory_limit_key(),
        ] {
            store.delete_first(&prefix, usize::MAX)?;
        }
        (store.system.memory_limit, store.system.staged_bytes) = (u64::MAX, 0);
        store.look_for_garbage()?;
        let databases = store.system.databases.change();
        let of_root = std::mem::take(databases);
        databases.clock_offset = of_root.clock_offset;
        databases.converted_from = of_root.converted_from;
        caches::reload(store)?;
        // The shards' tombstones are dropped, so an earlier watch of an absent key must abort.
        store.system.housekeeping.change().floor = revision(index, 0);
        let target =
            MergeTarget { keyspace: root, index, entry_bytes: 0, objects: 0, timestamp_ms: 0 };
        Ok(Self { target, shard: None, omitted: OmittedData::default() })
    }

    /// Continues with the shard that has the `system` records, and that owns `keys`. The key sets
    /// of the shards must not overlap.
    ///
    /// # Errors
    /// The engine failed, or the records of this shard or the previous shard are inconsistent.
    pub fn begin_shard(&mut self, system: Keyspace, keys: KeySet) -> Result<(), EngineError> {
        self.finish_shard()?;
        let target = &mut self.target;
        // A key that has expired in its shard must not reappear at an earlier timestamp.
        target.timestamp_ms = target.timestamp_ms.max(system.timestamp_ms());
        target.next_entry()?;
        // The root group is frozen first, so it can miss an upgrade that the shard has applied.
        if system.format() > target.keyspace.format()
            && let Some(format) = system.system_get(CLUSTER_FORMAT)?
        {
            target.keyspace.system_put(CLUSTER_FORMAT, format)?;
        }
        target.copy_scripts(&system)?;
        for number in once::numbers(&system.store) {
            let bytes = once::copy(&system.store, number, &mut target.keyspace.store)?;
            target.spend(bytes)?;
        }
        self.omitted.has_import |= import::last_step(system.engine())? != 0;

        let mut indexes = Vec::new();
        let definitions = system.index_definitions()?;
        for (index, definition) in system.store.indexes().own().zip(definitions) {
            let merged = target.keyspace.store.indexes().all();
            if merged.iter().any(|other| other.schema.record_name == index.schema.record_name) {
                self.omitted.indexes.push(definition.arguments);
                continue;
            }
            let mut index = index.clone();
            index.state.object = target.renumber(&system, index.state.object)?;
            indexes.push(index);
        }
        self.shard = Some(SourceShard { system, keys, indexes, copied_keys: 0, object: None });
        Ok(())
    }

    /// Takes the current group's next record outside of the system space.
    ///
    /// # Errors
    /// The engine failed, or the record is malformed.
    pub fn take(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        let target = &mut self.target;
        match (&mut self.shard, key.first().copied()) {
            (None, Some(space::PRESENT..=space::DEADLINES)) => {
                target.keyspace.store.put_copy(key, value)?;
            }
            (Some(shard), Some(space::META)) => shard.copy_key(target, key, value)?,
            (Some(shard), Some(space::SUB)) => shard.copy_element(target, key, value)?,
            _ => return Ok(()),
        }
        target.spend(key.len() + value.len())
    }

    /// Ends the merge, and returns the merged keyspace, which has no open entry.
    ///
    /// # Errors
    /// The engine failed, or the records of the last shard are inconsistent.
    pub fn finish(mut self) -> Result<(Keyspace, OmittedData), EngineError> {
        self.finish_shard()?;
        self.target.finish_entry()?;
        Ok((self.target.keyspace, self.omitted))
    }

    fn finish_shard(&mut self) -> Result<(), EngineError> {
        let Some(SourceShard { system, indexes, copied_keys, .. }) = self.shard.take() else {
            return Ok(());
        };
        let counted_keys: u64 = system.databases().iter().map(|row| row.keys).sum();
        if copied_keys != counted_keys {
            return Err(EngineError::Damage(format!(
                "a shard counts {counted_keys} keys, but stores {copied_keys} keys that it owns"
            )));
        }
        // Order matters: add the search indexes after the keys, or copying the keys would have
        // queued all of them for indexing again.
        let target = &mut self.target;
        for index in indexes {
            let key = system_space::index_schema_key(&index.schema.record_name);
            let schema = system.engine().get(key.as_slice())?;
            let schema = schema.ok_or_else(|| damaged("schema of a search index"))?;
            target.keyspace.store.put(key.as_slice(), schema.into_bytes())?;
            target.keyspace.store.put_index(index)?;
        }
        // Delete the remaining ID mappings, which belong to objects without element records.
        let renumbered = space::sub(RENUMBERED, b"");
        while target.keyspace.store.delete_first(&renumbered, DELETED_MAX)? > 0 {
            target.next_entry()?;
        }
        Ok(())
    }
}

fn renumbered_key(old: u64) -> KeyBuf {
    space::sub(RENUMBERED, &old.to_be_bytes())
}

/// The shard whose records are being copied.
#[derive(Debug)]
struct SourceShard {
    /// The shard's system records.
    system: Keyspace,
    keys: KeySet,
    /// The search indexes to add after the keys, with their new object IDs.
    indexes: Vec<Index>,
    copied_keys: u64,
    /// The object ID of the last element, and its new ID unless the object is dropped.
    object: Option<(u64, Option<u64>)>,
}

impl SourceShard {
    fn copy_key(
        &mut self,
        target: &mut MergeTarget,
        meta: &[u8],
        value: &[u8],
    ) -> Result<(), EngineError> {
        let (physical, key) = space::parts_of_meta(meta)?;
        let db = self.system.store.system.databases.get().logical(physical);
        let Some(db) = db.filter(|db| self.keys.contains(*db, key)) else { return Ok(()) };
        let mut record = Record::decode(FoundValue::Small(value))?;
        if let Some(object) = record.brief().object() {
            record = record.with_object(*record.head(), target.renumber(&self.system, object)?);
        }
        self.copied_keys += 1;
        let store = &mut target.keyspace.store;
        let place = store.place(db, key);
        store.write(&place, None, record)
    }

    fn copy_element(
        &mut self,
        target: &mut MergeTarget,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), EngineError> {
        let (old, element) = space::parts_of_sub(key)?;
        if self.object.is_none_or(|(last, _)| last != old) {
            self.object = Some((old, target.take_renumbered(old)?));
        }
        let Some((_, Some(new))) = self.object else { return Ok(()) };
        target.keyspace.store.put_copy(space::sub(new, element).as_slice(), value)
    }
}

/// The merged state, which always has an open entry.
#[derive(Debug)]
struct MergeTarget {
    keyspace: Keyspace,
    /// The index of the open entry.
    index: u64,
    entry_bytes: usize,
    /// The number of object IDs that the open entry has assigned.
    objects: u64,
    /// The latest timestamp of any shard so far.
    timestamp_ms: u64,
}

impl MergeTarget {
    /// Counts a record of `bytes`, and starts a new entry if the open entry is full.
    fn spend(&mut self, bytes: usize) -> Result<(), EngineError> {
        self.entry_bytes += bytes + OVERHEAD_BYTES;
        if self.entry_bytes >= ENTRY_BYTES {
            self.next_entry()?;
        }
        Ok(())
    }

    fn finish_entry(&mut self) -> Result<(), EngineError> {
        self.keyspace.finish()?;
        drop(self.keyspace.take_changes());
        work_off(self.keyspace.engine_mut())
    }

    fn next_entry(&mut self) -> Result<(), EngineError> {
        self.finish_entry()?;
        self.index += 1;
        self.keyspace.begin(EntryContext {
            index: self.index,
            timestamp_ms: self.timestamp_ms,
            seed: 0,
        });
        self.entry_bytes = 0;
        self.objects = 0;
        Ok(())
    }

    fn copy_scripts(&mut self, shard: &Keyspace) -> Result<(), EngineError> {
        let spec = command::spec(CommandId::ScriptKeep);
        for (sha, body, origin) in scripts::all(&shard.store)? {
            let words: [&[u8]; 4] = [spec.name.as_bytes(), &sha, &body, origin.word()];
            if self.keyspace.apply(0, spec, OwnedArgs::new(words).as_args())?.is_error() {
                return Err(damaged("script"));
            }
            self.spend(body.len())?;
        }
        Ok(())
    }

    /// Assigns a new ID to the object `old` of `shard`. The ID is a revision of the open entry, so
    /// no other object has or will get that ID.
    fn renumber(&mut self, shard: &Keyspace, old: u64) -> Result<u64, EngineError> {
        let new = revision(self.index, self.objects);
        self.objects += 1;
        let store = &mut self.keyspace.store;
        store.put_copy(renumbered_key(old).as_slice(), &new.to_be_bytes())?;
        // The elements that wait for clearing are copied too, so they must be cleared in the copy.
        let orphans = system_space::orphan_key(old);
        for key in first_keys(&shard.store, orphans.as_slice(), &orphans.end(), usize::MAX)? {
            store.abandon_part(new, system_space::parts_of_orphan_key(&key)?.1)?;
        }
        Ok(new)
    }

    /// Returns and forgets the new ID of the object `old`, if that object has been renumbered.
    fn take_renumbered(&mut self, old: u64) -> Result<Option<u64>, EngineError> {
        let key = renumbered_key(old);
        let stored = self.keyspace.engine().get(key.as_slice())?;
        let Some(stored) = stored.map(FoundValue::into_bytes) else { return Ok(None) };
        self.keyspace.store.delete(key.as_slice())?;
        Decoder::new(&stored).u64().map(Some).ok_or_else(|| damaged("renumbered object"))
    }
}
