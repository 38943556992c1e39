//! Which [changes](crate::store::changes) are recorded, and how they are handed out.

use quorate_api::KeyEvents;

use super::Keyspace;
use crate::store::changes::Change;

impl Keyspace {
    /// Has the changes of `key` recorded, until [`Keyspace::unlisten`] is called as often.
    pub fn listen(&mut self, db: u8, key: &[u8]) {
        self.store.changes.listen(db, key);
    }

    /// Undoes one call of [`Keyspace::listen`].
    pub fn unlisten(&mut self, db: u8, key: &[u8]) {
        self.store.changes.unlisten(db, key);
    }

    /// True if somebody listens to a key of this name, in any database.
    pub fn listens_to(&self, key: &[u8]) -> bool {
        self.store.changes.hears(key)
    }

    /// Has the changes of all keys recorded, or ends that.
    pub fn listen_to_all(&mut self, listens: bool) {
        self.store.changes.listen_to_all(listens);
    }

    /// True while the changes of all keys are recorded.
    pub fn listens_to_all(&self) -> bool {
        self.store.changes.hears_all()
    }

    /// What was recorded since the last call, in the order of the log: the keyspace events that are
    /// told, and at least the changes that somebody listens to.
    #[inline]
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.store.changes.take()
    }

    /// The keyspace notifications that are published.
    pub fn key_events(&self) -> KeyEvents {
        self.store.key_events()
    }

    /// Takes over the listeners of `old`, which this state from a snapshot replaces.
    pub fn take_listeners(&mut self, old: &mut Self) {
        self.store.changes.replace(&mut old.store.changes);
    }

    /// Leaves the listeners with `copy`, while this state applies an entry on another thread.
    pub fn lend_listeners(&mut self, copy: &mut Self) {
        self.store.changes.lend_listeners(&mut copy.store.changes);
    }

    /// Ends what [`Keyspace::lend_listeners`] began.
    pub fn take_listeners_back(&mut self, copy: &mut Self) {
        self.store.changes.take_listeners_back(&mut copy.store.changes);
    }
}
