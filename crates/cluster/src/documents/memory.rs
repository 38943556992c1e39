//! Defines the documents of `/v1/cluster/caches` and `/v1/cluster/quotas`.

use quorate_api::Status;
use serde::{Deserialize, Serialize};

use super::prefix::Prefixes;

/// The list of prefixes whose keys may be evicted.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct CacheList {
    /// The listed prefixes. If the list is empty, any key may be evicted.
    pub prefixes: Prefixes,
    /// The name of the eviction policy.
    pub policy: String,
}

/// The memory quotas of all namespaces.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct QuotaList {
    /// One element for each namespace that has a quota.
    pub quotas: Vec<Quota>,
}

/// The memory quota of one namespace.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Quota {
    /// The namespace's number.
    pub namespace: u8,
    /// The namespace's prefixes.
    pub prefixes: Prefixes,
    /// The limit.
    pub quota_bytes: u64,
    /// The memory that the namespace uses.
    pub used_bytes: u64,
    /// The name of a [`QuotaState`](quorate_api::quota::QuotaState).
    pub state: String,
}

impl From<&Status> for QuotaList {
    fn from(status: &Status) -> Self {
        let mut quotas = Vec::new();
        for (namespace, prefixes, usage) in status.quotas() {
            quotas.push(Quota {
                namespace: namespace.number(),
                prefixes: Prefixes(prefixes),
                quota_bytes: usage.quota_bytes,
                used_bytes: usage.used_bytes,
                state: usage.state.as_str().to_owned(),
            });
        }
        Self { quotas }
    }
}
