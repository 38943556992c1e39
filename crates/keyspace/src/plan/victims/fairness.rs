//! Tests that eviction samples all keys with equal probability, regardless of their expiry time,
//! name and database.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_engine::testing::ThreadedEngine;
use quorate_engine::{DiskFactory, DiskOptions, EngineFactory as _};
use tempfile::TempDir;

use super::candidates::{Candidates, Fraction};
use crate::keyspace::Keyspace;
use crate::layout::system_space::CLUSTER_FORMAT;
use crate::testing::{START_MS, TestKeyspace, TestRng, words};

/// The number of evictable keys. They are evaluated in groups, by their deadlines or their names.
const KEYS: u64 = 1000;
const GROUPS: u64 = 10;
const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// The time to live of the key with this number.
type TtlFn = fn(u64, &mut TestRng) -> u64;

const DEADLINES: [(&str, TtlFn); 5] = [
    ("even", |n, rng| MINUTE_MS * (n + 1) + rng.below(MINUTE_MS)),
    ("minutes and a day", |n, _| n + if n < KEYS / 5 { 10 * MINUTE_MS } else { DAY_MS }),
    ("all at midnight", |_, _| DAY_MS),
    ("one in a century", |n, _| if n == KEYS - 1 { 36_500 * DAY_MS } else { MINUTE_MS + n }),
    ("ever further apart", |n, rng| (MINUTE_MS << (n / 50)) + rng.below(1000)),
];

fn rng() -> TestRng {
    let given = std::env::var("QUORATE_TEST_SEED").ok().map(|seed| seed.parse().unwrap());
    let seed = given.unwrap_or(1);
    println!("QUORATE_TEST_SEED={seed} cargo test -p quorate-keyspace fairness");
    TestRng(seed)
}

/// A keyspace in memory, and one whose records are mostly on the disk.
fn on_both_engines() -> [(TestKeyspace, Option<TempDir>); 2] {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { cache_bytes: 256 * 1024, flush_bytes: 64 * 1024 };
    let mut disk = DiskFactory::new(options).fresh(dir.path()).unwrap();
    disk.seal(b"").unwrap();
    let keyspace = Keyspace::open(Box::new(ThreadedEngine::inline(disk))).unwrap();
    let mut on_disk = TestKeyspace { keyspace, ..TestKeyspace::default() };
    on_disk.entry(|keyspace| keyspace.system_put(CLUSTER_FORMAT, vec![3].into()).unwrap());
    [(TestKeyspace::in_format(3), None), (on_disk, Some(dir))]
}

fn set_policy(play: &mut TestKeyspace, policy: &str) {
    assert_eq!(play.say(&format!("EVICTION.SET maxmemory-policy {policy}")), "OK");
}

/// The number at the end of a key.
fn number_of(key: &[u8]) -> u64 {
    str::from_utf8(key).unwrap().rsplit(':').next().unwrap().parse().unwrap()
}

/// Chooses about 50 victims `rounds` times from the same state, and returns their numbers.
fn victims(play: &TestKeyspace, rounds: u32, rng: &mut TestRng) -> Vec<u64> {
    let keys: u64 = play.keyspace.databases().iter().map(|row| row.keys).sum();
    let frozen = play.keyspace.freeze();
    let round = |_| frozen.victims(50 * 150, keys * 150, rng.roll()).unwrap().keys;
    (0..rounds).flat_map(round).map(|(_, key)| number_of(&key)).collect()
}

/// Asserts that each group of keys occurs in `numbers` within 50 % of the mean, which is seven
/// standard deviations.
#[track_caller]
fn assert_even(numbers: &[u64], case: &str) {
    let mut counts = BTreeMap::from_iter((0..GROUPS).map(|group| (group, 0)));
    numbers.iter().for_each(|number| *counts.get_mut(&(number * GROUPS / KEYS)).unwrap() += 1);
    let mean = numbers.len() as u64 / GROUPS;
    let is_even = counts.values().all(|count: &u64| count.abs_diff(mean) < mean / 2);
    assert!(mean >= 200 && is_even, "{case}: {counts:?}");
}

#[test]
fn every_key_with_a_time_to_live_has_the_same_chance_whatever_the_deadlines() {
    let rng = &mut rng();
    for (mut play, _dir) in on_both_engines() {
        for batch in 0..5 {
            let pairs: Vec<_> = (0..KEYS).map(|n| format!("kept{batch}:{n} v")).collect();
            play.say(&format!("MSET {}", pairs.join(" ")));
        }
        for (name, deadlines) in DEADLINES {
            for n in 0..KEYS {
                play.say(&format!("SET k:{n} v PXAT {}", START_MS + deadlines(n, rng)));
            }
            set_policy(&mut play, "volatile-random");
            assert_even(&victims(&play, 60, rng), name);

            // Access the fifth of the keys that expires first. With a fair sample, none of those
            // keys is evicted.
            for (policy, usage) in [
                ("volatile-lru", "GET #"),
                ("volatile-lfu", "GET #"),
                ("volatile-lrm", "SET # w KEEPTTL"),
            ] {
                set_policy(&mut play, policy);
                play.keyspace.usage().iter().for_each(|it| it.advance(Duration::from_secs(9)));
                for n in 0..KEYS / 5 {
                    // Within an entry, a read may wait for the disk.
                    play.apply(&words(&usage.replace('#', &format!("k:{n}"))));
                }
                let victims = victims(&play, 10, rng);
                let hot = victims.iter().filter(|number| **number < KEYS / 5).count();
                assert!(victims.len() > 300 && hot == 0, "{name}, {policy}: {hot} hot keys");
            }
        }
    }
}

/// Most keys are spread over all slots, but three tenths have one hash tag and one tenth another.
fn skewed_name(n: u64) -> String {
    match n * GROUPS / KEYS {
        0..3 => format!("{{many}}:{n}"),
        3 => format!("{{few}}:{n}"),
        _ => format!("k:{n}"),
    }
}

#[test]
fn every_key_has_the_same_chance_whatever_its_hash_tag_and_its_database() {
    let rng = &mut rng();
    for (mut play, _dir) in on_both_engines() {
        set_policy(&mut play, "allkeys-random");
        for n in 0..KEYS {
            // The last tenth is spread over all other databases.
            play.db = if n < KEYS - KEYS / GROUPS { 0 } else { u8::try_from(1 + n % 15).unwrap() };
            play.say(&format!("SET {} v", skewed_name(n)));
        }
        assert_even(&victims(&play, 60, rng), "skewed");
    }
}

/// Calls `draw_by_slots` directly, because only very large databases would take that path.
#[test]
fn eviction_sampling_by_slot_draws_every_key_with_equal_probability() {
    let rng = &mut rng();
    for (mut play, _dir) in on_both_engines() {
        (0..KEYS).for_each(|n| drop(play.say(&format!("SET {} v", skewed_name(n)))));
        let frozen = play.keyspace.freeze();
        let round = |_| {
            let drawn = frozen.look(0, |on| {
                let mut candidates = Candidates::new(on, rng.roll());
                candidates.draw_by_slots(0, Fraction { count: 1, of: 2 })?;
                Ok(candidates.into_drawn())
            });
            drawn.unwrap()
        };
        let numbers: Vec<_> = (0..6).flat_map(round).map(|(_, key)| number_of(&key)).collect();
        assert!((2400..3600).contains(&numbers.len()), "{}", numbers.len());
        assert_even(&numbers, "by slots");
    }
}
