//! Tests that a queue beside a full cache keeps its jobs and accepts writes, in a sharded cluster
//! with a cache list.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_sim::observe::HashFrequency;
use quorate_sim::world::KillMode;

use super::{SECOND, administer, assert_reply, await_format, text};
use crate::growth_faults::growable;
use crate::healing::order;
use crate::memory::LIMIT;
use crate::sim::Sim;
use crate::splits::layout;

const VALUE_BYTES: u64 = 50_000;
/// The number of values that fill a node.
const VALUES_MAX: u64 = LIMIT / VALUE_BYTES;

/// Starts three nodes on which only keys with the prefix `c:` may be evicted.
fn with_cache_list(shards: u16, policy: &str) -> Sim {
    let mut sim = growable(1, EngineKind::Memory, shards, |_, config| {
        config.max_memory_bytes = LIMIT;
        config.segment_bytes = 16 << 20;
        config.snapshot_log_bytes = 1 << 30;
        config.scrub_every = Duration::from_hours(24);
    });
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    await_format(&mut sim);
    administer(&mut sim, "CACHE ADD 0/c:");
    assert_reply(&mut sim, &format!("CONFIG SET maxmemory-policy {policy}"), "OK");
    sim
}

/// Writes a value with a TTL, so that only the cache list can protect the key.
#[track_caller]
fn write(sim: &mut Sim, key: &str) {
    assert_reply(sim, &format!("SETRANGE {key} {VALUE_BYTES} x | EXPIRE {key} 9999"), "1");
}

fn write_many(sim: &mut Sim, prefix: &str, count: u64) {
    for number in 0..count {
        write(sim, &format!("{prefix}{number}"));
    }
}

#[track_caller]
fn assert_all_exist(sim: &mut Sim, prefix: &str, count: u64) {
    let keys = Vec::from_iter((0..count).map(|number| format!("{prefix}{number}")));
    assert_reply(sim, &format!("EXISTS {}", keys.join(" ")), &count.to_string());
}

#[test]
fn a_queue_next_to_a_full_cache_gets_no_error_during_namespace_splits() {
    for policy in ["allkeys-lru", "volatile-lru"] {
        let sim = &mut with_cache_list(0, policy);
        write_many(sim, "q:", VALUES_MAX / 8);
        let mut jobs = 0_u64;
        for (command, shards) in [("NAMESPACE 1 0/q:", 2), ("NAMESPACE 2 0/c:", 4)] {
            write_many(sim, &format!("c:{shards}:"), VALUES_MAX);
            administer(sim, command);
            let deadline = sim.world.now() + 60 * SECOND;
            while layout(sim).map.count() < shards {
                assert!(sim.world.now() < deadline, "{command} does not finish under {policy}");
                jobs += 1;
                assert_reply(sim, "RPUSH q:jobs job", &jobs.to_string());
                write(sim, &format!("c:{jobs}"));
                sim.run_for(SECOND / 20);
            }
        }
        write_many(sim, "c:last:", VALUES_MAX);
        assert_all_exist(sim, "q:", VALUES_MAX / 8);
        assert_reply(sim, "LLEN q:jobs", &jobs.to_string());
    }
}

#[test]
fn non_cache_writes_evict_another_shards_cache_keys_while_a_full_node_is_down() {
    // Under this policy, the queue's share of memory does not depend on the age of the cache keys.
    let sim = &mut with_cache_list(2, "allkeys-random");
    write_many(sim, "c:{a}", VALUES_MAX);
    sim.run_for(2 * SECOND);
    sim.stop(3, KillMode::Power);
    sim.run_for(10 * SECOND);
    write_many(sim, "q:{b}", VALUES_MAX * 2 / 3);
    assert_all_exist(sim, "q:{b}", VALUES_MAX * 2 / 3);
}

#[test]
fn splits_are_refused_if_memory_cannot_hold_two_copies_of_the_non_cache_keys() {
    let sim = &mut with_cache_list(1, "allkeys-lru");
    write_many(sim, "q:", VALUES_MAX * 2 / 3);
    write_many(sim, "c:", 1);
    sim.run_for(2 * SECOND);
    for command in ["NAMESPACE 1 0/q:", "GROW 2 FORCE", "SPLIT 0-99"] {
        let reply = text(&order(sim, command));
        assert!(reply.contains("even if all cache keys are evicted"), "{command}: {reply}");
    }
}
