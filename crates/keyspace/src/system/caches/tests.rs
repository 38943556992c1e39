//! Tests changes of the cache list, and how the list limits eviction.

use super::*;
use crate::testing::{TestKeyspace, audit, hex, records};

fn count(play: &mut TestKeyspace) {
    while play.keyspace.has_split_work() {
        play.entry(|keyspace| keyspace.housekeep(0, 500).unwrap());
    }
}

#[test]
fn cache_add_accumulates_prefixes_and_only_a_forced_remove_empties_the_list() {
    let mut play = TestKeyspace::in_format(5);
    play.run("CACHE.ADD 3 \"\"");
    play.run("CACHE.ADD 0 c: 0 c:");
    play.say("SET c:1 v");
    let too_many: String = (1..PREFIXES_MAX).map(|number| format!(" 0 {number}")).collect();
    for wrong in ["ADD 16 a", "ADD 0 a 0", "REMOVE SAFE 0 c: 3 \"\"", &format!("ADD{too_many}")] {
        assert!(play.run(&format!("CACHE.{wrong}")).is_error(), "{wrong}");
    }
    assert_eq!(play.run("CACHE.LIST"), Reply::bulk(b"\0\x02c:\x03\0"));
    let record = play.keyspace.store.system.databases.get().encode();
    assert_eq!(hex(&record[452..]), format!("20000000000100{:016x}{:016x}", 1, 0));

    assert_eq!(play.run("CACHE.REMOVE SAFE 0 c: 0 unlisted"), Reply::bulk(b"\x03\0"));
    play.run("CACHE.REMOVE FORCE 3 \"\"");
    assert!(records(play.keyspace.engine(), b"\x01\x2f").is_empty());
    assert_eq!(play.keyspace.store.system.databases.get().encode().len(), 452);
}

#[test]
fn evict_spares_a_key_that_has_left_the_cache_list() {
    let mut play = TestKeyspace::in_format(5);
    play.say("EVICTION.SET maxmemory-policy allkeys-lru");
    play.say("MSET a:1 v b:1 v job v");
    play.run("CACHE.ADD 0 a: 0 b:");
    assert!(play.keyspace.can_evict(), "writes must not fail while the keys are counted");
    play.run("CACHE.REMOVE SAFE 0 b:");
    assert_eq!(play.say(&format!("EVICT {} a:1 b:1 job", u64::MAX)), "1");
    count(&mut play);
    assert!(!play.keyspace.can_evict());
    audit(&play.keyspace);
}

#[test]
fn every_policy_finds_a_few_cache_keys_among_many_others() {
    let mut play = TestKeyspace::in_format(5);
    // The locks expire first, so `volatile-ttl` must give up its scan of the expiry index.
    for number in 0..5000 {
        play.run(&format!("SET lock:{number} v EX 10"));
    }
    for number in 0..20 {
        play.run(&format!("SET cache:{number} v EX 1000"));
    }
    play.run("CACHE.ADD 0 cache:");
    count(&mut play);
    let orders = ["lru", "lfu", "lrm", "random"].into_iter();
    let policies = orders.flat_map(|it| [format!("allkeys-{it}"), format!("volatile-{it}")]);
    for policy in policies.chain(["volatile-ttl".to_owned()]) {
        assert_eq!(play.say(&format!("EVICTION.SET maxmemory-policy {policy}")), "OK");
        let victims = play.keyspace.freeze().victims(1000, 1 << 20, 7).unwrap().keys;
        assert!(!victims.is_empty(), "{policy}");
        assert!(victims.iter().all(|(_, key)| key.starts_with(b"cache:")), "{policy}");
    }
}

#[test]
fn evictable_bytes_exclude_non_cache_keys_even_before_the_cache_key_count_finishes() {
    let mut play = TestKeyspace::in_format(5);
    play.say("EVICTION.SET maxmemory-policy allkeys-random");
    play.say("MSET c:1 v job:1 v job:2 v job:3 v");
    play.run("CACHE.ADD 0 c:");
    let while_counting = play.keyspace.freeze().bytes_by_coldness(0, 7).unwrap();
    count(&mut play);
    assert!(while_counting[0] > 0);
    assert_eq!(while_counting, play.keyspace.freeze().bytes_by_coldness(0, 7).unwrap());
}

#[test]
fn a_cache_key_without_a_ttl_counts_as_non_evictable_only_under_a_volatile_policy() {
    let mut play = TestKeyspace::in_format(5);
    play.run("CACHE.ADD 0 c:");
    for key in ["job", "c:lasting", "c:expiring"] {
        play.run(&format!("SETRANGE {key} 1000 v"));
    }
    play.run("EXPIRE c:expiring 1000");
    for (policy, keys) in [("allkeys-lru", 1), ("volatile-lru", 2)] {
        play.run(&format!("EVICTION.SET maxmemory-policy {policy}"));
        assert_eq!(play.keyspace.freeze().kept_bytes().unwrap() / 1000, keys, "{policy}");
    }
}
