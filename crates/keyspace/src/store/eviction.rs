//! Holds the cluster-wide eviction settings, and records key accesses in this node's LRU or LFU
//! usage table.

use std::sync::Arc;

use quorate_api::{Args, CommandId as Id, EvictionOrder, EvictionPolicy, EvictionSettings, Spec};
use quorate_engine::{EngineError, Reader};

use crate::layout::database::Databases;
use crate::layout::space::damaged;
use crate::layout::system_space;
use crate::store::usage::{AccessTable, KeyHash};

/// In EVICTION.SET and in the record: the policy that the leader was started with.
pub(crate) const CONFIGURED: &str = "configured";

/// The eviction settings and the key usage table of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct EvictionState {
    pub(crate) settings: EvictionSettings,
    /// The policy that the last leader was started with. A policy from CONFIG SET lasts until a
    /// leader is elected that was started with a different one.
    pub(crate) configured: EvictionPolicy,
    /// The key usage table, or `None` if the policy needs none. Dry runs, read-only copies and
    /// frozen states share the table.
    pub(crate) usage: Option<Arc<AccessTable>>,
    /// Keys that were evicted since the process started.
    pub(crate) evicted: u64,
}

impl EvictionState {
    /// Loads the eviction settings from a state. The result has no usage table.
    pub(crate) fn load(reader: &dyn Reader) -> Result<Self, EngineError> {
        let mut eviction = Self::default();
        if let Some(stored) = reader.get(system_space::eviction_key().as_slice())? {
            let words = stored.split(|byte| *byte == b' ');
            eviction.set(words).ok_or_else(|| damaged("settings of eviction"))?;
        }
        Ok(eviction)
    }

    /// Applies pairs of setting name and value; `None` if one of them is invalid.
    pub(crate) fn set<'a>(&mut self, mut words: impl Iterator<Item = &'a [u8]>) -> Option<()> {
        while let Some(name) = words.next() {
            match (str::from_utf8(name).ok()?, words.next()?) {
                (CONFIGURED, value) => self.configured = EvictionPolicy::parse(value)?,
                (name, value) => self.settings.set(name, str::from_utf8(value).ok()?).ok()?,
            }
        }
        Some(())
    }

    pub(crate) fn encode(&self) -> String {
        let pairs = self.settings.pairs().map(|(name, value)| format!("{name} {value}"));
        format!("{} {CONFIGURED} {}", pairs.join(" "), self.configured.name())
    }

    /// Keeps the usage table if it suits the policy. Otherwise starts an empty one, or drops it if
    /// the policy needs none.
    pub(crate) fn fit_usage(&mut self) {
        let counts = match self.settings.policy.order() {
            Some(EvictionOrder::Lru) => Some(false),
            Some(EvictionOrder::Lfu) => Some(true),
            _ => None,
        };
        if self.usage.as_ref().map(|usage| usage.counts()) != counts {
            self.usage = counts.map(|counts| Arc::new(AccessTable::new(counts)));
        }
        self.usage.iter().for_each(|usage| usage.tune(&self.settings));
    }

    /// How many keys of `db` the policy and the cache list allow to evict.
    #[inline]
    pub(crate) fn candidates(&self, databases: &Databases, db: u8) -> u64 {
        let cached = databases.cache_tally(db);
        if self.settings.policy.is_volatile() { cached.expiring } else { cached.keys }
    }

    /// Notes that a command uses its keys. Call this before a write, which may remove them.
    #[inline]
    pub(crate) fn note(&self, databases: &Databases, db: u8, spec: &Spec, args: Args<'_>) {
        if let Some(usage) = &self.usage {
            note(usage, databases.row(db).physical, spec, args);
        }
    }

    /// Notes that a read uses its keys, unless it found none of them (`hits` is 0).
    #[inline]
    pub(crate) fn note_read(
        &self,
        hits: u64,
        databases: &Databases,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) {
        if self.usage.is_some() && hits > 0 {
            self.note(databases, db, spec, args);
        }
    }

    /// Records that a key was created in the `physical` database.
    #[inline]
    pub(crate) fn note_new(&self, physical: u32, key: &[u8]) {
        if let Some(usage) = &self.usage {
            usage.begin(KeyHash::of(physical, key));
        }
    }

    /// Records that a key was removed from the `physical` database.
    #[inline]
    pub(crate) fn note_gone(&self, physical: u32, key: &[u8]) {
        if let Some(usage) = &self.usage {
            usage.forget(KeyHash::of(physical, key));
        }
    }
}

#[inline(never)]
fn note(usage: &AccessTable, physical: u32, spec: &Spec, args: Args<'_>) {
    use Id::{Exists, Expiretime, Memory, Object, Pexpiretime, Pttl, Revisions, Ttl, Type};
    // As in Redis, inspecting a key's metadata does not count as using it.
    let asks = matches!(
        spec.id,
        Exists | Type | Ttl | Pttl | Expiretime | Pexpiretime | Object | Memory | Revisions
    );
    if !asks && !matches!(spec.id, Id::Del | Id::Unlink | Id::KvDelete | Id::Evict) {
        // Only reads must be reported to other members: every member applies a write itself.
        let is_news = spec.is_read();
        let hashes = spec.key_positions(args).map(|at| KeyHash::of(physical, args.at(at)));
        hashes.for_each(|hash| usage.note(hash, is_news));
    }
}
