//! Caches the script bodies that clients have sent through this node with `EVAL`.
//!
//! Each Raft group has its own script cache. However, a client that has sent a body once expects
//! `EVALSHA` to work for any key, and inside `MULTI` the client cannot recover from `NOSCRIPT`. The
//! router therefore rewrites the first `EVALSHA` for each group to an `EVAL` with the cached body.
//!
//! `SCRIPT FLUSH` on another node does not clear this cache.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_api::shards::ShardId;
use quorate_keyspace::scripts::{SEEN_BYTES_MAX, SHA_DIGITS};

use super::group_set::GroupSet;

pub(super) type Sha = [u8; SHA_DIGITS];

/// The router's script cache has the same limits as a Raft group's cache of `EVAL` scripts.
const SCRIPTS_MAX: usize = 500;
const BYTES_MAX: usize = 16 * 1024 * 1024;

struct Script {
    body: Bytes,
    cached_in: GroupSet,
    /// The script was used since it was last appended to the eviction queue, so the next eviction
    /// skips it.
    is_used: bool,
}

/// One cache for all routers of a node, because a connection can change routers between `EVAL` and
/// `EVALSHA`.
#[derive(Clone, Default)]
pub(super) struct SharedScripts(Arc<Mutex<ScriptCache>>);

impl SharedScripts {
    pub(super) fn lock(&self) -> MutexGuard<'_, ScriptCache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(super) struct ScriptCache {
    by_sha: BTreeMap<Sha, Script>,
    /// Finds a script by its body, which avoids computing a SHA-1 for clients that always use
    /// `EVAL`.
    by_body: BTreeMap<Bytes, Sha>,
    /// The eviction queue, oldest script first. A recently used script moves to the back instead of
    /// being evicted.
    eviction_queue: VecDeque<Sha>,
    bytes: usize,
}

impl ScriptCache {
    /// Caches a script body that a client has sent with `EVAL`, unless the body is too large.
    /// Evicts old scripts if necessary.
    pub(super) fn remember(&mut self, body: &[u8]) {
        if let Some(script) = self.by_body.get(body).and_then(|sha| self.by_sha.get_mut(sha)) {
            // The client may be resending the body after a `NOSCRIPT` error, so assume that no
            // group still has the script.
            script.cached_in = GroupSet::default();
            script.is_used = true;
        } else if body.len() <= SEEN_BYTES_MAX {
            while self.eviction_queue.len() >= SCRIPTS_MAX || self.bytes + body.len() > BYTES_MAX {
                self.evict_or_requeue_oldest();
            }
            let sha = quorate_script::sha1_hex(body);
            let body = Bytes::copy_from_slice(body);
            // SHA-1 collisions can be constructed. Keep the first body for a hash, as the Raft
            // groups do.
            if !self.by_sha.contains_key(&sha) {
                self.bytes += body.len();
                self.eviction_queue.push_back(sha);
                self.by_body.insert(body.clone(), sha);
                self.by_sha
                    .insert(sha, Script { body, cached_in: GroupSet::default(), is_used: false });
                assert_eq!(
                    self.eviction_queue.len(),
                    self.by_sha.len(),
                    "each script is queued once"
                );
                assert_eq!(self.by_body.len(), self.by_sha.len(), "each script is in both maps");
            }
        }
    }

    fn evict_or_requeue_oldest(&mut self) {
        let Some(sha) = self.eviction_queue.pop_front() else { return };
        if self.by_sha.get_mut(&sha).is_some_and(|script| std::mem::take(&mut script.is_used)) {
            self.eviction_queue.push_back(sha);
        } else if let Some(Script { body, .. }) = self.by_sha.remove(&sha) {
            self.bytes -= body.len();
            self.by_body.remove(&body);
        }
    }

    /// Returns the hash and body of the script `sha` if the router has cached the script and
    /// `shard` is not known to have it.
    pub(super) fn missing_from(&mut self, shard: ShardId, sha: &[u8]) -> Option<(Sha, Bytes)> {
        let mut sha = Sha::try_from(sha).ok()?;
        sha.make_ascii_lowercase();
        let script = self.by_sha.get_mut(&sha)?;
        script.is_used = true;
        (!script.cached_in.contains(shard)).then(|| (sha, script.body.clone()))
    }

    /// Records that `shard` has executed the script with `EVAL`, and has therefore cached it.
    pub(super) fn mark_cached(&mut self, shard: ShardId, sha: &Sha) {
        if let Some(script) = self.by_sha.get_mut(sha) {
            script.cached_in.add(shard);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_script::sha1_hex;

    use super::*;

    #[test]
    fn a_script_in_use_is_not_evicted_by_other_scripts() {
        let mut scripts = ScriptCache::default();
        let sha = sha1_hex(b"return 1");
        scripts.remember(b"return 1");
        for number in 0..3 * SCRIPTS_MAX {
            let padding = if number % 50 == 0 { SEEN_BYTES_MAX - 4 } else { 0 };
            scripts.remember(format!("{number}{}", " ".repeat(padding)).as_bytes());
            assert!(scripts.missing_from(ShardId(2), &sha).is_some());
            assert!(scripts.by_body.len() <= SCRIPTS_MAX && scripts.bytes <= BYTES_MAX);
        }
        assert!(scripts.missing_from(ShardId(2), &sha1_hex(b"1")).is_none());
    }
}
