//! Tests which commands work within a namespace, across namespaces, and on a cache.

use quorate_api::namespace::NAMESPACES_FORMAT;
use quorate_api::{OwnedCall, Reply};
#[cfg(feature = "planted-bugs")]
use quorate_consensus::planted::PlantedBug;
use quorate_engine::EngineKind;

use super::{
    SECOND, administer, assert_cross_slot, assert_reply, replies, settle, split_off, text,
    unsharded,
};
use crate::growth_faults::growable;
use crate::healing::order;
use crate::sim::Sim;
use crate::splits::answer;

/// Creates a cluster in which the prefix `a:` and the databases 3 and 4 form namespace 2. The
/// default namespace has a single shard.
fn with_namespace(seed: u64) -> Sim {
    let mut sim = unsharded(seed, EngineKind::Memory);
    split_off(&mut sim, "0/a: 3/ 4/");
    sim
}

#[test]
fn a_request_may_combine_any_keys_of_one_namespace_but_not_of_two() {
    let sim = &mut with_namespace(1);
    for (pipeline, expected) in [
        ("MSET a:1 1 a:2 2 | RENAME a:2 a:3 | GET a:3", "2"),
        ("MSET x 1 y 2 | MOVE y 1", "1"),
        ("WATCH a:3 | MULTI | INCR a:1 | SELECT 3 | INCR n | EXEC", "2 OK 1"),
        ("COPY a:1 copy DB 3 | SWAPDB 3 4 | SELECT 4 | GET copy", "2"),
        ("SWAPDB 1 2 | SELECT 2 | GET y", "2"),
    ] {
        assert_reply(sim, pipeline, expected);
    }
    for (pipeline, detail) in [
        ("MSET a:1 9 x 9", "key \"a:1\" of namespace 2"),
        ("RENAME a:1 x", "key \"x\" of the default namespace"),
        ("MSET a:{t} 9 {t} 9", "a separate request for each namespace"),
        ("MULTI | SET a:1 9 | SET x 9 | EXEC", "key \"a:1\" of namespace 2"),
        ("WATCH a:1 | MULTI | SET x 9 | EXEC", "key \"x\" of the default namespace"),
        ("MOVE x 3", "key \"x\" of namespace 2"),
        ("COPY a:1 x REPLACE", "key \"x\" of the default namespace"),
        ("SWAPDB 0 1", "databases 0 and 1"),
        ("SWAPDB 1 3", "databases 1 and 3"),
        ("MULTI | SET x 9 | FLUSHALL | EXEC", "works on all shards"),
    ] {
        assert_cross_slot(sim, pipeline, detail);
    }
    assert_reply(sim, "MGET a:1 x none a:3", "2 1 nil 2");
    assert_reply(sim, "DEL a:1 x none", "2");
}

#[test]
fn keys_dbsize_and_flushdb_cover_all_namespaces_or_fail_rather_than_run_partially() {
    let sim = &mut with_namespace(2);
    assert_reply(sim, "SET a:1 v | RANDOMKEY", "a:1");
    assert_reply(sim, "SET x v | DBSIZE", "2");
    assert_reply(sim, "KEYS a*", "a:1");
    assert_reply(sim, "MULTI | GET a:1 | KEYS a:* | EXEC", "v a:1");
    assert_reply(sim, "EVAL return(redis.call('KEYS','x*')) 1 y", "x");
    assert_reply(sim, "SELECT 3 | MULTI | SET k v | DBSIZE | FLUSHDB | EXEC", "OK 1 OK");
    for command in ["KEYS a*", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB"] {
        assert_cross_slot(sim, &format!("MULTI | GET a:1 | {command} | EXEC"), "all shards");
    }
    assert_cross_slot(sim, "EVAL return(redis.call('DBSIZE')) 1 a:1", "the default namespace");
    assert_reply(sim, "SELECT 3 | SET k v | SELECT 0 | FLUSHDB | EXISTS a:1 x", "0");
    assert_reply(sim, "SELECT 3 | DBSIZE", "1");
}

#[test]
fn scripts_use_undeclared_keys_and_can_be_loaded_in_a_transaction() {
    let sim = &mut with_namespace(3);
    let script = "return(redis.call('INCR',ARGV[1]))";
    let loaded = replies(sim, 2, &format!("MULTI | SET a:1 v | SCRIPT LOAD {script} | EXEC"));
    let Some(sha) = loaded[3].strip_prefix("OK ") else { panic!("SCRIPT LOAD: {loaded:?}") };
    assert_reply(sim, &format!("EVALSHA {sha} 1 a:1 a:undeclared"), "1");
    assert_reply(sim, &format!("EVALSHA {sha} 1 x undeclared"), "1");
    assert_reply(sim, &format!("EVAL {script} 0 undeclared"), "2");
    assert_reply(sim, &format!("SELECT 3 | EVAL {script} 0 undeclared | GET undeclared"), "1");
    assert_cross_slot(sim, &format!("EVAL {script} 0 a:1"), "runs in the default namespace");
}

fn leave_namespace(seed: u64) {
    let sim = &mut with_namespace(seed);
    for call in ["redis.pcall(", "pcall(redis.call,", "redis.call("] {
        let script = format!("redis.call('INCR',KEYS[1]);{call}'INCR',ARGV[1]);return(1)");
        for (own, foreign) in [("x", "a:1"), ("a:1", "x")] {
            let detail = format!("accesses key \"{foreign}\"");
            assert_cross_slot(sim, &format!("EVAL {script} 1 {own} {foreign}"), &detail);
            assert_reply(sim, "DBSIZE", "0");
        }
    }
}

#[test]
fn a_script_that_leaves_its_namespace_writes_nothing_even_under_pcall() {
    leave_namespace(1);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_script_that_writes_outside_its_namespace_is_found() {
    super::assert_found(PlantedBug::ScriptLeavesNamespace, 1, leave_namespace);
}

#[test]
fn a_sharded_cache_namespace_accepts_cross_slot_writes_only_if_unconditional() {
    let sim = &mut unsharded(4, EngineKind::Memory);
    administer(sim, "NAMESPACE 2 0/c:");
    settle(sim, 3);
    // The two tags are in different halves of the slots.
    let mset = "MSET c:{k0} 1 c:{k2} 2";
    assert_cross_slot(sim, mset, "same slot");
    administer(sim, "CACHE ADD 0/c:");
    settle(sim, 3);
    assert_reply(sim, mset, "OK");
    assert_reply(sim, "MGET c:{k0} c:{k2}", "1 2");
    let django = "MULTI | MSET c:{k0} 3 c:{k2} 4 | EXPIRE c:{k0} 99 | EXPIRE c:{k2} 99 | EXEC";
    assert_reply(sim, django, "OK 1 1");
    for (pipeline, detail) in [
        ("MSETNX c:{k0} 9 c:{k2} 9", "same slot"),
        ("MSET c:{k0} 9 x 9", "the default namespace"),
        ("MULTI | SET c:{k0} 9 XX | SET c:{k2} 9 | EXEC", "same slot"),
        ("MULTI | INCR c:{k0} | SET c:{k2} 9 | EXEC", "same slot"),
        ("WATCH c:{k0} | MULTI | SET c:{k0} 9 | SET c:{k2} 9 | EXEC", "same slot"),
    ] {
        assert_cross_slot(sim, pipeline, detail);
    }
    assert_reply(sim, "MGET c:{k0} c:{k2}", "3 4");
    assert_reply(sim, "PERSIST c:{k0}", "1");
    assert_reply(sim, "PERSIST c:{k2}", "1");
    assert_reply(sim, "MULTI | DEL c:{k0} c:{k2} c:none | EXEC", "2");
    assert_reply(sim, "MSET k0 1 k2 2", "OK");
}

/// Submits an EVICT command like that of a leader that has chosen the keys to evict just before a
/// prefix was removed from the cache list.
fn evict_late(seed: u64) {
    let sim = &mut unsharded(seed, EngineKind::Memory);
    assert_reply(sim, "CONFIG SET maxmemory-policy allkeys-lru | MSET a:1 v c:1 v", "OK");
    administer(sim, "CACHE ADD 0/a: 0/c:");
    administer(sim, "CACHE REMOVE 0/a:");
    let mut session = sim.node(sim.leader().unwrap()).open_scoped();
    let evict = OwnedCall::new(["EVICT", &u64::MAX.to_string(), "a:1", "c:1"]).unwrap();
    session.submit(evict.as_call());
    assert_eq!(answer(sim, session), Ok(Reply::Int(1)), "EVICT must delete only the cache key");
    assert_reply(sim, "MGET a:1 c:1", "v nil");
}

#[test]
fn a_key_chosen_for_eviction_is_kept_if_its_prefix_is_no_longer_a_cache() {
    evict_late(1);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn an_eviction_that_ignores_the_cache_list_is_found() {
    super::assert_found(PlantedBug::EvictIgnoresCacheList, 1, evict_late);
}

#[test]
fn namespaces_and_caches_are_refused_below_their_cluster_format() {
    for shards in [0, 1] {
        let sim = &mut growable(5, EngineKind::Memory, shards, |_, config| {
            config.formats.highest = NAMESPACES_FORMAT - 1;
        });
        sim.run_for(2 * SECOND);
        for command in ["NAMESPACE 1 0/a:", "NAMESPACE 2 3/", "CACHE ADD 0/c:"] {
            let reply = text(&order(sim, command));
            let is_refused = reply.starts_with("-REFUSED") && reply.contains("upgrade");
            assert!(is_refused, "{command} with {shards} shards should be refused: {reply}");
        }
        administer(sim, "GROW 2");
        settle(sim, 2);
    }
}
