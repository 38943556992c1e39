//! Exposes the eviction settings and the key usage table (the LRU or LFU data) to the node.

use std::sync::Arc;

use quorate_api::limits::DATABASES;
use quorate_api::prefix::PrefixSet;
use quorate_api::{EvictionPolicy, EvictionSettings};

use super::Keyspace;
use crate::store::eviction::CONFIGURED;
use crate::store::usage::AccessTable;

impl Keyspace {
    /// The cluster's `maxmemory-policy`.
    #[inline]
    pub fn eviction_policy(&self) -> EvictionPolicy {
        self.store.system.eviction.settings.policy
    }

    /// The policy with the settings that tune it.
    pub fn eviction_settings(&self) -> EvictionSettings {
        self.store.system.eviction.settings
    }

    /// The arguments of EVICTION.SET for a leader that was started with `policy`; `None` if the
    /// previous leader was started with the same policy.
    pub fn eviction_to_store(&self, policy: EvictionPolicy) -> Option<[&'static str; 4]> {
        let args = || [EvictionSettings::POLICY, policy.name(), CONFIGURED, policy.name()];
        (policy != self.store.system.eviction.configured).then(args)
    }

    /// Returns the cache list, which limits eviction to keys with these prefixes. If the list is
    /// empty, any key may be evicted.
    #[inline]
    pub fn caches(&self) -> &Arc<PrefixSet> {
        &self.store.system.databases.get().caches
    }

    /// True when there are keys that both the policy and the cache list allow to evict.
    #[inline]
    pub fn can_evict(&self) -> bool {
        let (eviction, databases) =
            (&self.store.system.eviction, self.store.system.databases.get());
        eviction.settings.policy.evicts()
            && (0..DATABASES).any(|db| eviction.candidates(databases, db) > 0)
    }

    /// Returns the key usage table (LRU or LFU data), if the policy needs one.
    pub fn usage(&self) -> Option<&Arc<AccessTable>> {
        self.store.system.eviction.usage.as_ref()
    }

    /// Takes over the usage table and the eviction count of `old`, when this state from a snapshot
    /// replaces it.
    pub fn take_usage(&mut self, old: &Self) {
        let eviction = &mut self.store.system.eviction;
        eviction.usage.clone_from(&old.store.system.eviction.usage);
        eviction.evicted = old.store.system.eviction.evicted;
        eviction.fit_usage();
    }

    /// Replaces the usage table `old` with `new`, unless a change of policy has already replaced
    /// it.
    pub fn replace_usage(&mut self, old: &Arc<AccessTable>, new: AccessTable) {
        if let Some(usage) =
            self.store.system.eviction.usage.as_mut().filter(|it| Arc::ptr_eq(it, old))
        {
            new.succeed(old);
            *usage = Arc::new(new);
        }
    }
}
