//! Reads the number of keys in a snapshot from the system records at the start of the stream.

use quorate_api::prefix::{Prefix, PrefixSet};
use quorate_engine::EngineError;

use super::{RestoreError, StreamReader};
use crate::keyspace::Keyspace;
use crate::layout::database::Databases;
use crate::layout::system_space;
use crate::layout::versioned_state::State;

/// The numbers of keys in a state. The order is by `keys` first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyCounts {
    /// The keys of all databases.
    pub keys: u64,
    /// The versioned keys; `None` if the part that was read ends before their counter.
    pub versioned_keys: Option<u64>,
}

/// The key count and identity of one logical database. Comparing these values between two states
/// reveals a loss of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseCounts {
    /// The physical ID. A flush assigns a new ID, and SWAPDB moves the ID with the keys.
    pub physical: u32,
    /// The number of keys outside the cache list.
    pub keys: u64,
}

/// The key counts of one Raft group's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupCounts {
    /// The total numbers of keys, including cache keys.
    pub counts: KeyCounts,
    /// Each logical database, starting with database 0. Empty if the databases are unknown.
    pub databases: Vec<DatabaseCounts>,
}

impl GroupCounts {
    /// Reads the key counts from the `start` of a snapshot stream. `start` must include the
    /// stream's second record, which describes the databases.
    ///
    /// # Errors
    /// The stream is malformed.
    pub fn of(start: &[u8]) -> Result<Self, RestoreError> {
        let mut reader = CountsReader::default();
        reader.feed(start)?;
        Ok(reader.census())
    }
}

/// Computes a [`GroupCounts`] from the start of a stream that arrives in pieces.
#[derive(Debug, Default)]
pub struct CountsReader {
    stream: StreamReader,
    databases: Option<Databases>,
    /// `None` until the stream has passed the position of the versioned keys' counter.
    versioned_keys: Option<u64>,
}

impl CountsReader {
    /// Reads the next piece of the stream.
    ///
    /// # Errors
    /// The stream is malformed.
    pub fn feed(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let Self { stream, databases, versioned_keys } = self;
        let databases_key = system_space::databases_key();
        let caches_key = system_space::caches_key();
        let versioned_key = system_space::versioned_key();
        let damaged = |record: &str| EngineError::Damage(format!("the record of the {record}"));
        stream.feed(piece, &mut |record| {
            if record.key == databases_key.as_slice() {
                let decoded = Databases::decode(record.value);
                *databases = Some(decoded.ok_or_else(|| damaged("databases"))?);
            } else if record.key == caches_key.as_slice()
                && let Some(databases) = databases.as_mut()
            {
                let caches = Prefix::decode_all(record.value)
                    .and_then(|all| PrefixSet::new(all.into_iter().map(|prefix| (prefix, ()))));
                databases.caches = caches.ok_or_else(|| damaged("cache list"))?.into();
            } else if record.key == versioned_key.as_slice() {
                *versioned_keys = Some(State::decode(record.value)?.keys.cast_unsigned());
            } else if record.key > versioned_key.as_slice() {
                versioned_keys.get_or_insert(0);
            }
            Ok(())
        })?;
        if stream.finish().is_ok() {
            versioned_keys.get_or_insert(0);
        }
        Ok(())
    }

    /// Returns true once the rest of the stream cannot change the key counts.
    pub fn is_complete(&self) -> bool {
        self.versioned_keys.is_some()
    }

    /// Returns the key counts according to the stream so far. Until the stream has reached the
    /// cache list, a database that is entirely a cache counts as an ordinary database.
    pub fn census(&self) -> GroupCounts {
        let Some(databases) = &self.databases else { return GroupCounts::default() };
        let keys = databases.rows().map(|(_, row)| row.keys).fold(0, u64::saturating_add);
        let versioned_keys =
            if databases.has_foreign_versioned() { Some(0) } else { self.versioned_keys };
        GroupCounts { counts: KeyCounts { keys, versioned_keys }, databases: census_of(databases) }
    }
}

impl Keyspace {
    /// Returns the [`GroupCounts::databases`] that a snapshot of the current state would have.
    pub fn database_census(&self) -> Vec<DatabaseCounts> {
        census_of(self.store.system.databases.get())
    }
}

fn census_of(databases: &Databases) -> Vec<DatabaseCounts> {
    let mut census = Vec::new();
    for (db, row) in databases.rows() {
        // Unlike eviction, treat a key as a cache key only if it is known to be one. With an empty
        // cache list, no key is a cache key. While housekeeping is still counting the cache keys,
        // only the keys counted so far are.
        let counted = databases.cache_counts.as_ref().and_then(|it| it.tallies(db)?.first());
        let cached = match counted {
            Some(tally) => tally.keys,
            None if databases.caches.contains(db, b"") => row.keys,
            None => 0,
        };
        let keys = row.keys.saturating_sub(cached);
        census.push(DatabaseCounts { physical: row.physical, keys });
    }
    census
}
