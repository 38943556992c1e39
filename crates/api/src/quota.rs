//! Defines the memory quotas of namespaces, and reports their usage (`docs/design/memory.md`).

use std::collections::BTreeMap;

use crate::Status;
use crate::alarm::raised_limit;
use crate::namespace::NamespaceId;
use crate::prefix::Prefix;
use crate::shards::Slots;
use crate::slot::SLOTS;

/// The first cluster format with quotas.
pub const QUOTAS_FORMAT: u64 = 6;
/// The smallest quota. A smaller number is probably a size whose unit was forgotten.
pub const QUOTA_BYTES_MIN: u64 = 1 << 20;

/// The quota in bytes of each namespace that has a quota.
pub type Quotas = BTreeMap<NamespaceId, u64>;

/// Checks that `bytes` is a valid quota, and returns that quota.
///
/// # Errors
/// The quota is too small.
pub fn check(bytes: u64) -> Result<u64, String> {
    if bytes < QUOTA_BYTES_MIN {
        return Err(format!("a quota must be at least {}", crate::size::show(QUOTA_BYTES_MIN)));
    }
    Ok(bytes)
}

/// Returns the part of a namespace's quota that belongs to the shard with `slots`.
pub fn part_of_shard(quota_bytes: u64, slots: &Slots) -> u64 {
    let part = u128::from(quota_bytes) * slots.count() as u128 / u128::from(SLOTS);
    u64::try_from(part).unwrap_or(quota_bytes)
}

/// Returns false if all nodes use the disk engine, which does not enforce quotas. That is the case
/// if the node with `status` uses the disk engine, and all memory `limits` that the nodes have
/// reported are unlimited.
pub fn are_enforced(status: &Status, mut limits: impl Iterator<Item = u64>) -> bool {
    status.engine == "memory" || limits.any(|limit| limit != u64::MAX)
}

/// The effect of a quota on its namespace, in ascending order of severity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaState {
    /// Every shard uses at most nine tenths of its share of the quota.
    #[default]
    Ok,
    /// A shard is near its share of the quota, and evicts keys to stay within that share.
    Evicting,
    /// A shard is near its share of the quota, and has no keys to evict.
    NearlyFull,
    /// A shard rejects writes that add data.
    Full,
    /// All nodes use the disk engine.
    NotEnforced,
}

impl QuotaState {
    /// Returns the name that the HTTP API, `INFO` and the command line use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Evicting => "evicting",
            Self::NearlyFull => "nearly-full",
            Self::Full => "full",
            Self::NotEnforced => "not-enforced",
        }
    }

    /// Returns the state that has this name.
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::Ok, Self::Evicting, Self::NearlyFull, Self::Full, Self::NotEnforced];
        all.into_iter().find(|state| state.as_str() == name)
    }
}

/// A namespace's quota and usage, as one node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaUsage {
    /// The quota of the entire namespace.
    pub quota_bytes: u64,
    /// The total size of the namespace's shards, counting one replica per shard.
    pub used_bytes: u64,
    /// The most severe state of any of the namespace's shards.
    pub state: QuotaState,
    /// The command that raises the quota, or removes a quota that is not enforced.
    pub remedy: String,
}

impl Status {
    /// Returns the usage of each namespace that has a quota, with the namespace's prefixes.
    pub fn quotas(&self) -> Vec<(NamespaceId, Vec<Prefix>, QuotaUsage)> {
        let Some(layout) = &self.layout else { return Vec::new() };
        let describe = |&namespace: &NamespaceId| {
            let prefixes = layout.map.namespaces().prefixes_of(namespace);
            Some((namespace, prefixes, self.quota_of(namespace)?))
        };
        layout.quotas.keys().filter_map(describe).collect()
    }

    /// Returns the usage of `namespace`, if that namespace has a quota.
    pub fn quota_of(&self, namespace: NamespaceId) -> Option<QuotaUsage> {
        let layout = self.layout.as_ref()?;
        let quota_bytes = *layout.quotas.get(&namespace)?;
        let mut usage = QuotaUsage { quota_bytes, ..QuotaUsage::default() };
        for shard in self.shards.iter().filter(|shard| shard.namespace == namespace) {
            let used = shard.known.counted_bytes();
            let part = part_of_shard(quota_bytes, &shard.slots);
            let state = if used <= part / 10 * 9 {
                QuotaState::Ok
            } else if self.can_evict_in(&shard.known) {
                QuotaState::Evicting
            } else if used < part {
                QuotaState::NearlyFull
            } else {
                QuotaState::Full
            };
            usage.used_bytes += used;
            usage.state = usage.state.max(state);
        }
        let subcommand = if are_enforced(self, layout.loads.iter().map(|it| it.max_memory_bytes)) {
            format!("quota set {}", raised_limit(usage.used_bytes, quota_bytes))
        } else {
            usage.state = QuotaState::NotEnforced;
            "quota remove".to_owned()
        };
        let prefixes = layout.map.namespaces().prefixes_of(namespace);
        let command = prefixes.chunks(1).find_map(|one| Prefix::command(&subcommand, one).ok());
        usage.remedy = command.unwrap_or_else(|| format!("quorate {subcommand} --prefix PREFIX"));
        Some(usage)
    }

    /// Returns the size that counts against a quota.
    fn counted_bytes(&self) -> u64 {
        let is_in_memory = self.engine == "memory";
        let held = if is_in_memory { self.engine_memory_bytes } else { self.engine_payload_bytes };
        held.saturating_sub(self.engine_waiting_bytes)
    }

    /// Returns true if `shard` has keys to evict. Uses this node's eviction settings, because the
    /// report about a remote shard omits the settings.
    fn can_evict_in(&self, shard: &Self) -> bool {
        let can_evict_caches = self.can_evict_caches.map(|_| shard.can_evict_caches == Some(true));
        let databases = shard.databases.clone();
        Self { eviction: self.eviction, can_evict_caches, databases, ..Self::default() }.can_evict()
    }
}
