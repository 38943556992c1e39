//! Tests that a shard receives the root group's users, functions and settings, and never reverts to
//! an older version of them.

use quorate_api::functions::{Definition, Library, RestorePolicy};

use super::*;
use crate::system::functions::put_command;
use crate::testing::{TestKeyspace, audit, records};

fn bulk(play: &mut TestKeyspace, words: &[&[u8]]) -> Vec<u8> {
    let reply = play.apply(&Vec::from_iter(words.iter().map(|word| word.to_vec())));
    let Reply::Bulk(bytes) = reply else { panic!("{reply:?}") };
    bytes.into()
}

fn difference(root: &mut TestKeyspace, shard: &mut TestKeyspace) -> Vec<u8> {
    bulk(root, &[b"SHARED.DIFF", &bulk(shard, &[b"SHARED.LIST"])])
}

/// Applies `difference`, and returns up to which revision the shard has every change.
fn apply(shard: &mut TestKeyspace, difference: Vec<u8>) -> u64 {
    let reply = shard.apply(&[b"SHARED.COPY".to_vec(), difference]);
    assert_eq!(reply, Reply::Int(shard.keyspace.copied_revision().cast_signed()));
    shard.keyspace.copied_revision()
}

/// Copies until the shard has everything. Returns how many rounds that took.
fn catch_up(root: &mut TestKeyspace, shard: &mut TestKeyspace) -> usize {
    let mut rounds = 0;
    while shard.keyspace.copied_revision() < root.keyspace.shared_revision() {
        let difference = difference(root, shard);
        apply(shard, difference);
        rounds += 1;
    }
    let [root, shard] = [&root.keyspace, &shard.keyspace];
    for prefix in prefixes() {
        let of = |engine| records(engine, prefix.as_slice());
        assert_eq!(of(root.engine()), of(shard.engine()));
    }
    let versions = |users: &quorate_api::acl::Users| {
        Vec::from_iter(users.iter().map(|known| (known.name.clone(), known.acl_version)))
    };
    assert_eq!(versions(root.users()), versions(shard.users()));
    assert_eq!(*shard.users(), users::load(shard.engine()).unwrap());
    assert_eq!(root.key_events(), shard.key_events());
    assert_eq!(root.eviction_settings(), shard.eviction_settings());
    assert_eq!(root.caches(), shard.caches());
    audit(shard);
    rounds
}

fn put_user(root: &mut TestKeyspace, name: &str, rules: &str) {
    let changed = root.keyspace.users().record(name.as_bytes()).map_or(0, |known| known.changed);
    let words = ["ACL.PUT", name, &changed.to_string(), "0", rules];
    assert_eq!(root.apply(&words.map(|word| word.as_bytes().to_vec())), Reply::Ok);
}

#[test]
fn a_shard_copies_the_cache_list_and_its_removal() {
    let (mut root, mut shard) = (TestKeyspace::in_format(5), TestKeyspace::in_format(5));
    shard.say("MSET cache:1 v job v");
    for (change, cached) in [("CACHE.ADD 0 cache:", 1), ("CACHE.REMOVE FORCE 0 cache:", 2)] {
        root.run(change);
        assert_eq!(catch_up(&mut root, &mut shard), 1);
        shard.entry(|keyspace| keyspace.housekeep(64, 64).unwrap());
        assert_eq!(shard.keyspace.store.system.databases.get().cache_tally(0).keys, cached);
    }
}

#[test]
fn a_format_4_shard_rejects_a_root_update_with_cache_prefixes_and_eviction_policy() {
    let (mut root, mut shard) = (TestKeyspace::in_format(5), TestKeyspace::in_format(4));
    root.run("CACHE.ADD 0 cache:");
    root.run("EVICTION.SET maxmemory-policy allkeys-lru");
    let difference = difference(&mut root, &mut shard);
    assert!(shard.apply(&[b"SHARED.COPY".to_vec(), difference]).is_error());
    assert!(shard.keyspace.caches().is_empty() && !shard.keyspace.eviction_policy().evicts());
}

#[test]
fn a_shard_copies_each_user_function_and_setting_change_from_the_root_group() {
    let (mut root, mut shard) = (TestKeyspace::in_format(4), TestKeyspace::in_format(4));
    put_user(&mut root, "root", "on role:root");
    put_user(&mut root, "ann", "on +get");
    let functions = vec![Definition { name: "f".into(), description: None, flags: "".into() }];
    let library = Library { name: "l".into(), sha: [b'0'; 40], code: "code".into(), functions };
    root.apply(&Vec::from_iter(
        put_command(RestorePolicy::Append, &[library]).into_iter().map(Vec::from),
    ));
    assert_eq!(catch_up(&mut root, &mut shard), 1);
    assert!(shard.keyspace.code().function(b"f").unwrap().is_some());
    let changes = [
        "ACL.ROLES 0 ENABLE",
        "KEY.EVENTS KEA",
        "EVICTION.SET maxmemory-policy allkeys-lfu",
        "ACL.DELETE ann",
        "FUNCTION.DELETE l",
    ];
    for change in changes {
        assert!(matches!(root.run(change), Reply::Ok | Reply::Int(1)), "{change}");
        assert_eq!(catch_up(&mut root, &mut shard), 1, "{change}");
    }
    assert!(shard.keyspace.usage().is_some());
    root.say("SET k v");
    assert_eq!(catch_up(&mut root, &mut shard), 0);
}

#[test]
fn many_users_are_copied_in_several_entries() {
    let (mut root, mut shard) = (TestKeyspace::in_format(4), TestKeyspace::in_format(4));
    let rules = format!("on ~{}", "k".repeat(15_000));
    (0..150).for_each(|number| put_user(&mut root, &format!("user{number}"), &rules));
    assert_eq!(catch_up(&mut root, &mut shard), 3);
}

#[test]
fn a_shard_ignores_a_late_or_outdated_update_from_the_root_group() {
    let [mut root, mut behind, mut shard] = [4; 3].map(TestKeyspace::in_format);
    for root in [&mut root, &mut behind] {
        put_user(root, "ann", "on +@all");
    }
    put_user(&mut root, "ann", "off");
    let first = difference(&mut root, &mut shard);
    // `late` is computed while the shard has no users yet, so it does not delete the user.
    root.say("ACL.DELETE ann");
    let late = difference(&mut root, &mut shard);
    let whole = apply(&mut shard, first);
    assert_eq!(apply(&mut shard, late), whole);
    let older = difference(&mut behind, &mut shard);
    assert_eq!(apply(&mut shard, older), whole);
    assert!(!shard.keyspace.users().get(b"ann").unwrap().user.is_on());
    assert_eq!(catch_up(&mut root, &mut shard), 1);
}
