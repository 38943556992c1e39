//! Rolls back the entry that is being applied: its records, and the store's other state.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::KeyEvents;
use quorate_api::acl::Users;
use quorate_engine::EngineError;

use super::{Cached, Store};
use crate::changes::Mark;
use crate::database::Databases;
use crate::digest::Digest;
use crate::eviction::Eviction;
use crate::housekeep::state::Housekeeping;
use crate::long_hash::LongHashes;
use crate::once::OnceTable;
use crate::{system, versioned};

/// A store before an entry.
pub(super) struct Savepoint {
    digest: Digest,
    databases: Cached<Databases>,
    housekeeping: Cached<Housekeeping>,
    once: Cached<OnceTable>,
    users: Arc<Users>,
    eviction: Eviction,
    backups: Bytes,
    alarms: Bytes,
    key_events: KeyEvents,
    garbage: bool,
    /// `memory_limit`, `flushed`, `freed`, `expired` and `puts`.
    numbers: [u64; 5],
    changes: Mark,
    /// Saved when it is first changed, which most entries never do.
    versioned: Option<Box<versioned::State>>,
}

impl Store {
    /// Sets a savepoint and limits the work after it; false if the engine has no savepoints.
    pub(crate) fn set_savepoint(&mut self) -> bool {
        if !self.engine.engine.set_savepoint() {
            return false;
        }
        // A new field must be named here, and saved if commands change it.
        let Self {
            engine,
            digest,
            databases,
            housekeeping,
            once,
            users,
            key_events,
            garbage,
            memory_limit,
            eviction,
            backups,
            alarms,
            flushed,
            freed,
            expired,
            puts,
            changes,
            savepoint,
            versioned: _,
            state: _,
            format: _,
            gathered_bytes_max: _,
            index_changes: _,
            scratch: _,
            elements: _,
            long_hashes: _,
            told: _,
        } = self;
        *savepoint = Some(Savepoint {
            digest: *digest,
            databases: databases.read_only_copy(),
            housekeeping: housekeeping.read_only_copy(),
            once: once.read_only_copy(),
            users: Arc::clone(users),
            eviction: eviction.clone(),
            backups: backups.clone(),
            alarms: alarms.clone(),
            key_events: *key_events,
            garbage: *garbage,
            numbers: [*memory_limit, *flushed, *freed, *expired, *puts],
            changes: changes.mark(),
            versioned: None,
        });
        engine.meter.limit_work();
        true
    }

    /// Stores the counters of the versioned keys, if they have changed. Reads find them in their
    /// record, so this can't wait for the end of the entry.
    pub(crate) fn set_versioned(&mut self, state: versioned::State) -> Result<(), EngineError> {
        if state == self.versioned {
            return Ok(());
        }
        let before = std::mem::replace(&mut self.versioned, state);
        if let Some(savepoint) = &mut self.savepoint {
            savepoint.versioned.get_or_insert_with(|| Box::new(before));
        }
        self.put_copy(system::versioned_key().as_slice(), state.encode().as_flattened())
    }

    /// Keeps what was done since the savepoint.
    pub(crate) fn release_savepoint(&mut self) {
        self.savepoint = None;
        self.engine.meter.lift_limit();
        self.engine.engine.release_savepoint();
    }

    /// Goes back to the savepoint.
    ///
    /// # Panics
    /// Without one.
    pub(crate) fn roll_back(&mut self) {
        let saved = self.savepoint.take().expect("there is a savepoint");
        self.engine.meter.lift_limit();
        self.engine.engine.roll_back();
        self.digest = saved.digest;
        (self.eviction, self.backups, self.alarms) = (saved.eviction, saved.backups, saved.alarms);
        self.set_key_events(saved.key_events);
        (self.databases, self.housekeeping) = (saved.databases, saved.housekeeping);
        (self.once, self.users, self.garbage) = (saved.once, saved.users, saved.garbage);
        [self.memory_limit, self.flushed, self.freed, self.expired, self.puts] = saved.numbers;
        self.changes.roll_back(saved.changes);
        self.versioned = saved.versioned.map_or(self.versioned, |saved| *saved);
        self.long_hashes = LongHashes::default();
    }
}
