//! Implements the broadcast mode of client tracking (`BCAST`): a connection receives invalidations
//! for all keys with its prefixes, whether or not it has read them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::tracking::Invalidation;

use super::{ClientId, LimitExceeded, WorkCounter};

/// The memory overhead of each prefix that a connection tracks, excluding the prefix itself.
const PREFIX_BYTES: usize = 256;
/// Comparing this many bytes of a prefix counts as one more step of the work budget.
const STEP_BYTES: usize = 256;

/// The keys that one log entry has changed, grouped by tracked prefix. A key maps to a `NOLOOP`
/// client if that client was its only writer.
#[derive(Default)]
pub(super) struct KeysByPrefix(BTreeMap<Bytes, BTreeMap<Bytes, Option<ClientId>>>);

/// The key prefixes that this node's connections track in broadcast mode.
#[derive(Default)]
pub(super) struct Prefixes {
    listeners: BTreeMap<Bytes, BTreeSet<ClientId>>,
    /// The number of tracked prefixes of each length. A changed key is looked up once per length.
    lengths: BTreeMap<usize, usize>,
}

/// Returns the memory that `prefixes` take from the buffer pool.
pub(crate) fn prefix_bytes(prefixes: &[Bytes]) -> usize {
    prefixes.iter().map(|prefix| prefix.len() + PREFIX_BYTES).sum()
}

impl Prefixes {
    pub(super) fn len(&self) -> usize {
        self.listeners.len()
    }

    pub(super) fn add(&mut self, id: ClientId, prefixes: &[Bytes]) {
        for prefix in prefixes {
            let listeners = self.listeners.entry(prefix.clone()).or_default();
            if listeners.is_empty() {
                *self.lengths.entry(prefix.len()).or_default() += 1;
            }
            listeners.insert(id);
        }
    }

    pub(super) fn remove(&mut self, id: ClientId, prefixes: &[Bytes]) {
        for prefix in prefixes {
            let Some(listeners) = self.listeners.get_mut(prefix) else { continue };
            listeners.remove(&id);
            if listeners.is_empty() {
                self.listeners.remove(prefix);
                if let Some(count @ 2..) = self.lengths.remove(&prefix.len()) {
                    self.lengths.insert(prefix.len(), count - 1);
                }
            }
        }
    }

    /// Adds the changed `key` to `matches` under each tracked prefix that the key starts with.
    pub(super) fn find(
        &self,
        key: &[u8],
        author: Option<ClientId>,
        matches: &mut KeysByPrefix,
        steps: &mut WorkCounter,
    ) -> Result<(), LimitExceeded> {
        let mut name = None;
        for start in self.lengths.keys().map_while(|length| key.get(..*length)) {
            steps.spend(1 + start.len() / STEP_BYTES)?;
            let Some((prefix, _)) = self.listeners.get_key_value(start) else { continue };
            steps.spend(1)?;
            let name = name.get_or_insert_with(|| Bytes::copy_from_slice(key)).clone();
            let sole_author =
                matches.0.entry(prefix.clone()).or_default().entry(name).or_insert(author);
            if *sole_author != author {
                *sole_author = None;
            }
        }
        Ok(())
    }

    /// Sends one invalidation per matched prefix to the clients that track the prefix. The clients
    /// share one message, except that a `NOLOOP` client gets its own, without the keys that only it
    /// has written.
    pub(super) fn deliver(
        &self,
        matches: KeysByPrefix,
        steps: &mut WorkCounter,
        send: impl Fn(&[ClientId], &Invalidation),
    ) -> Result<(), LimitExceeded> {
        for (prefix, keys) in matches.0 {
            let authors: BTreeSet<_> = keys.values().flatten().collect();
            let listeners = self.listeners.get(&prefix).into_iter().flatten();
            let (writers, others): (Vec<ClientId>, _) =
                listeners.partition(|id| authors.contains(id));
            steps.spend(others.len() + writers.len() * keys.len())?;
            send(&others, &keys.keys().cloned().collect());
            for id in writers {
                let foreign = keys.iter().filter(|(_, author)| **author != Some(id));
                let mut foreign = foreign.map(|(key, _)| key.clone()).peekable();
                if foreign.peek().is_some() {
                    send(&[id], &foreign.collect());
                }
            }
        }
        Ok(())
    }
}
