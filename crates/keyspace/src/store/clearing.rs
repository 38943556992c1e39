//! Removes records that clients can no longer access, such as keys that another shard owns after a
//! split, without notifying change listeners.

use std::ops::ControlFlow;

use quorate_engine::EngineError;

use super::{ElementCleanup, KeyLocation, Store};
use crate::layout::record::RecordSummary;
use crate::layout::space::KeyBuf;

impl Store {
    /// Removes up to `budget` records whose keys begin with `prefix`; returns their number.
    pub(crate) fn delete_first(
        &mut self,
        prefix: &KeyBuf,
        budget: usize,
    ) -> Result<usize, EngineError> {
        // The keys share one buffer: an allocation for each would cost as much as removing it.
        let (mut keys, mut ends) = (Vec::new(), Vec::new());
        if budget > 0 {
            self.engine().visit(prefix.as_slice(), &prefix.end(), &mut |key, _| {
                keys.extend_from_slice(key);
                ends.push(keys.len());
                if ends.len() < budget { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        let starts = [0].into_iter().chain(ends.iter().copied());
        let keys: Vec<_> =
            starts.zip(&ends).filter_map(|(start, end)| keys.get(start..*end)).collect();
        self.delete_all(&keys)?;
        Ok(keys.len())
    }

    /// Removes the foreign key `old`. No watch can name it here, so it leaves no tombstone.
    pub(crate) fn remove_foreign(
        &mut self,
        place: &KeyLocation<'_>,
        old: &RecordSummary,
    ) -> Result<(), EngineError> {
        self.take_away(place, old, ElementCleanup::Drop, None)
    }

    /// Runs `expire` on an expired key. A foreign key must expire here too, or it would block the
    /// expiry index. However, only the group that owns the key reports the expiry to listeners.
    pub(crate) fn quietly_if_foreign<T>(
        &mut self,
        db: u8,
        key: &[u8],
        expire: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let (mark, expired) = (self.changes.mark(), self.expired);
        let result = expire(self);
        if self.system.databases.get().is_foreign(db, key) {
            self.changes.roll_back(mark);
            self.expired = expired;
        }
        result
    }
}
