//! Stores the keys that a connection watches, and the revision of each key at the time of WATCH.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::limits::{COMMAND_BYTES_MAX, WATCHES_MAX};
use quorate_api::{Reply, Watch};

/// Watched keys by database and name.
#[derive(Debug, Default)]
pub(crate) struct WatchedKeys {
    keys: BTreeMap<(u8, Bytes), WatchedVersion>,
    bytes: usize,
    /// A WATCH failed: the next EXEC must not take effect, as the client may not have noticed.
    pub(crate) failed: bool,
}

#[derive(Clone, Copy, Debug)]
struct WatchedVersion {
    revision: u64,
    state: u64,
}

impl WatchedVersion {
    fn is_absent(&self) -> bool {
        self.revision == 0
    }

    fn watch(self, db: u8, key: Bytes) -> Watch {
        Watch { db, key, revision: self.revision, seen: self.state }
    }
}

impl WatchedKeys {
    /// How many keys are watched.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns the total length of the watched keys' names.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// True when no key is watched.
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Checks that `count` more keys, with a total length of `bytes`, may be watched.
    pub(crate) fn check(&self, count: usize, bytes: usize) -> Result<(), Reply> {
        if self.keys.len() + count > WATCHES_MAX {
            return Err(Reply::err(format!("a connection can watch at most {WATCHES_MAX} keys")));
        }
        if self.bytes + bytes > COMMAND_BYTES_MAX {
            return Err(Reply::err(format!(
                "a connection can watch at most {COMMAND_BYTES_MAX} bytes of key names"
            )));
        }
        Ok(())
    }

    /// Watches `keys`, given the node's response to REVISIONS: one revision per key, then the
    /// revision of the database state that was read. A key that is already watched keeps its older
    /// revision.
    pub(crate) fn add(&mut self, db: u8, keys: Vec<Bytes>, revisions: &[Reply]) -> Option<()> {
        let number = |reply: &Reply| match reply {
            Reply::Int(number) => u64::try_from(*number).ok(),
            _ => None,
        };
        let (state, revisions) = revisions.split_last()?;
        let state = number(state)?;
        if revisions.len() != keys.len() {
            return None;
        }
        let revisions: Vec<u64> = revisions.iter().map(number).collect::<Option<_>>()?;
        for (key, revision) in keys.into_iter().zip(revisions) {
            let bytes = key.len();
            if let std::collections::btree_map::Entry::Vacant(vacant) = self.keys.entry((db, key)) {
                vacant.insert(WatchedVersion { revision, state });
                self.bytes += bytes;
            }
        }
        Some(())
    }

    /// Returns true if any watched key did not exist at the time of its WATCH.
    pub(crate) fn has_absent(&self) -> bool {
        self.keys.values().any(WatchedVersion::is_absent)
    }

    /// Returns the watched keys that did not exist at the time of their WATCH, by database.
    pub(crate) fn absent(&self) -> BTreeMap<u8, Vec<&[u8]>> {
        let mut absent: BTreeMap<u8, Vec<&[u8]>> = BTreeMap::new();
        for ((db, key), _) in self.keys.iter().filter(|(_, seen)| seen.is_absent()) {
            absent.entry(*db).or_default().push(key);
        }
        absent
    }

    /// Returns the node's `Watch` conditions for the watched keys that did not exist.
    pub(crate) fn of_absent(&self) -> Vec<Watch> {
        let absent = self.keys.iter().filter(|(_, seen)| seen.is_absent());
        absent.map(|((db, key), seen)| seen.watch(*db, key.clone())).collect()
    }

    /// Updates the watches on missing keys ([`WatchedKeys::absent`]) after the client's own flush,
    /// so that the flush does not abort the client's EXEC. `answers` has one REVISIONS reply per
    /// database. The keys were unchanged before the flush. If a key exists now, a SWAPDB has
    /// created it, and its watch keeps the old revision so that EXEC aborts.
    pub(crate) fn renew(&mut self, answers: impl Iterator<Item = Reply>) {
        let mut absent = self.keys.iter_mut().filter(|(_, seen)| seen.is_absent());
        for answer in answers {
            let Reply::Array(revisions) = answer else { return };
            let Some((Reply::Int(state), revisions)) = revisions.split_last() else { return };
            for (revision, (_, seen)) in revisions.iter().zip(&mut absent) {
                if matches!(revision, Reply::Int(0)) {
                    seen.state = state.cast_unsigned();
                }
            }
        }
    }

    /// Converts the watched keys into the conditions that EXEC submits to the node.
    pub(crate) fn into_vec(self) -> Vec<Watch> {
        self.keys.into_iter().map(|((db, key), seen)| seen.watch(db, key)).collect()
    }
}
