//! Tests per-node memory limits and eviction in sharded clusters whose nodes differ in their
//! replicas or limits. It also tests the detection of conditions that block a cluster's first
//! split.

use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_engine::EngineKind;
use quorate_node::Config;
use quorate_node::shards::NodeShardingRole;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::observe::HashFrequency;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::memory::{LIMIT, is_oom, limited_with_shards, send};
use crate::sim::{Sim, ok};

/// Hash tags of the first and of the second of two shards.
const TAGS: [&str; 2] = ["{b}", "{a}"];
const VALUE_BYTES: u64 = 100_000;

/// Creates three nodes with two shards, whose memory limits are these multiples of [`LIMIT`].
fn with_limits(times: [u64; 3]) -> Sim {
    let sim = Sim::of_three(1, EngineKind::Memory, 2, move |spec, config| {
        config.max_memory_bytes = LIMIT * times[usize::try_from(spec.number - 1).unwrap()];
        (config.segment_bytes, config.snapshot_log_bytes) = (16 << 20, 1 << 30);
        config.scrub_every = Duration::from_secs(86_400);
    });
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    sim
}

fn write(sim: &mut Sim, number: u64, key: &str) -> Frame {
    sim.ask(number, &["SETRANGE", key, &VALUE_BYTES.to_string(), "x"]).0
}

/// Writes through node `number` until a write fails with OOM. Returns the number of bytes accepted.
fn fill(sim: &mut Sim, number: u64, tags: &[&str]) -> u64 {
    let mut keys = (0..400).map(|n| format!("{}{n}", tags[n % tags.len()]));
    keys.position(|key| is_oom(&write(sim, number, &key))).unwrap() as u64 * VALUE_BYTES
}

#[test]
fn a_leader_refuses_writes_that_exceed_the_memory_of_the_fullest_node() {
    let mut sim = with_limits([1, 1, 1]);
    sim.group = ShardId(1);
    let leader = sim.leader().unwrap();
    // Cut the first shard's leader off from the second shard, so that its node stays nearly empty.
    for other in sim.cluster.hosts() {
        sim.world.wire().cut_for(Some(2), sim.host(leader), other);
        sim.world.wire().cut_for(Some(2), other, sim.host(leader));
    }
    sim.run_for(Duration::from_secs(2));
    let other = leader % 3 + 1;
    assert!(fill(&mut sim, other, &TAGS[1..]) > LIMIT * 3 / 4);
    sim.run_for(Duration::from_millis(200));
    assert!(is_oom(&write(&mut sim, leader, TAGS[0])));
    sim.until("the alarm names the full machines", |sim| {
        let alarms = sim.status(leader).alarms;
        alarms.iter().any(|it| it.members.len() == 2 && !it.members.contains(&format!("n{leader}")))
    });

    let keys = Vec::from_iter((0..20).map(|n| format!("{}{n}", TAGS[1])));
    assert_eq!(send(&mut sim, other, [format!("DEL {}", keys.join(" "))]), [Frame::Int(20)]);
    sim.run_for(Duration::from_millis(200));
    assert!(matches!(write(&mut sim, leader, TAGS[0]), Frame::Int(_)));
}

#[test]
fn the_smallest_nodes_memory_limit_applies_until_it_has_been_dead_for_30_seconds() {
    let mut sim = with_limits([4, 4, 1]);
    let taken = fill(&mut sim, 1, &TAGS);
    assert!((LIMIT * 3 / 4..LIMIT * 5 / 4).contains(&taken), "{taken}");
    sim.run_for(Duration::from_secs(1));
    sim.stop(3, KillMode::Power);
    sim.run_for(Duration::from_secs(10));
    assert!(is_oom(&write(&mut sim, 1, "more")), "it may only be restarting");
    sim.run_for(Duration::from_secs(21));
    assert!(matches!(write(&mut sim, 1, "more"), Frame::Int(_)));
}

#[test]
fn a_cache_shard_may_fill_the_smallest_node_until_another_shard_needs_the_memory() {
    let mut sim = with_limits([4, 4, 1]);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]).0, ok());
    let held = |sim: &mut Sim| {
        sim.run_for(Duration::from_secs(1));
        [1, 2].map(|shard| {
            sim.group = ShardId(shard);
            sim.status(3).keys() * VALUE_BYTES * 100 / LIMIT
        })
    };
    for (tag, percents) in [(TAGS[0], [85..100, 0..1]), (TAGS[1], [0..50, 40..100])] {
        for n in 0..LIMIT * 5 / 4 / VALUE_BYTES {
            assert!(matches!(write(&mut sim, 1, &format!("{tag}{n}")), Frame::Int(_)));
        }
        let held = held(&mut sim);
        assert!(percents.iter().zip(&held).all(|(range, it)| range.contains(it)), "{held:?}");
        // How much the first shard keeps depends on the age of its keys, but the node stays full.
        assert!((80..100).contains(&held.iter().sum::<u64>()), "{held:?}");
    }
}

/// Writes three quarters of [`LIMIT`] with `tag`, none of which may be refused.
fn write_most(sim: &mut Sim, tag: &str) -> Vec<String> {
    let keys = Vec::from_iter((0..LIMIT * 3 / 4 / VALUE_BYTES).map(|n| format!("{tag}{n}")));
    keys.iter().for_each(|key| assert!(matches!(write(sim, 1, key), Frame::Int(_)), "{key}"));
    keys
}

#[test]
fn keys_that_got_a_ttl_later_are_evicted_to_free_memory_for_another_shard() {
    let mut sim = with_limits([1, 1, 1]);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]).0, ok());
    let keys = write_most(&mut sim, TAGS[0]);
    send(&mut sim, 1, (0..2000).map(|n| format!("SET {}small{n} 1", TAGS[0])));
    send(&mut sim, 1, keys.iter().map(|key| format!("EXPIRE {key} 9999")));
    // The keys still count as keys without a TTL for ten seconds.
    sim.run_for(Duration::from_secs(11));
    for n in 0..keys.len() {
        assert!(matches!(write(&mut sim, 1, &format!("{}{n}", TAGS[1])), Frame::Int(_)), "{n}");
    }
}

#[test]
fn a_followers_lower_memory_limit_caps_keys_that_volatile_lru_cannot_evict() {
    let mut sim = with_limits([1, 1, 1]);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]).0, ok());
    sim.group = ShardId(1);
    let leader = sim.leader().unwrap();
    let more = (4 * LIMIT).to_string();
    assert_eq!(sim.ask(leader, &["CONFIG", "SET", "maxmemory", &more]).0, ok());
    sim.run_for(Duration::from_secs(2));
    let taken = fill(&mut sim, leader, &TAGS[..1]);
    assert!((LIMIT * 3 / 4..=LIMIT + VALUE_BYTES).contains(&taken), "{taken}");
}

#[test]
fn a_leader_with_the_disk_engine_limits_a_cache_by_its_size_in_memory() {
    let (mut sim, _) = limited_with_shards(EngineKind::Disk, 2);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]).0, ok());
    sim.run_for(Duration::from_secs(5));
    let leaders = [1, 2].map(|shard| {
        sim.group = ShardId(shard);
        sim.leader()
    });
    let own = leaders.iter().position(|it| *it == Some(1)).unwrap();
    // Small sorted set members use much more memory than their size in bytes.
    let refused = (0..400).any(|round| {
        let members = Vec::from_iter((0..1000).map(|it| format!("{it} {round}.{it}")));
        sim.run_for(Duration::from_millis(50));
        is_oom(&send(&mut sim, 1, [format!("ZADD {} {}", TAGS[own], members.join(" "))])[0])
    });
    sim.group = ShardId(u16::try_from(own).unwrap() + 1);
    let held = sim.status(2).engine_memory_bytes;
    assert!(refused && (LIMIT * 9 / 10..LIMIT * 11 / 10).contains(&held), "{held}");
}

#[test]
fn volatile_lru_does_not_evict_a_new_key_with_a_short_ttl_from_the_largest_shard() {
    let mut sim = with_limits([1, 1, 1]);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]).0, ok());
    write_most(&mut sim, TAGS[0]);
    let (lock, value) = (format!("{}lock", TAGS[0]), "x".repeat(100_000));
    for n in 0..40 {
        assert_eq!(sim.ask(1, &["SET", &format!("{}{n}", TAGS[1]), &value, "EX", "9999"]).0, ok());
    }
    for _ in 0..3 {
        assert_eq!(sim.ask(1, &["SET", &lock, "mine", "EX", "99"]).0, ok());
        sim.run_for(Duration::from_secs(9));
        assert_eq!(sim.ask(1, &["DEL", &lock]).0, Frame::Int(1));
    }
}

#[test]
fn a_busy_shard_displaces_the_cold_keys_of_a_smaller_shard() {
    let mut sim = with_limits([1, 1, 1]);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]).0, ok());
    write_most(&mut sim, TAGS[0]);
    sim.run_for(Duration::from_secs(10));
    for n in 0..55 {
        assert!(matches!(write(&mut sim, 1, &format!("{}{n}", TAGS[1])), Frame::Int(_)), "{n}");
    }
    sim.run_for(Duration::from_secs(2));
    let [cold, busy] = [1, 2].map(|shard| {
        sim.group = ShardId(shard);
        sim.status(1).keys()
    });
    assert!(busy == 55 && (cold + busy) * VALUE_BYTES <= LIMIT, "{cold} and {busy} keys");
}

#[test]
fn volatile_lru_evicts_unread_keys_rather_than_a_lock_that_is_being_renewed() {
    let mut sim = with_limits([1, 1, 1]);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]).0, ok());
    let (lock, page) = (format!("{}lock", TAGS[0]), "x".repeat(100_000));
    // The lock is written first, so only a sample of the keys can show that the keys written next,
    // which have no TTL, cannot be evicted.
    assert_eq!(sim.ask(1, &["SET", &lock, "mine", "EX", "600"]).0, ok());
    write_most(&mut sim, TAGS[0]);
    for n in 0..50 {
        let key = format!("{}page{n}", TAGS[n % 2]);
        assert_eq!(sim.ask(1, &["SET", &key, &page, "EX", "3600"]).0, ok());
        assert_eq!(sim.ask(1, &["EXPIRE", &lock, "600"]).0, Frame::Int(1), "after page {n}");
        sim.run_for(Duration::from_millis(100));
    }
}

#[test]
fn volatile_lru_evicts_large_keys_hidden_among_many_small_keys_without_a_ttl() {
    let mut sim = with_limits([1, 1, 1]);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]).0, ok());
    send(&mut sim, 1, (0..2000).map(|n| format!("SET {}small{n} 1", TAGS[0])));
    let value = "x".repeat(100_000);
    for (tag, n) in TAGS.into_iter().flat_map(|tag| (0..90).map(move |n| (tag, n))) {
        assert_eq!(sim.ask(1, &["SET", &format!("{tag}{n}"), &value, "EX", "9999"]).0, ok());
    }
    sim.group = ShardId(2);
    assert!(sim.status(1).keys() * VALUE_BYTES > LIMIT / 3, "{}", sim.status(1).keys());
}

#[test]
fn stale_data_on_a_returning_node_causes_no_eviction() {
    let mut sim = with_limits([1, 1, 1]);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]).0, ok());
    write_most(&mut sim, TAGS[0]);
    sim.run_for(Duration::from_secs(1));
    sim.stop(3, KillMode::Power);
    sim.run_for(Duration::from_secs(31));
    assert_eq!(sim.ask(1, &["FLUSHALL"]).0, ok());
    sim.run_for(Duration::from_secs(1));
    let keys = write_most(&mut sim, TAGS[1]);
    // On n3, the first shard's replica keeps the old keys while the second shard's replica catches
    // up.
    for other in [1, 2] {
        sim.world.wire().cut_for(Some(1), sim.host(3), sim.host(other));
        sim.world.wire().cut_for(Some(1), sim.host(other), sim.host(3));
    }
    sim.start(3);
    sim.run_for(Duration::from_secs(5));
    assert_eq!(sim.ask(1, &["DBSIZE"]).0, Frame::Int(keys.len().try_into().unwrap()));
}

#[test]
fn a_shard_replica_shares_its_nodes_memory_budget_until_its_config_is_dropped() {
    let mut sim = with_limits([1, 1, 1]);
    let more = [3, 4].map(|shard| sim.node(2).config_of_shard(ShardId(shard)));
    sim.group = ShardId(1);
    let members = |sim: &Sim| [1, 2].map(|it| sim.node(it).share().members());
    sim.until("they count", |sim| members(sim) == [3, 5]);
    drop(more);
    sim.until("they count no more", |sim| members(sim) == [3, 3]);
}

/// Creates three unsharded nodes, of which the third is embedded and does not support sharding.
fn without_shards() -> Sim {
    let adjust = |spec: &NodeSpec, config: &mut Config| {
        config.sharding =
            if spec.number == 3 { NodeShardingRole::Unsupported } else { NodeShardingRole::None };
    };
    Sim::with(1, 3, |_| (), adjust, |_| ())
}

#[test]
fn cross_slot_statistics_count_only_commands_that_sharding_would_refuse() {
    let mut sim = without_shards();
    let mut counted = |lines: &str| {
        let count = |sim: &Sim| sim.statuses().iter().map(|it| it.cross_slot.count).sum::<u64>();
        let before = count(&sim);
        send(&mut sim, 2, lines.split("; ").map(str::to_owned));
        count(&sim) - before
    };
    let get = "redis.call('GET',ARGV[1])";
    for allowed in [
        "SET a 1; MGET a b; DEL a b; EXISTS a b; DBSIZE; FLUSHALL; VKV.PUT a 1",
        "MSET {t}a 1 {t}b 2; RENAME {t}a {t}c; SORT {t}l BY {t}w*; BLPOP {t}l 0.01",
        "WATCH {t}a; MULTI; INCR {t}b; DEL {t}c {t}d; EXEC",
        "SELECT 1; MSET a 1 b 2; MOVE a 2; SWAPDB 1 2; MULTI; DBSIZE; GET b; EXEC; SELECT 0",
        &format!("EVAL {get} 1 {{t}}a {{t}}b; EVAL_RO {get} 1 {{t}}a {{t}}b; EVAL return(1) 0"),
    ] {
        assert_eq!(counted(allowed), 0, "{allowed}");
    }
    for refused in [
        "MSET a 1 b 2",
        "SUNION s t",
        "MOVE a 1",
        "SORT_RO l BY w*",
        "WATCH a; MULTI; INCR b; EXEC",
        "WATCH a b",
        "MULTI; DEL a b; EXEC",
        "MULTI; DBSIZE; EXEC",
        "EVAL return(1) 2 a b",
        &format!("EVAL {get} 1 a b"),
        &format!("EVAL_RO {get} 0 b"),
    ] {
        assert_eq!(counted(refused), 1, "{refused}");
    }
    let Frame::Bulk(info) = sim.ask(2, &["INFO", "stats"]).0 else { panic!() };
    assert!(info.contains("cross_slot_names:MSET;SUNION;MOVE;") && info.contains(";WATCH;"));
}

#[test]
fn the_leader_learns_what_prevents_sharding_on_each_member_even_after_restarts() {
    let mut sim = without_shards();
    let obstacles = |sim: &Sim| sim.leader().map(|it| sim.node(it).obstacles_to_shards());
    send(&mut sim, 2, ["SUNION s t", "SUNION s t", "MSET a 1 b 2"].map(str::to_owned));
    sim.until("it has heard", |sim| {
        obstacles(sim).is_some_and(|it| it.cross_slot.count == 3 && it.unheard.is_empty())
    });
    assert_eq!(obstacles(&sim).unwrap().embedded, ["n3"]);

    // The other members remember both cross-slot commands, SUNION and MSET, and each node saves
    // their names.
    sim.stop(2, KillMode::Power);
    sim.start(2);
    let names =
        |sim: &Sim| Vec::from_iter(sim.statuses().iter().map(|it| it.cross_slot.names.len()));
    sim.until("it knows both again", |sim| names(sim) == [2; 3]);
    sim.run_for(Duration::from_secs(3));
    (1..=3).for_each(|number| sim.stop(number, KillMode::Power));
    (1..=3).for_each(|number| sim.start(number));
    sim.until("it also knows the read, which is not in the log", |sim| {
        obstacles(sim).is_some_and(|it| it.cross_slot.names.len() == 2)
    });
}
