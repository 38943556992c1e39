//! Defines the permitted values and combinations of a node's settings.
//!
//! Both the binary and the library reject a configuration that breaks a rule.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_api::duration::SECOND;
use quorate_api::limits::{ENTRY_BYTES_MAX, VOTERS_MAX};
use quorate_node::JoinMode;

use crate::server::ServerConfig;

const MB: u64 = 1 << 20;

/// With a shorter cluster secret, an attacker could record a handshake and guess the secret.
pub const CLUSTER_SECRET_BYTES_MIN: usize = 16;
/// With a smaller cache, nearly every read would go to the disk.
pub const CACHE_BYTES_MIN: u64 = MB;
/// The log size that triggers a snapshot.
pub const SNAPSHOT_LOG_BYTES: RangeInclusive<u64> = 1024..=u64::MAX;
/// On every member, a log segment must be large enough for the largest entry. Offsets must fit into
/// 32 bits.
pub const SEGMENT_BYTES: RangeInclusive<u64> = 64 * MB..=1024 * MB;
const _: () = assert!(ENTRY_BYTES_MAX as u64 + 8 * MB <= *SEGMENT_BYTES.start());
/// With a shorter tick, a busy machine could cause elections. With a longer tick, a crash would
/// cause a long outage.
pub const TICK: RangeInclusive<Duration> = Duration::from_millis(5)..=SECOND;
/// The number of nodes that can bootstrap a cluster together. Every initial member is a voter.
pub const INITIAL_MEMBERS: RangeInclusive<u64> = 1..=VOTERS_MAX as u64;

/// A combination of settings that is unsafe or cannot work. The binary and the library each explain
/// a conflict in terms of their own settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// The user `default` is unlocked, but has no password.
    UnlockWithoutPassword,
    /// The node would bootstrap a second cluster after losing its data.
    ReplaceLostWithBootstrap,
    /// The node waits for other initial members, but has no addresses at which to find them.
    ExpectWithoutPeers,
}

impl Conflict {
    /// Returns all conflicts in `config`.
    pub fn all_in(config: &ServerConfig) -> Vec<Self> {
        let node = &config.node;
        let mut conflicts = Vec::new();
        if node.unlock && config.password.is_none() {
            conflicts.push(Self::UnlockWithoutPassword);
        }
        if node.replace_lost && node.entrance == JoinMode::Bootstrap {
            conflicts.push(Self::ReplaceLostWithBootstrap);
        }
        if node.seeds.is_empty() && matches!(node.entrance, JoinMode::Expect(2..)) {
            conflicts.push(Self::ExpectWithoutPeers);
        }
        conflicts
    }
}
