//! Checks that no Raft group holds a key outside the slots that its own state records as owned
//! (`docs/decisions/0071`).
//!
//! A read that the wrong shard serves changes no state. However, the read misses the key, which the
//! history checks detect. After a split, keys that belong to the other shard are hidden until their
//! cleanup has finished, so this check then finds any key that the cleanup missed.

use quorate_api::shards::{ShardId, Slots};
use quorate_api::slot::slot;
use quorate_api::{OwnedCall, Reply};
use quorate_keyspace::{Budget, Keyspace, Read};

use super::violation::Violation;

/// Judges a state of `group`, which has these `slots` there.
pub fn check(group: ShardId, slots: &Slots, state: &Keyspace) -> Option<Violation> {
    let wrong = |what: String| {
        Some(Violation::new("ownership", format!("at {} it has {what}", state.applied())))
    };
    let has_databases = group <= ShardId::FIRST && slots.count() > 0;
    if let Some(other) = state.databases().iter().find(|it| it.db != 0 && !has_databases) {
        return wrong(format!("keys in database {}", other.db));
    }
    let (frozen, all) = (state.freeze(), OwnedCall::new(["KEYS", "*"]).expect("a command"));
    let read = frozen.read(&Budget::of_memory(u64::MAX), 0, 0, all.spec, all.args.as_args());
    let Ok(Read::Reply(Reply::Array(keys))) = read else {
        return wrong(format!("no list of its keys: {read:?}"));
    };
    let is_own = |key: &Reply| matches!(key, Reply::Bulk(key) if slots.contains(slot(key)));
    wrong(format!("the key {:?}", keys.iter().find(|key| !is_own(key))?))
}
