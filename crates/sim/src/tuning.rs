//! Chooses unusual settings and delays for a seed, so that rare states of a node become common.
//! FoundationDB's simulator calls this technique BUGGIFY.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::{EvictionOrder, EvictionPolicy};
use quorate_env::cipher::{CredentialKind, EncryptedStream, HandshakeFuture};
use quorate_env::{Cipher, Stream};
use quorate_node::{Config, Secret};

use crate::client::swarm::{CommandFamily, EnabledFamilies};
use crate::world::Random;

/// The worker threads that a seed may slow down. Delaying their jobs prolongs a speculative
/// execution, a long entry, a staged write or a read.
const SLOW_LANES: &[&str] = &[
    "scripts",
    "script-reads",
    "long-entries",
    "long-reads",
    "staging",
    "large-values",
    "reads",
    "searches",
];

/// The deviations from a node's usual behaviour. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct Tuning {
    /// Worker threads, each with the longest time that is added to its jobs.
    pub slow_lanes: Vec<(&'static str, Duration)>,
    /// How long a script runs before the waiting writes are rejected.
    pub busy_threshold: Option<Duration>,
    /// How long a command waits for a leader.
    pub patience: Option<Duration>,
    /// The memory limit, and the policy that evicts keys with a TTL.
    pub memory: Option<(u64, EvictionPolicy)>,
    /// Whether the members have a secret, and use the handshake of encrypted connections.
    pub encrypts: bool,
    /// Whether the disks need free space even to overwrite, as with Btrfs or ZFS.
    pub copies_on_write: bool,
    /// Whether a fault can make the engines return a wrong value.
    pub is_corruptible: bool,
}

/// Leaves the bytes of a connection as they are, because TLS draws random numbers that a seed
/// can't repeat.
struct NullCipher;

impl Cipher for NullCipher {
    fn shows(&self) -> CredentialKind {
        CredentialKind::Key
    }

    fn is_required(&self) -> bool {
        true
    }

    fn dialled(&self, stream: Box<dyn Stream>, _: CredentialKind) -> HandshakeFuture {
        self.accepted(stream)
    }

    fn accepted(&self, stream: Box<dyn Stream>) -> HandshakeFuture {
        Box::pin(std::future::ready(Ok(EncryptedStream { stream, binding: [0; 32] })))
    }
}

impl Tuning {
    /// Chooses the tuning of `seed` for a run with `families`.
    pub fn drawn(seed: u64, families: &EnabledFamilies) -> Self {
        let mut random = Random::new(seed, "tuning");
        let mut ms = |choices: &[u64]| {
            random.pick(choices).filter(|ms| **ms > 0).map(|ms| Duration::from_millis(*ms))
        };
        let slow = |lane: &&'static str| {
            Some((*lane, ms(&[0, 0, 20, 20, 200, 200, 200, 1_500, 1_500, 5_000])?))
        };
        let slow_lanes = SLOW_LANES.iter().filter_map(slow).collect();
        let (busy_threshold, patience) = (ms(&[0, 0, 100, 700]), ms(&[0, 0, 0, 0, 1_000, 300]));
        let policy = match random.below(4) {
            0 => EvictionPolicy::VolatileTtl,
            1 => EvictionPolicy::Volatile(EvictionOrder::Random),
            2 => EvictionPolicy::Volatile(EvictionOrder::Lfu),
            _ => EvictionPolicy::Volatile(EvictionOrder::Lru),
        };
        // The keys without a TTL must fit, or the cluster would rightly reject the final writes.
        let megabytes = 2 + families.heavy_count();
        let memory =
            families.contains(CommandFamily::Eviction).then_some((megabytes << 20, policy));
        let (encrypts, copies_on_write) = (random.one_in(2), random.one_in(3));
        let is_corruptible = families.contains(CommandFamily::Divergence);
        Self {
            slow_lanes,
            busy_threshold,
            patience,
            memory,
            encrypts,
            copies_on_write,
            is_corruptible,
        }
    }

    /// Applies the settings to the configuration of a node.
    pub fn adjust(&self, config: &mut Config) {
        config.busy_reply_threshold = self.busy_threshold.unwrap_or(config.busy_reply_threshold);
        config.patience = self.patience.unwrap_or(config.patience);
        if let Some(memory) = self.memory {
            (config.max_memory_bytes, config.eviction_policy) = memory;
        }
        if self.encrypts {
            config.secret =
                Secret::new(b"what all members know").encrypted_by(Arc::new(NullCipher));
        }
    }
}
