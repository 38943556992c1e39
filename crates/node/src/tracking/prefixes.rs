//! Broadcast mode: connections hear of all keys with certain prefixes, whether they read them or
//! not.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::tracking::{Invalidation, TRACKED_PREFIX_BYTES_MAX};
use quorate_consensus::Share;

use super::{ClientId, LimitExceeded, Steps};

/// The memory that a connection's prefix takes besides its bytes.
const PREFIX_BYTES: usize = 256;
/// Comparing so many bytes of a prefix counts as one more step.
const STEP_BYTES: usize = 256;

/// The keys of one entry, by prefix. Each has its author, if only that connection has written it.
#[derive(Default)]
pub(super) struct Matches(BTreeMap<Bytes, BTreeMap<Bytes, Option<ClientId>>>);

/// The prefixes of all connections.
#[derive(Default)]
pub(super) struct Prefixes {
    listeners: BTreeMap<Bytes, BTreeSet<ClientId>>,
    /// How many prefixes have each length. A key is looked up once for each length.
    lengths: BTreeMap<usize, usize>,
    bytes: usize,
    pub(super) share: Share,
}

fn weight(prefixes: &[Bytes]) -> usize {
    prefixes.iter().map(|prefix| prefix.len() + PREFIX_BYTES).sum()
}

impl Prefixes {
    pub(super) fn len(&self) -> usize {
        self.listeners.len()
    }

    /// Adds all of `prefixes`, or none.
    pub(super) fn add(&mut self, id: ClientId, prefixes: &[Bytes]) -> Result<(), Error> {
        if self.bytes + weight(prefixes) > self.share.of(TRACKED_PREFIX_BYTES_MAX) {
            let reason =
                "the clients of this node track too many prefixes; use fewer, shorter ones";
            return Err(Error::Overloaded { reason: reason.into() });
        }
        self.bytes += weight(prefixes);
        for prefix in prefixes {
            let listeners = self.listeners.entry(prefix.clone()).or_default();
            if listeners.is_empty() {
                *self.lengths.entry(prefix.len()).or_default() += 1;
            }
            listeners.insert(id);
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, id: ClientId, prefixes: &[Bytes]) {
        self.bytes -= weight(prefixes);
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

    /// Adds `key` to `matches`, under each of its prefixes.
    pub(super) fn find(
        &self,
        key: &[u8],
        author: Option<ClientId>,
        matches: &mut Matches,
        steps: &mut Steps,
    ) -> Result<(), LimitExceeded> {
        let mut name = None;
        for start in self.lengths.keys().map_while(|length| key.get(..*length)) {
            steps.spend(1 + start.len() / STEP_BYTES)?;
            let Some((prefix, _)) = self.listeners.get_key_value(start) else { continue };
            steps.spend(1)?;
            let name = name.get_or_insert_with(|| Bytes::copy_from_slice(key)).clone();
            let known = matches.0.entry(prefix.clone()).or_default().entry(name).or_insert(author);
            *known = known.filter(|_| *known == author);
        }
        Ok(())
    }

    /// Sends one message for each prefix. Its listeners share it, except those who wrote a part.
    pub(super) fn deliver(
        &self,
        matches: Matches,
        steps: &mut Steps,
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
