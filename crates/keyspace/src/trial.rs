//! Entries that are tried out before they are made: scripts. What a trial writes is gone with it.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::{Args, Reply, Spec};
use quorate_engine::{EngineError, Lent, MemoryEngine, Scratch};

use crate::budget::Budget;
use crate::frozen::{FetchedRecords, Rehearsal};
use crate::keyspace::Keyspace;
use crate::scripts;

/// What a command of a trial came to.
#[derive(Clone, Debug, PartialEq)]
pub struct Tried {
    /// Its reply.
    pub reply: Reply,
    /// It has changed the state, and so belongs into the entry.
    pub has_changed: bool,
}

impl Keyspace {
    /// Has `work` try entries out on the state as it is. Whatever the device would have to tell is
    /// [`EngineError::Cold`].
    ///
    /// # Panics
    /// Within an entry.
    pub fn try_out<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let (lent, home) = Lent::new(self.store.replace_engine(Box::new(MemoryEngine::new())));
        let scratch = Scratch::new(Box::new(lent), &Arc::default());
        let mut trial = Self::of(self.store.over(Box::new(scratch)));
        let result = work(&mut trial);
        self.store.meter().add(trial.spent());
        drop(trial);
        let engine = home.take().expect("a trial gives the engine back");
        self.store.replace_engine(engine);
        result
    }

    /// Carries out a command of a script, within the entry that is tried out. Reads leave no trace;
    /// `draw` gives each of them a chance of its own.
    ///
    /// # Errors
    /// The engine failed, or is [`EngineError::Cold`], also where `budget` is too small for a read.
    ///
    /// # Panics
    /// As [`Keyspace::apply`].
    pub fn try_command(
        &mut self,
        budget: &Budget,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
        draw: u64,
    ) -> Result<Tried, EngineError> {
        let (reply, has_changed) = if spec.is_write() {
            self.apply_if_it_changes(db, spec, args)?
        } else {
            (self.look_again(budget, db, spec, args, draw)?, false)
        };
        Ok(Tried { reply, has_changed })
    }
}

impl Keyspace {
    /// The script with this SHA1, in hexadecimal digits, and whether its use must be logged with
    /// SCRIPT.USED so that it is not forgotten.
    ///
    /// # Errors
    /// The engine failed, or is [`EngineError::Cold`].
    pub fn use_script(&self, sha: &[u8]) -> Result<Option<(Bytes, bool)>, EngineError> {
        scripts::for_use(self.engine().resident(), sha, self.format())
    }
}

impl Rehearsal {
    /// Has `work` try entries out, on a thread that may wait for a device. What that has read is
    /// for [`Keyspace::hold`].
    ///
    /// # Errors
    /// The engine failed.
    pub fn try_out<T>(
        self,
        work: impl FnOnce(&mut Keyspace) -> T,
    ) -> (Result<T, EngineError>, FetchedRecords) {
        self.on(|keyspace| Ok(work(keyspace)))
    }
}

#[cfg(test)]
mod tests;
