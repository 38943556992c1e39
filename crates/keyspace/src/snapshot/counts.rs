//! Reads the number of keys in a snapshot from the system records at the start of the stream.

use quorate_engine::EngineError;

use super::{RestoreError, StreamReader};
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

/// The key counts of a state, with the details that reveal a flush between two states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The total numbers of keys.
    pub counts: KeyCounts,
    /// The physical ID and the number of keys of each logical database, starting with database 0.
    /// A flush gives a database a new physical ID. Empty if the databases are unknown.
    pub databases: Vec<(u32, u64)>,
}

impl Census {
    /// Returns how many keys of the `earlier` state can still exist. No key of a flushed database
    /// remains, and growth in one database does not offset a loss in another.
    pub fn remaining_from(&self, earlier: &Self) -> KeyCounts {
        if earlier.databases.is_empty() || self.databases.is_empty() {
            return self.counts;
        }
        let remaining = earlier.databases.iter().filter_map(|(earlier_id, earlier_keys)| {
            let (_, keys) = self.databases.iter().find(|(id, _)| id == earlier_id)?;
            Some(*keys.min(earlier_keys))
        });
        KeyCounts { keys: remaining.fold(0, u64::saturating_add), ..self.counts }
    }

    /// Reads the `start` of a stream. It must include the second record, that of the databases.
    ///
    /// # Errors
    /// It is malformed.
    pub fn of(start: &[u8]) -> Result<Self, RestoreError> {
        let (databases, versioned) = (system_space::databases_key(), system_space::versioned_key());
        let mut counts = KeyCounts::default();
        let mut rows = Vec::new();
        let mut stream = StreamReader::default();
        stream.feed(start, &mut |record| {
            if record.key == databases.as_slice() {
                let damaged = || EngineError::Damage("the record of the databases".to_owned());
                let databases = Databases::decode(record.value).ok_or_else(damaged)?;
                rows = databases.rows().map(|(_, row)| (row.physical, row.keys)).collect();
                counts.keys = databases.rows().map(|(_, row)| row.keys).sum();
                counts.versioned_keys = databases.has_foreign_versioned().then_some(0);
            } else if record.key == versioned.as_slice() {
                counts
                    .versioned_keys
                    .get_or_insert(State::decode(record.value)?.keys.cast_unsigned());
            } else if record.key > versioned.as_slice() {
                counts.versioned_keys.get_or_insert(0);
            }
            Ok(())
        })?;
        if stream.finish().is_ok() {
            counts.versioned_keys.get_or_insert(0);
        }
        Ok(Self { counts, databases: rows })
    }
}
