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

impl KeyCounts {
    /// Reads the `start` of a stream. It must include the second record, that of the databases.
    ///
    /// # Errors
    /// It is malformed.
    pub fn of(start: &[u8]) -> Result<Self, RestoreError> {
        let (databases, versioned) = (system_space::databases_key(), system_space::versioned_key());
        let (mut counts, mut stream) = (Self::default(), StreamReader::default());
        stream.feed(start, &mut |record| {
            if record.key == databases.as_slice() {
                let damaged = || EngineError::Damage("the record of the databases".to_owned());
                let databases = Databases::decode(record.value).ok_or_else(damaged)?;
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
        Ok(counts)
    }
}
