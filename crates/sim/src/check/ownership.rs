//! No Raft group holds a key outside the slots of its own record (`docs/decisions/0071`).
//!
//! A read that the wrong shard answers leaves no trace in a state. It finds nothing, which the
//! checks of the history notice. The foreign keys of a split are hidden until their removal has
//! ended, so whatever that has missed is found then.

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
