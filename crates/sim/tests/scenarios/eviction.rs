//! Tests eviction by flooding a small cache with writes. No write may be rejected while evictable
//! keys exist, all members must evict the same keys, and frequently read keys must remain.

use std::time::Duration;

use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::long::ENGINES;
use crate::memory::{LIMIT, is_oom, limited, send};
use crate::sim::{Sim, ok};

const VALUE_BYTES: u64 = 20_000;
/// The number of values that fill the cache.
const FULL: u64 = LIMIT / VALUE_BYTES;
const HOT: u64 = 20;

fn choose(sim: &mut Sim, policy: &str) {
    assert_eq!(sim.ask(2, &["CONFIG", "SET", "maxmemory-policy", policy]).0, ok());
}

fn write(sim: &mut Sim, number: u64, prefix: &str, count: u64) {
    let lines = (0..count).map(|n| format!("SETRANGE {prefix}{n} {VALUE_BYTES} x"));
    let replies = send(sim, number, lines);
    assert_eq!(replies.iter().find(|it| !matches!(it, Frame::Int(_))), None);
}

/// Reads the hot keys; returns how many are there.
fn read_hot(sim: &mut Sim, number: u64) -> u64 {
    let replies = send(sim, number, (0..HOT).map(|n| format!("STRLEN hot{n}")));
    replies.iter().filter(|it| **it != Frame::Int(0)).count() as u64
}

/// Writes a tenth of the cache in each round, while `reader` reads the hot keys.
fn flood(sim: &mut Sim, [writer, reader]: [u64; 2], rounds: std::ops::Range<u64>) {
    for round in rounds {
        write(sim, writer, &format!("cold{round}:"), FULL / 10);
        sim.run_for(Duration::from_millis(200));
        read_hot(sim, reader);
        sim.run_for(Duration::from_millis(200));
    }
}

fn settle(sim: &mut Sim) {
    sim.until("all have the same keys, within the limit", |sim| {
        let all = sim.statuses();
        all.iter().all(|it| it.digest == all[0].digest && it.evicted_keys > 0)
            && sim.status(2).engine_memory_bytes <= LIMIT
    });
}

#[test]
fn writes_beyond_the_memory_limit_all_succeed_and_leave_the_cache_nearly_full() {
    for (engine, writer) in ENGINES.into_iter().flat_map(|engine| [(engine, 1), (engine, 2)]) {
        let (mut sim, _) = limited(engine);
        choose(&mut sim, "allkeys-random");
        (0..30).for_each(|round| write(&mut sim, writer, &format!("k{round}:"), FULL / 10));
        settle(&mut sim);
        let Frame::Int(left) = sim.ask(3, &["DBSIZE"]).0 else { panic!("no number") };
        assert!(left.unsigned_abs() > FULL * 8 / 10, "{engine:?}: {left}");
        assert_eq!(sim.status(3).evicted_keys + left.unsigned_abs(), 30 * (FULL / 10));
    }
}

#[test]
fn bursts_of_large_scripts_and_forwarded_writes_get_no_oom_error_under_allkeys_lru() {
    let script = "return(redis.call('SETRANGE',KEYS[1],100000,'x'))";
    for engine in ENGINES {
        let (mut sim, _) = limited(engine);
        choose(&mut sim, "allkeys-lru");
        for round in 0..6 {
            let scripts =
                send(&mut sim, 1, (0..150).map(|n| format!("EVAL {script} 1 s{round}:{n}")));
            let long =
                send(&mut sim, 2, (0..50).map(|n| format!("SETRANGE l{round}:{n} 100000 x")));
            let refused = scripts.iter().chain(&long).find(|it| !matches!(it, Frame::Int(_)));
            assert_eq!(refused, None, "{engine:?}, round {round}");
            // Each script arrives in its own batch, and the leader combines several batches into
            // one entry.
            let key = |n| format!("f{round}:{n}");
            let large = "return redis.call('SETRANGE', KEYS[1], 1500000, 'x')";
            let asked = Vec::from_iter((0..8).map(|n| {
                sim.run_for(Duration::from_micros(300));
                sim.begin(2 + n % 2, &[&["EVAL", large, "1", &key(n)]])
            }));
            for asked in asked {
                assert_eq!(sim.answers(asked)[0].0, Frame::Int(1_500_001), "{engine:?}");
            }
        }
        settle(&mut sim);
    }
}

#[test]
fn lru_keeps_keys_that_only_a_followers_clients_read_even_across_an_election() {
    for engine in ENGINES {
        let (mut sim, _) = limited(engine);
        choose(&mut sim, "allkeys-lru");
        write(&mut sim, 1, "hot", HOT);
        flood(&mut sim, [1, 3], 0..20);
        sim.stop(1, KillMode::Process);
        sim.until("another leads", |sim| sim.leader().is_some());
        let leader = sim.leader().unwrap();
        flood(&mut sim, [leader, 5 - leader], 20..40);
        settle(&mut sim);
        assert_eq!(read_hot(&mut sim, 2), HOT, "{engine:?}");
    }
}

#[test]
fn evicting_a_large_collection_evicts_no_other_key() {
    for engine in ENGINES {
        let (mut sim, _) = limited(engine);
        choose(&mut sim, "volatile-ttl");
        let element = "e".repeat(1000);
        let push = format!("RPUSH large{}", format!(" {element}").repeat(100));
        send(&mut sim, 1, (0..40).map(|_| push.clone()).chain(["EXPIRE large 1000".to_owned()]));
        for n in 0..FULL * 7 / 10 {
            let set = [format!("SETRANGE k{n} {VALUE_BYTES} x"), format!("EXPIRE k{n} 9999")];
            assert!(!send(&mut sim, 2, set).iter().any(is_oom));
        }
        settle(&mut sim);
        assert_eq!(sim.ask(2, &["EXISTS", "large"]).0, Frame::Int(0));
        assert_eq!(sim.status(2).evicted_keys, 1, "{engine:?}");
    }
}

#[test]
fn without_a_key_that_may_be_evicted_writes_are_refused() {
    let (mut sim, _) = limited(ENGINES[0]);
    choose(&mut sim, "volatile-lru");
    sim.ask(1, &["SET", "session", "v", "EX", "9999"]);
    let mut set = |n: &u64| sim.ask(2, &["SETRANGE", &format!("k{n}"), "99999", "x"]).0;
    let written = (0..200).find(|n| is_oom(&set(n))).unwrap();
    assert_eq!(sim.ask(2, &["DBSIZE"]).0, Frame::Int(written.cast_signed()));
    assert_eq!(sim.ask(2, &["EXISTS", "session"]).0, Frame::Int(0));
}
