//! Tests that the change stream reports every modification of a key, with a keyspace event, for all
//! commands in the command table.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::{CommandId, OwnedCall, Reply};
use quorate_engine::MemoryEngine;
use quorate_keyspace::{
    CLUSTER_FORMAT, Change, DbKey, EntryContext, KeyChange, Keyspace, ReadBudget, ReadOutcome,
    VERSIONED_KEYS,
};

use super::{SEED, TestRng, any_command, apply, call, number_of, timestamp_of};

fn seed() -> u64 {
    let seed = number_of(SEED, 1);
    println!("{SEED}={seed} cargo test -p quorate-keyspace --test all mirror changes");
    seed
}

fn listened_to() -> Keyspace {
    let mut keyspace = Keyspace::open(Box::new(MemoryEngine::new())).unwrap();
    keyspace.listen_to_all(true);
    keyspace
}

fn read(keyspace: &Keyspace, db: u8, words: &[&[u8]]) -> Reply {
    let OwnedCall { spec, args, .. } = OwnedCall::new(words).unwrap();
    match keyspace.read(&ReadBudget::of_an_entry(), 0, db, spec, args.as_args()).unwrap() {
        ReadOutcome::Reply(reply) => reply,
        ReadOutcome::NeedsTimestamp(_) => unreachable!("the read has the time of the last entry"),
    }
}

/// Returns everything that a client can read of a key: its content and its expiry.
fn content(keyspace: &Keyspace, (db, key): &DbKey) -> [Reply; 2] {
    [&b"KV.CONTENT"[..], b"PEXPIRETIME"].map(|name| read(keyspace, *db, &[name, key]))
}

fn state(keyspace: &Keyspace) -> BTreeMap<DbKey, [Reply; 2]> {
    let mut all = BTreeMap::new();
    for db in keyspace.databases().iter().map(|figures| figures.db) {
        let Reply::Array(keys) = read(keyspace, db, &[b"KEYS", b"*"]) else { unreachable!() };
        for key in keys {
            let Reply::Bulk(key) = key else { unreachable!() };
            let key = (db, key[..].into());
            all.insert(key.clone(), content(keyspace, &key));
        }
    }
    all
}

/// The changes since the last call, without those of versioned keys.
fn changes_in_databases(keyspace: &mut Keyspace) -> Vec<Change> {
    let mut changes = keyspace.take_changes();
    changes.retain(|change| change.record().is_none_or(|(db, _)| *db != VERSIONED_KEYS.0));
    changes
}

#[test]
fn replaying_the_change_feed_of_random_commands_reproduces_the_keyspace() {
    let (seed, mut keyspace) = (seed(), listened_to());
    // The keyspace as reconstructed from the change stream. `None` marks a key whose value must be
    // read again.
    let mut copy = BTreeMap::<DbKey, Option<[Reply; 2]>>::new();
    for index in 1..=600 {
        apply(&mut keyspace, seed, index);
        for change in changes_in_databases(&mut keyspace) {
            match change {
                Change::Key { kind: KeyChange::Event(_), .. } => {}
                Change::Key { key, kind: KeyChange::Removed | KeyChange::Expired, .. } => {
                    assert!(copy.remove(&key).is_some(), "entry {index} removes {key:?} twice");
                }
                Change::Key { key, .. } => drop(copy.insert(key, None)),
                Change::Flush { db, .. } => copy.retain(|key, _| key.0 != db),
                Change::Swap { dbs: [one, other], .. } => {
                    let swapped =
                        |db| [(one, other), (other, one)].into_iter().find(|it| it.0 == db);
                    let moved =
                        |((db, key), value)| ((swapped(db).map_or(db, |it| it.1), key), value);
                    copy = copy.into_iter().map(moved).collect();
                }
                Change::Snapshot | Change::Gap { .. } => panic!("entry {index}: {change:?}"),
            }
        }
        // Do not compare while an expired key awaits removal: reads already hide that key, but the
        // change stream has not reported it yet.
        if keyspace.next_expiry_ms().unwrap().is_some_and(|time| time <= keyspace.timestamp_ms())
            || !index.is_multiple_of(5)
        {
            continue;
        }
        let state = state(&keyspace);
        assert!(copy.keys().eq(state.keys()), "other keys after entry {index}");
        for (key, value) in &mut copy {
            let value = value.get_or_insert_with(|| content(&keyspace, key));
            assert!(*value == state[key], "{key:?} has changed unnoticed before entry {index}");
        }
    }
}

#[test]
fn every_write_of_a_key_emits_a_keyspace_event_for_that_key() {
    let (mut rng, mut keyspace) = (TestRng(seed()), listened_to());
    let all_events = OwnedCall::new(["KEY.EVENTS", "EA"]).unwrap();
    for index in 1..=6000 {
        keyspace.begin(EntryContext { index, timestamp_ms: timestamp_of(index), seed: rng.roll() });
        if index == 1 {
            keyspace.system_put(CLUSTER_FORMAT, vec![3].into()).unwrap();
            keyspace.apply(0, all_events.spec, all_events.args.as_args()).unwrap();
        }
        let spec = any_command(true, &mut rng);
        if spec.id != CommandId::KeyEvents {
            keyspace.apply(0, spec, call(spec, timestamp_of(index), &mut rng).as_args()).unwrap();
        }
        keyspace.finish().unwrap();
        let changes = changes_in_databases(&mut keyspace);
        let named = changes.iter().filter_map(|change| match change {
            Change::Key { key, kind: KeyChange::Event(_), .. } => Some(key),
            _ => None,
        });
        let named: BTreeSet<_> = named.collect();
        let silent = changes.iter().filter_map(Change::record).find(|key| !named.contains(key));
        assert_eq!(silent, None, "{} names no event: see src/events.rs", spec.name);
    }
}
