//! Tests the memory quotas of namespaces, and the memory that is reserved for versioned keys.

use std::time::Duration;

use quorate_api::quota::QUOTAS_FORMAT;
use quorate_engine::EngineKind;
use quorate_sim::observe::HashFrequency;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use super::{
    SECOND, administer, assert_reply, await_format, replies, settle, split_off, text, unsharded,
};
use crate::growth_faults::growable;
use crate::healing::order;
use crate::memory::{LIMIT, is_oom};
use crate::sim::Sim;

/// Writes a value of about 1/16 MiB.
const PRODUCE: &str = "SETRANGE KEY 65000 x";
/// Writes the same value after a deletion. A script that has already written may use the reserve
/// above the memory limit, which exists for queue workers.
const WORK: &str = "EVAL redis.call('DEL',KEYS[1]);redis.call('SETRANGE',KEYS[1],65000,'x') 1 KEY";

fn cluster(shards: u16, limit: u64, policy: &str) -> Sim {
    let mut sim = growable(1, EngineKind::Memory, shards, move |_, config| {
        config.max_memory_bytes = limit;
        config.segment_bytes = 16 << 20;
        config.snapshot_log_bytes = 1 << 30;
        config.scrub_every = Duration::from_hours(24);
    });
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    sim.until("the cluster format permits quotas", |sim| {
        sim.statuses().iter().all(|status| status.format >= QUOTAS_FORMAT)
    });
    assert_reply(&mut sim, &format!("CONFIG SET maxmemory-policy {policy}"), "OK");
    sim
}

#[track_caller]
fn set_quota(sim: &mut Sim, arguments: &str) {
    administer(sim, &format!("QUOTA {arguments}"));
    sim.run_for(SECOND);
}

/// Sends `command` for `count` keys with `prefix`, and returns the number of accepted commands. All
/// other commands must fail with OOM.
fn accepted(sim: &mut Sim, command: &str, prefix: &str, count: u64) -> usize {
    let is_accepted = |number: &u64| {
        let line = command.replace(" KEY", &format!(" {prefix}{number}"));
        let (reply, _) = sim.ask(1 + number % 3, &Vec::from_iter(line.split(' ')));
        assert!(is_oom(&reply) || !matches!(reply, Frame::Error(_)), "{line}: {reply:?}");
        !is_oom(&reply)
    };
    (0..count).filter(is_accepted).count()
}

#[track_caller]
fn assert_near(count: usize, expected: usize) {
    assert!(count.abs_diff(expected) <= 2, "{count} values instead of about {expected}");
}

fn info(sim: &mut Sim) -> String {
    sim.run_for(2 * SECOND);
    replies(sim, 1, "INFO everything | INFO shards").concat()
}

#[test]
fn a_namespace_at_its_quota_rejects_plain_writes_but_not_scripts_that_delete_first() {
    for (limit, policy) in
        [(u64::MAX, "noeviction"), (8 * LIMIT, "noeviction"), (8 * LIMIT, "volatile-lru")]
    {
        let sim = &mut cluster(1, limit, policy);
        split_off(sim, "0/q:");
        assert_reply(sim, "SET page cached EX 9999", "OK");
        set_quota(sim, "2mb 0/q:");
        assert_near(accepted(sim, PRODUCE, "q:", 40), 32);
        let error = replies(sim, 2, "LPUSH q:jobs job").concat();
        assert!(error.starts_with("-OOM command not allowed when used memory > 'maxmemory'."));
        assert!(error.contains("quota"), "{error}");
        assert_near(accepted(sim, WORK, "q:result", 80), 63);
        assert_eq!(accepted(sim, PRODUCE, "other", 40), 40);
        assert_reply(sim, "GET page", "cached");
        let info = info(sim);
        assert!(info.contains("quota_state:full") && !info.contains("memory-full"), "{info}");
        set_quota(sim, "NONE 0/q:");
        assert_eq!(accepted(sim, PRODUCE, "q:later", 3), 3);
    }
}

#[test]
fn a_cache_evicts_only_its_own_keys_at_its_quota() {
    for limit in [u64::MAX, 8 * LIMIT] {
        let sim = &mut cluster(1, limit, "allkeys-lru");
        split_off(sim, "0/c:");
        assert_eq!(accepted(sim, PRODUCE, "other", 40), 40);
        for (quota, kept) in [("8mb", 126), ("1mb", 15)] {
            set_quota(sim, &format!("{quota} 0/c:"));
            assert_eq!(accepted(sim, PRODUCE, "c:", 160), 160);
            assert!(info(sim).contains("quota_state:evicting"));
            assert_near(replies(sim, 1, "KEYS c:*")[0].split(' ').count(), kept);
        }
        assert_eq!(replies(sim, 1, "KEYS other*")[0].split(' ').count(), 40);
    }
}

#[test]
fn a_quota_survives_splits_and_restarts_and_is_divided_by_slots() {
    let sim = &mut cluster(1, u64::MAX, "noeviction");
    split_off(sim, "0/q:");
    set_quota(sim, "2mb 0/q:");
    split_off(sim, "0/q:inner:");
    administer(sim, "NAMESPACE 2 0/q:");
    settle(sim, 4);
    (1..=3).for_each(|number| sim.stop(number, KillMode::Power));
    (1..=3).for_each(|number| sim.start(number));
    sim.run_for(10 * SECOND);
    assert_near(accepted(sim, PRODUCE, "q:{a}", 40), 16);
    assert!(info(sim).contains("quota_state:full"));
    assert_near(accepted(sim, PRODUCE, "q:{b}", 40), 16);
    assert_eq!(accepted(sim, PRODUCE, "q:inner:", 40), 40);
}

#[track_caller]
fn assert_refused(sim: &mut Sim, command: &str, advice: &str) {
    let reply = text(&order(sim, command));
    assert!(reply.starts_with("-REFUSED") && reply.contains(advice), "{command}: {reply}");
}

#[test]
fn a_quota_that_cannot_apply_is_refused_with_advice() {
    let sim = &mut cluster(2, u64::MAX, "noeviction");
    split_off(sim, "3/");
    assert_refused(sim, "QUOTA 1gb 3/a*", "`quorate shard split --database 3 --prefix 'a*'`");
    assert_refused(sim, "QUOTA 1gb 0/a", "already spread");
    assert_refused(sim, "QUOTA 1gb 3/ 4/", "separately");
    assert_refused(sim, "QUOTA 200 3/", "at least 1mb");
    assert_refused(sim, "QUOTA NONE 4/", "no namespace has database 4");
    assert_refused(&mut unsharded(1, EngineKind::Disk), "QUOTA 1gb 3/", "disk engine");

    let sim = &mut growable(1, EngineKind::Memory, 0, |_, config| {
        config.formats.highest = QUOTAS_FORMAT - 1;
    });
    await_format(sim);
    split_off(sim, "3/");
    assert_refused(sim, "QUOTA 1gb 3/", "upgrade all members");
}

#[test]
fn an_etcd_lease_shrinks_the_reserve_above_a_quota_but_not_the_quota() {
    for shards in [0, 2] {
        let sim = &mut cluster(shards, LIMIT, "noeviction");
        assert_eq!(accepted(sim, "VKV.LEASE GRANT 9999 ID 7", "", 1), 1);
        assert_reply(sim, "SET first key", "OK");
        sim.run_for(SECOND);
        assert_near(accepted(sim, PRODUCE, "k", 140), 128);
        assert!(accepted(sim, WORK, "result", 80) < 80);
        assert_eq!(accepted(sim, "VKV.LEASE REVOKE 7", "", 1), 1);
        sim.run_for(SECOND);
        assert_near(accepted(sim, WORK, "more", 20), 8);
    }
}

#[test]
fn versioned_keys_can_use_a_bounded_reserve_after_redis_keys_have_filled_memory() {
    let put = format!("VKV.PUT KEY {}", "v".repeat(30_000));
    for (shards, policy) in
        [(0, "noeviction"), (2, "noeviction"), (0, "volatile-lru"), (2, "volatile-lru")]
    {
        let sim = &mut cluster(shards, LIMIT, policy);
        assert!(accepted(sim, PRODUCE, "k", 150) < 150);
        sim.run_for(SECOND);
        assert_eq!(accepted(sim, "VKV.LEASE GRANT 9999", "", 3), 3, "{shards} {policy}");
        sim.run_for(SECOND);
        assert!((20..80).contains(&accepted(sim, WORK, "result", 80)), "{shards} {policy}");
        let stored = accepted(sim, &put, "v", 80);
        assert!((7..80).contains(&stored), "{shards} {policy}: {stored}");
        assert_eq!(accepted(sim, PRODUCE, "more", 3), 0, "{shards} {policy}");
    }
}
