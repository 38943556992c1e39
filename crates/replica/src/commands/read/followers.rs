//! Indexes this node's blocked stream reads by key.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::task::Waker;

use quorate_api::buffers::Charge;
use quorate_keyspace::{Change, DbKey, Keyspace};

/// Wakes a blocked read when one of its streams has changed, or its wait may have to end.
#[derive(Debug, Default)]
pub(crate) struct BlockedReadWaker {
    pub(crate) has_rung: Cell<bool>,
    pub(crate) waker: RefCell<Option<Waker>>,
}

impl BlockedReadWaker {
    pub(crate) fn ring(&self) {
        self.has_rung.set(true);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[derive(Debug)]
pub(crate) struct BlockedRead {
    pub(crate) keys: Vec<DbKey>,
    pub(crate) read_waker: Rc<BlockedReadWaker>,
    pub(crate) _load: Charge,
}

/// This node's blocked stream reads.
#[derive(Debug, Default)]
pub(crate) struct BlockedReads {
    pub(crate) all: BTreeMap<u64, BlockedRead>,
    /// The numbers of the reads that are blocked on each key.
    places: BTreeMap<DbKey, BTreeSet<u64>>,
    last_number: u64,
}

impl BlockedReads {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn enter(&mut self, follower: BlockedRead, keyspace: &mut Keyspace) -> u64 {
        self.last_number += 1;
        for place in &follower.keys {
            keyspace.listen(place.0, &place.1);
            self.places.entry(place.clone()).or_default().insert(self.last_number);
        }
        self.all.insert(self.last_number, follower);
        self.last_number
    }

    pub(crate) fn leave(&mut self, number: u64, keyspace: &mut Keyspace) {
        let Some(follower) = self.all.remove(&number) else { return };
        for place in follower.keys {
            keyspace.unlisten(place.0, &place.1);
            if let Some(here) = self.places.get_mut(&place) {
                here.remove(&number);
                if here.is_empty() {
                    self.places.remove(&place);
                }
            }
        }
    }

    /// Wakes the blocked reads whose keys are affected by `changes`.
    pub(crate) fn ring(&self, changes: &[Change]) {
        if changes.iter().any(Change::concerns_any_key) {
            return self.ring_all();
        }
        // Deduplicate the keys, because one key may have many blocked reads and many changes.
        let keys = changes.iter().filter_map(Change::record);
        let keys: BTreeSet<_> = keys.filter(|key| self.places.contains_key(*key)).collect();
        let here = keys.into_iter().filter_map(|key| self.places.get(key));
        let here = here.flatten().filter_map(|number| self.all.get(number));
        here.for_each(|follower| follower.read_waker.ring());
    }

    pub(crate) fn ring_all(&self) {
        self.all.values().for_each(|follower| follower.read_waker.ring());
    }
}
