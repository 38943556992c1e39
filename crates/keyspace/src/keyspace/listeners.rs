//! Lets the node register the keys whose [changes](crate::store::changes) should be recorded, and
//! collect the recorded changes.

use quorate_api::KeyEvents;

use super::Keyspace;
use crate::store::changes::{Change, FlushEvent};

impl Keyspace {
    /// Records the changes of `key` until each call has been matched by a [`Keyspace::unlisten`].
    pub fn listen(&mut self, db: u8, key: &[u8]) {
        self.store.changes.listen(db, key);
    }

    /// Undoes one call of [`Keyspace::listen`].
    pub fn unlisten(&mut self, db: u8, key: &[u8]) {
        self.store.changes.unlisten(db, key);
    }

    /// True if a key of this name has a listener, in any database.
    pub fn listens_to(&self, key: &[u8]) -> bool {
        self.store.changes.hears(key)
    }

    /// Starts or stops recording the changes of all keys.
    pub fn listen_to_all(&mut self, listens: bool) {
        self.store.changes.listen_to_all(listens);
    }

    /// True while the changes of all keys are recorded.
    pub fn listens_to_all(&self) -> bool {
        self.store.changes.hears_all()
    }

    /// The changes recorded since the last call, in log order. They include the enabled keyspace
    /// events, and at least the changes of keys that have listeners.
    #[inline]
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.store.changes.take()
    }

    /// The flushes of the current entry since the last call, if there were any.
    #[inline]
    pub fn take_flushes(&mut self) -> Option<Vec<FlushEvent>> {
        let flushes = &mut self.store.changes.flushes;
        (!flushes.is_empty()).then(|| std::mem::take(flushes))
    }

    /// The keyspace notifications that are published.
    pub fn key_events(&self) -> KeyEvents {
        self.store.key_events()
    }

    /// Takes over the listeners of `old`, which this state from a snapshot replaces.
    pub fn take_listeners(&mut self, old: &mut Self) {
        self.store.changes.replace(&mut old.store.changes);
    }

    /// Moves the listeners to `copy` while this keyspace applies an entry on another thread.
    pub fn lend_listeners(&mut self, copy: &mut Self) {
        self.store.changes.lend_listeners(&mut copy.store.changes);
    }

    /// Takes back the listeners that [`Keyspace::lend_listeners`] has moved to `copy`.
    pub fn take_listeners_back(&mut self, copy: &mut Self) {
        self.store.changes.take_listeners_back(&mut copy.store.changes);
    }
}
