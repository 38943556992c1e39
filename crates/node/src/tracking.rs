//! Client tracking: turns the stream of changes into invalidations for this node's connections.
//!
//! Every member applies all entries, so each serves its own connections, and nothing is replicated.
//! Whenever a change may have been missed, or would take too long to tell, all connections lose
//! everything that they have cached (`docs/decisions/0036`).

mod freshness;
mod prefixes;
mod table;
#[cfg(test)]
mod tests;
pub(crate) mod tracker;

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::tracking::{Invalidation, Invalidations, TRACKED_BYTES_MAX, TrackingFigures};
use quorate_consensus::Share;
use quorate_consensus::planted::{self, Planted};
use quorate_keyspace::{Change, KeyChange};
use quorate_replica::Replica;
use quorate_replica::effects::Changed;

use self::freshness::Freshness;
use self::prefixes::Prefixes;
use self::table::Table;

/// The number of a connection that tracks. It is never given twice.
pub(crate) type ClientId = u64;

/// The most lookups and deliveries for the changes of one turn of the loop.
const STEPS_MAX: usize = 256 * 1024;
/// The most keys of one read that are tracked. A larger read invalidates the client's whole cache.
const READ_KEYS_MAX: usize = 8 * 1024;
/// The most keys that one tick evicts after the limit was lowered.
const EVICTED_MAX: usize = 4 * 1024;

struct Client {
    queue: Rc<Invalidations>,
    /// Empty unless it is in broadcast mode.
    prefixes: Vec<Bytes>,
}

/// The changes of a turn need more steps than [`STEPS_MAX`].
struct LimitExceeded;

/// The lookups and deliveries so far.
#[derive(Clone, Copy, Default)]
struct Steps(usize);

impl Steps {
    fn spend(&mut self, steps: usize) -> Result<(), LimitExceeded> {
        self.0 += steps;
        if self.0 > STEPS_MAX { Err(LimitExceeded) } else { Ok(()) }
    }
}

/// What this turn of the loop has done.
#[derive(Clone, Copy, Default)]
struct Turn {
    steps: Steps,
    /// All caches were invalidated in this turn. Connections run only between turns, so later
    /// changes in this turn have nothing to invalidate.
    has_invalidated_all: bool,
}

#[derive(Default)]
pub(crate) struct Tracking {
    clients: BTreeMap<ClientId, Client>,
    last_id: ClientId,
    table: Table,
    prefixes: Prefixes,
    /// Set while there are clients.
    freshness: Option<Freshness>,
    /// This node can't tell whether it has applied the latest writes.
    is_behind: bool,
    /// Tables that were given up. Freeing one takes too long for the loop.
    garbage: Vec<Table>,
    turn: Turn,
}

impl Tracking {
    pub(crate) fn figures(&self) -> TrackingFigures {
        let (keys, items) = (self.table.keys(), self.table.items());
        TrackingFigures { keys, items, prefixes: self.prefixes.len() }
    }

    /// Limits the keys in the table; 0 leaves only the limit on its memory.
    pub(crate) fn limit_keys(&mut self, keys_max: usize) {
        self.table.keys_max = keys_max;
    }

    /// Keeps to this part of the memory. Only the root can refuse a client, so a shard takes all
    /// prefixes that a root has taken, perhaps when its part was larger.
    pub(crate) fn keep_to(&mut self, share: Share, is_shard: bool) {
        self.table.bytes_max = share.of(TRACKED_BYTES_MAX);
        self.prefixes.share = if is_shard { Share::WHOLE } else { share };
    }

    fn enter(&mut self, queue: Rc<Invalidations>) -> ClientId {
        self.last_id += 1;
        self.clients.insert(self.last_id, Client { queue, prefixes: Vec::new() });
        self.last_id
    }

    /// Removes a client. Its keys stay in the table until they change or are evicted.
    fn leave(&mut self, id: ClientId) {
        if let Some(client) = self.clients.remove(&id) {
            self.prefixes.remove(id, &client.prefixes);
        }
        if self.clients.is_empty() {
            self.clear_table();
            (self.freshness, self.is_behind) = (None, false);
        }
    }

    fn add_prefixes(&mut self, id: ClientId, prefixes: &[Bytes]) -> Result<(), Error> {
        self.prefixes.add(id, prefixes)?;
        if let Some(client) = self.clients.get_mut(&id) {
            client.prefixes.extend_from_slice(prefixes);
        }
        Ok(())
    }

    /// The client is about to read `keys`.
    fn read(&mut self, id: ClientId, keys: &[&[u8]]) {
        let Some(client) = self.clients.get(&id) else { return };
        let is_broadcast = !client.prefixes.is_empty();
        if is_broadcast && !self.is_behind {
            return;
        }
        if keys.len() > READ_KEYS_MAX {
            return client.queue.push(Invalidation::All);
        }
        if self.is_behind {
            return client.queue.push(keys.iter().copied().map(Bytes::copy_from_slice).collect());
        }
        // A read evicts only as much as it adds. If the limit was lowered, the ticks evict the
        // rest.
        let before = self.table.size();
        keys.iter().for_each(|key| self.table.add(key, id, |id| self.clients.contains_key(&id)));
        while self.table.is_over_limit(before) {
            self.evict();
        }
    }

    fn evict(&mut self) {
        if let Some((key, readers)) = self.table.evict() {
            self.send(&readers, &[key].into_iter().collect());
        }
    }

    fn send(&self, to: &[ClientId], invalidation: &Invalidation) {
        for client in to.iter().filter_map(|id| self.clients.get(id)) {
            client.queue.push(invalidation.clone());
        }
    }

    /// Takes the changes of an entry, or of a snapshot.
    pub(crate) fn changed(&mut self, changed: &Changed) {
        if self.clients.is_empty() || self.turn.has_invalidated_all {
            return;
        }
        let is_unseen = |change: &Change| {
            planted::is(Planted::SnapshotKeepsCaches) && *change == Change::Snapshot
        };
        let concerns_all = changed.changes.iter().any(|it| it.concerns_any_key() && !is_unseen(it));
        if concerns_all || self.invalidate_keys(changed).is_err() {
            self.invalidate_all();
        }
    }

    fn invalidate_keys(&mut self, changed: &Changed) -> Result<(), LimitExceeded> {
        let (mut steps, mut matches) = (self.turn.steps, prefixes::Matches::default());
        for change in &changed.changes {
            let Change::Key { revision, key: (_, key), kind } = change else { continue };
            let author = match kind {
                KeyChange::Event(_) => continue,
                // An expiry has no author: the command only noticed it, so its client must be told
                // too.
                KeyChange::Expired => None,
                KeyChange::Written | KeyChange::Removed | KeyChange::Groups => {
                    changed.author_of(*revision)
                }
            };
            steps.spend(1)?;
            if let Some((key, readers)) = self.table.take(key, author) {
                steps.spend(readers.len())?;
                self.send(&readers, &[key].into_iter().collect());
            }
            self.prefixes.find(key, author, &mut matches, &mut steps)?;
        }
        self.prefixes.deliver(matches, &mut steps, |to, keys| self.send(to, keys))?;
        self.turn.steps = steps;
        Ok(())
    }

    /// Resets what this turn has counted, because connections run next.
    pub(crate) fn end_turn(&mut self) {
        self.turn = Turn::default();
    }

    pub(crate) fn invalidate_all(&mut self) {
        self.clients.values().for_each(|client| client.queue.push(Invalidation::All));
        self.turn.has_invalidated_all = true;
        self.clear_table();
    }

    fn clear_table(&mut self) {
        if self.table.keys() > 0 {
            let empty = Table::new(self.table.keys_max, self.table.bytes_max);
            self.garbage.push(std::mem::replace(&mut self.table, empty));
        }
    }

    /// On each tick.
    pub(crate) fn on_tick(&mut self, replica: &mut Replica) {
        if !self.garbage.is_empty() {
            replica.free(Box::new(std::mem::take(&mut self.garbage)));
        }
        if self.clients.is_empty() {
            return replica.record_all_changes(false);
        }
        let freshness = self.freshness.get_or_insert_with(|| Freshness::new(replica));
        let is_behind = !freshness.holds(replica) && !planted::is(Planted::CutOffKeepsCaches);
        if is_behind && !self.is_behind {
            tracing::info!("this node may have missed writes: its clients drop their caches");
            self.invalidate_all();
        }
        self.is_behind = is_behind;
        for _ in 0..EVICTED_MAX {
            if !self.table.is_over_limit(table::Size::default()) {
                break;
            }
            self.evict();
        }
    }
}
