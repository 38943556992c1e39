//! Checks that no Raft group holds a key outside the set that its own state records as owned
//! (`docs/design/shards.md`).
//!
//! A read that the wrong shard serves changes no state. However, the read misses the key, which the
//! history checks detect. After a split, keys that belong to the other shard are hidden until their
//! cleanup has finished, so this check then finds any key that the cleanup missed.
//!
//! This module compares a key with every prefix instead of using the product's lookup, so that a
//! bug in that lookup cannot affect the check as well.

use quorate_api::limits::DATABASES;
use quorate_api::namespace::NamespaceId;
use quorate_api::shards::{KeySet, Slots};
use quorate_api::slot::slot;
use quorate_api::{OwnedCall, Reply};
use quorate_keyspace::{Keyspace, ReadBudget, ReadOutcome};

use super::violation::Violation;

/// Returns the slots that `owned` covers among the keys with the same longest prefix as `key`.
fn slots_at(owned: &KeySet, db: u8, key: &[u8]) -> Slots {
    let prefixes = owned.namespaces.prefixes().iter();
    let matching = prefixes.filter(|(it, _)| it.db() == db && key.starts_with(it.bytes()));
    let longest = matching.max_by_key(|(prefix, _)| prefix.bytes().len());
    if longest.map_or(NamespaceId::DEFAULT, |(_, namespace)| namespace) != owned.namespace {
        Slots::default()
    } else if longest.is_some() || db == 0 {
        owned.slots.clone()
    } else if owned.has_databases {
        Slots::all()
    } else {
        Slots::default()
    }
}

/// Describes the first prefix under which the slots of the two sets satisfy `is_wrong`. Every key
/// is assigned like its longest prefix in either table, so the prefixes represent all keys.
pub(super) fn compare(
    sets: [&KeySet; 2],
    is_wrong: impl Fn(&Slots, &Slots) -> bool,
) -> Option<String> {
    let mut starts = Vec::from_iter((0..DATABASES).map(|db| (db, &b""[..])));
    for set in sets {
        starts.extend(set.namespaces.prefixes().iter().map(|(it, _)| (it.db(), it.bytes())));
    }
    starts.into_iter().find_map(|(db, start)| {
        let [one, other] = sets.map(|set| slots_at(set, db, start));
        is_wrong(&one, &other).then(|| {
            format!("slots [{one}] and [{other}] of \"{}\" in database {db}", start.escape_ascii())
        })
    })
}

/// Checks that every visible key of `state` is in the set `owned`.
pub fn check(owned: &KeySet, state: &Keyspace) -> Option<Violation> {
    let (frozen, all) = (state.freeze(), OwnedCall::new(["KEYS", "*"]).expect("a command"));
    let others = state.databases().into_iter().map(|figures| figures.db).filter(|db| *db != 0);
    std::iter::once(0).chain(others).find_map(|db| {
        let wrong = |what: String| {
            let evidence = format!("at {}, database {db} has {what}", state.applied());
            Some(Violation::new("ownership", evidence))
        };
        let read =
            frozen.read(&ReadBudget::of_memory(u64::MAX), 0, db, all.spec, all.args.as_args());
        let Ok(ReadOutcome::Reply(Reply::Array(keys))) = read else {
            return wrong(format!("no list of its keys: {read:?}"));
        };
        if db != 0 && keys.is_empty() && !owned.has_databases && owned.namespaces.is_slots_only() {
            return wrong("a count of keys, although another group owns the database".to_owned());
        }
        let is_own = |key: &Reply| match key {
            Reply::Bulk(key) => slots_at(owned, db, key).contains(slot(key)),
            _ => false,
        };
        wrong(format!("the key {:?}, outside {owned:?}", keys.iter().find(|key| !is_own(key))?))
    })
}
