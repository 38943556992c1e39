//! The scripts that have come through this router with EVAL.
//!
//! Each group keeps its own scripts. But a client that has sent a body once expects EVALSHA to work
//! for any key, and inside MULTI it can't recover from `NOSCRIPT`. So the first EVALSHA for another
//! group goes there as an EVAL.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_api::shards::ShardId;
use quorate_keyspace::scripts::{SEEN_BYTES_MAX, SHA_DIGITS};

use super::group_set::GroupSet;

pub(super) type Sha = [u8; SHA_DIGITS];

/// As much as a group keeps of the scripts that come with EVAL.
const SCRIPTS_MAX: usize = 500;
const BYTES_MAX: usize = 16 * 1024 * 1024;

struct Script {
    body: Bytes,
    mark_cached: GroupSet,
    /// It was used since it got its place in the order.
    is_used: bool,
}

#[derive(Default)]
pub(super) struct ScriptCache {
    by_sha: BTreeMap<Sha, Script>,
    /// Saves hashing for clients that always send the body.
    by_body: BTreeMap<Bytes, Sha>,
    /// The oldest is forgotten first, unless it was used.
    order: VecDeque<Sha>,
    bytes: usize,
}

impl ScriptCache {
    /// A client has sent `body`.
    pub(super) fn remember(&mut self, body: &[u8]) {
        if let Some(script) = self.by_body.get(body).and_then(|sha| self.by_sha.get_mut(sha)) {
            // This may be the answer to a NOSCRIPT, so any group may have forgotten it.
            (script.mark_cached, script.is_used) = (GroupSet::default(), true);
        } else if body.len() <= SEEN_BYTES_MAX {
            while self.order.len() >= SCRIPTS_MAX || self.bytes + body.len() > BYTES_MAX {
                self.pass_oldest();
            }
            let (sha, body) = (quorate_script::sha1_hex(body), Bytes::copy_from_slice(body));
            // Two bodies can be made to have one SHA-1. The first stays, as in a group.
            if !self.by_sha.contains_key(&sha) {
                self.bytes += body.len();
                self.order.push_back(sha);
                self.by_body.insert(body.clone(), sha);
                self.by_sha
                    .insert(sha, Script { body, mark_cached: GroupSet::default(), is_used: false });
            }
        }
    }

    fn pass_oldest(&mut self) {
        let Some(sha) = self.order.pop_front() else { return };
        if self.by_sha.get_mut(&sha).is_some_and(|it| std::mem::take(&mut it.is_used)) {
            self.order.push_back(sha);
        } else if let Some(Script { body, .. }) = self.by_sha.remove(&sha) {
            self.bytes -= body.len();
            self.by_body.remove(&body);
        }
    }

    /// The script that the argument `sha` names, if it is known here and `shard` may lack it.
    pub(super) fn lacking(&mut self, shard: ShardId, sha: &[u8]) -> Option<(Sha, Bytes)> {
        let mut sha = Sha::try_from(sha).ok()?;
        sha.make_ascii_lowercase();
        let script = self.by_sha.get_mut(&sha)?;
        script.is_used = true;
        (!script.mark_cached.has(shard)).then(|| (sha, script.body.clone()))
    }

    /// `shard` has run the script from its body, and so keeps it.
    pub(super) fn mark_cached(&mut self, shard: ShardId, sha: &Sha) {
        self.by_sha.get_mut(sha).into_iter().for_each(|script| script.mark_cached.add(shard));
    }
}

#[cfg(test)]
mod tests {
    use quorate_script::sha1_hex;

    use super::*;

    #[test]
    fn a_script_in_use_outlasts_any_number_of_others() {
        let (mut scripts, sha) = (ScriptCache::default(), sha1_hex(b"return 1"));
        scripts.remember(b"return 1");
        for number in 0..3 * SCRIPTS_MAX {
            let padding = if number % 50 == 0 { SEEN_BYTES_MAX - 4 } else { 0 };
            scripts.remember(format!("{number}{}", " ".repeat(padding)).as_bytes());
            assert!(scripts.lacking(ShardId(2), &sha).is_some());
            assert!(scripts.by_body.len() <= SCRIPTS_MAX && scripts.bytes <= BYTES_MAX);
        }
        assert!(scripts.lacking(ShardId(2), &sha1_hex(b"1")).is_none());
    }
}
