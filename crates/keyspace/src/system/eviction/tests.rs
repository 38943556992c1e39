//! Tests which keys each eviction policy selects, and which of the selected keys EVICT must skip.

use std::time::Duration;

use quorate_api::{OwnedArgs, Reply};

use super::*;
use crate::context::budget::ReadBudget;
use crate::keyspace::ReadOutcome;
use crate::store::eviction::EvictionState;
use crate::store::usage::AccessTable;
use crate::system::watch::WatchRef;
use crate::testing::{TestKeyspace, audit, play_on, show, words};

fn under(policy: &str) -> TestKeyspace {
    let mut play = TestKeyspace::in_format(3);
    assert_eq!(play.say(&format!("EVICTION.SET maxmemory-policy {policy}")), "OK");
    play
}

/// As [`TestKeyspace::say`], but a read is not applied as well: that would count as another access.
fn say(play: &mut TestKeyspace, line: &str) -> String {
    let args = OwnedArgs::new(words(line));
    let spec = command::lookup(args.as_args().at(0)).filter(|spec| spec.is_read());
    let Some(spec) = spec else { return play.say(line) };
    match play
        .keyspace
        .read(&ReadBudget::of_memory(u64::MAX), 0, play.db, spec, args.as_args())
        .unwrap()
    {
        ReadOutcome::Reply(reply) => show(&reply),
        ReadOutcome::NeedsTimestamp(_) => unreachable!("no time has passed"),
    }
}

fn say_all(mut play: TestKeyspace, lines: &[(&str, &str)]) {
    for (line, expected) in lines {
        assert_eq!(say(&mut play, line), *expected, "{line}");
    }
}

/// Maintains the usage table as a replica does while `time` passes.
fn tend(play: &mut TestKeyspace, time: Duration) {
    let Some(usage) = play.keyspace.usage().cloned() else { return };
    usage.advance(time);
    let keys = play.keyspace.databases().iter().map(|row| row.keys).sum();
    if !usage.fits(keys) {
        play.keyspace.replace_usage(&usage, usage.resized_for(keys));
    }
}

#[test]
fn shrinking_the_key_access_table_preserves_recorded_accesses() {
    let (large, hash) = (AccessTable::new(false).resized_for(100_000), KeyHash::of(0, b"hot"));
    large.begin(hash);
    assert!(large.fits(100_000) && large.fits(50_000) && !large.fits(10_000));
    let small = large.resized_for(10);
    assert!(small.fits(0) && !small.fits(10_000));
    assert_eq!(small.coldness(hash), 0);
}

/// Runs `line` `count` times, replacing `#` with successive numbers.
fn each(play: &mut TestKeyspace, line: &str, count: u32) {
    for n in 0..count {
        play.say(&line.replace('#', &n.to_string()));
        tend(play, Duration::from_millis(1));
    }
    tend(play, Duration::from_secs(1));
}

/// Evicts at least `count` keys, in small rounds.
fn evict(play: &mut TestKeyspace, count: u64) {
    for seed in 0..count {
        if play.keyspace.counters().evicted >= count {
            break;
        }
        let keys: u64 = play.keyspace.databases().iter().map(|row| row.keys).sum();
        let victims = play.keyspace.freeze().victims(4_000, keys * 150, seed).unwrap();
        assert!(!victims.keys.is_empty(), "seed {seed}");
        for (db, key) in victims.keys {
            play.db = db;
            let command = [b"EVICT".to_vec(), victims.seen.to_string().into_bytes(), key];
            assert_eq!(play.apply(&command), Reply::Int(1));
        }
    }
    play.db = 0;
    audit(&play.keyspace);
}

fn left(play: &mut TestKeyspace, pattern: &str) -> usize {
    let Reply::Array(keys) = play.run(&format!("KEYS {pattern}")) else { panic!("no list") };
    keys.len()
}

#[test]
fn eviction_policies_keep_hot_keys_whether_or_not_the_keys_share_a_hash_tag() {
    for (policy, prefer) in [
        ("allkeys-lru", &["GET @#"][..]),
        ("volatile-lru", &["TOUCH @#"]),
        ("allkeys-lfu", &["GET @#", "GET @#", "EXISTS cold#"]),
        ("volatile-lfu", &["GET @#"]),
        ("allkeys-lrm", &["APPEND @# x", "GET cold#"]),
        ("volatile-ttl", &["EXPIRE @# 99999"]),
    ] {
        for hot in ["hot", "{hot}"] {
            let mut play = under(policy);
            each(&mut play, &format!("SET {hot}# v EX 9999"), 600);
            each(&mut play, "SET cold# v EX 9999", 1400);
            prefer.iter().for_each(|line| each(&mut play, &line.replace('@', hot), 600));
            evict(&mut play, 700);
            let stay = left(&mut play, "*hot*");
            assert!(stay >= 585, "{policy}, {hot}: {stay}");
        }
    }
}

#[test]
fn a_volatile_policy_finds_the_few_keys_with_a_time_to_live_and_no_others() {
    for policy in
        ["volatile-lru", "volatile-lfu", "volatile-lrm", "volatile-random", "volatile-ttl"]
    {
        let mut play = under(policy);
        each(&mut play, "SET kept# v", 1000);
        assert!(!play.keyspace.can_evict());
        play.say("SET far v EX 999999999");
        play.say("SELECT 3");
        each(&mut play, "SET gone# v EX 9999", 99);
        evict(&mut play, 100);
        assert_eq!(left(&mut play, "*"), 1000, "{policy}");
        assert!(!play.keyspace.can_evict());
    }
}

#[test]
fn a_small_data_set_evicts_fewer_keys_at_once() {
    let mut play = under("allkeys-random");
    each(&mut play, "SET k# v", 10_000);
    let frozen = play.keyspace.freeze();
    let counts = [1 << 20, 192 << 20, 1 << 30].map(|all| frozen.victims(all, all, 1).unwrap());
    assert_eq!(counts.map(|victims| victims.keys.len()), [1024, 1536, 4096]);
}

#[test]
fn each_database_is_evicted_in_proportion_and_a_collection_counts_with_its_elements() {
    let mut play = under("allkeys-random");
    each(&mut play, "SET k# v", 1500);
    play.say("SELECT 1");
    each(&mut play, "SET k# v", 500);
    evict(&mut play, 1000);
    assert!((680..820).contains(&left(&mut play, "*")));

    let mut play = under("allkeys-random");
    each(&mut play, &format!("RPUSH l# {}", "element ".repeat(200).trim_end()), 20);
    assert_eq!(play.keyspace.freeze().victims(20_000, 300_000, 1).unwrap().keys.len(), 2);
}

#[test]
fn evict_skips_a_key_that_was_written_since_or_that_the_policy_now_excludes() {
    let mut play = under("allkeys-random");
    play.say("KEY.EVENTS Eeg");
    play.say("MSET a 1 b 1 c 1");
    let seen = play.keyspace.freeze().victims(1, 1, 0).unwrap().seen;
    play.say("SET a 2");
    assert_eq!(play.say(&format!("EVICT {seen} a b nope")), "1");
    assert_eq!(play.events(), "evicted b");
    let evict_c = format!("EVICT {seen} c");
    play_on(
        play,
        &[
            ("EVICTION.SET maxmemory-policy volatile-ttl", "OK"),
            (&evict_c, "0"),
            ("EVICTION.SET maxmemory-policy noeviction", "OK"),
            (&evict_c, "0"),
            ("MGET a b c", "[\"2\" nil \"1\"]"),
        ],
    );
}

#[test]
fn a_key_that_was_created_and_evicted_aborts_a_transaction_that_watched_its_absence() {
    for limit in [1 << 20, TOMBSTONES_FROM_BYTES] {
        let mut play = under("allkeys-random");
        play.say(&format!("MEMORY.LIMIT {limit}"));
        let seen = crate::layout::revision::revision_after(play.keyspace.applied());
        play.say("SET k v");
        play.say(&format!("EVICT {} k", u64::MAX));
        // The first sweep of tombstones sets the floor anew.
        play.entry(|keyspace| keyspace.housekeep(1, 1).unwrap());
        let watch = WatchRef { db: 0, key: b"k", revision: 0, seen };
        assert!(!play.entry(|keyspace| keyspace.watches_hold([watch]).unwrap()), "{limit}");
    }
}

#[test]
fn object_idletime_and_freq_report_local_accesses_except_inside_a_log_entry() {
    let mut play = under("allkeys-lru");
    say(&mut play, "SET k v");
    tend(&mut play, Duration::from_secs(3));
    ["TTL k", "TYPE k", "EXISTS k"].into_iter().for_each(|line| drop(say(&mut play, line)));
    assert_eq!(say(&mut play, "OBJECT IDLETIME k"), "2");
    assert_eq!(play.apply(&words("OBJECT IDLETIME k")), Reply::Int(0));
    say(&mut play, "GET k");
    assert_eq!(say(&mut play, "OBJECT IDLETIME k"), "0");
    assert!(say(&mut play, "OBJECT FREQ k").contains("policy is not selected"));

    say(&mut play, "EVICTION.SET maxmemory-policy allkeys-lfu");
    say(&mut play, "SET k v");
    assert_eq!(say(&mut play, "OBJECT FREQ k"), "5");
    (0..1000).for_each(|_| drop(say(&mut play, "GET k")));
    let counter: u64 = say(&mut play, "OBJECT FREQ k").parse().unwrap();
    assert!((14..25).contains(&counter), "{counter}");
    tend(&mut play, Duration::from_secs(330));
    assert_eq!(say(&mut play, "OBJECT FREQ k"), (counter - 5).to_string());
    assert!(play.apply(&words("OBJECT FREQ k")).is_error());
    assert!(say(&mut play, "OBJECT IDLETIME k").contains("policy is selected"));
}

#[test]
fn key_reads_but_not_writes_are_sent_to_other_nodes_to_update_idle_times() {
    let [mut one, mut other] = ["allkeys-lru"; 2].map(under);
    for play in [&mut one, &mut other] {
        each(play, "SET k# v", 2);
        tend(play, Duration::from_secs(9));
    }
    assert_eq!(one.keyspace.usage().unwrap().take_news(), b"");
    (0..9).for_each(|_| drop(say(&mut one, "GET k1")));
    let news = one.keyspace.usage().unwrap().take_news();
    assert_eq!(news.len(), 5);
    other.keyspace.usage().unwrap().hear(&news);
    assert_eq!(
        ["k0", "k1"].map(|key| say(&mut other, &format!("OBJECT IDLETIME {key}"))),
        ["10", "0"]
    );
}

#[test]
fn the_lfu_counter_follows_lfu_log_factor_and_lfu_decay_time() {
    let mut play = under("allkeys-lfu lfu-log-factor 0 lfu-decay-time 10");
    say(&mut play, "SET k v");
    (0..100).for_each(|_| drop(say(&mut play, "GET k")));
    assert_eq!(say(&mut play, "OBJECT FREQ k"), "105");
    tend(&mut play, Duration::from_secs(25 * 60));
    assert_eq!(say(&mut play, "OBJECT FREQ k"), "103");
    say(&mut play, "EVICTION.SET lfu-decay-time 0");
    assert_eq!(say(&mut play, "OBJECT FREQ k"), "105");
}

#[test]
fn usage_is_tracked_per_key_and_database_and_is_deleted_with_the_key() {
    let script = [
        ("SET k v", "OK"),
        ("MGET k k k", "[\"v\" \"v\" \"v\"]"),
        ("COPY k k DB 1", "1"),
        ("SWAPDB 0 1", "OK"),
        ("OBJECT FREQ k", "5"),
        ("DEL k", "1"),
        ("SWAPDB 0 1", "OK"),
        ("OBJECT FREQ k", "10"),
        ("GETDEL k", "\"v\""),
        ("SET k v", "OK"),
        ("OBJECT FREQ k", "5"),
    ];
    say_all(under("allkeys-lfu lfu-log-factor 0"), &script);
}

#[test]
fn a_restored_key_gets_the_given_idle_time_or_frequency() {
    let script = [
        ("KV.USED k 1000 - SET k v NX", "OK"),
        ("OBJECT IDLETIME k", "1000"),
        ("KV.USED k 9 - SET k w NX", "nil"),
        ("OBJECT IDLETIME k", "0"),
        ("EVICTION.SET maxmemory-policy allkeys-lfu", "OK"),
        ("KV.USED k - 100 SET k w", "OK"),
        ("OBJECT FREQ k", "100"),
        ("GET k", "\"w\""),
    ];
    say_all(under("allkeys-lru"), &script);
    let mut play = under("allkeys-lru");
    for line in ["KV.USED k 1 - SET other v", "KV.USED k 1 - APPEND k v"] {
        assert!(play.run(line).is_error(), "{line}");
    }
}

#[test]
fn eviction_settings_are_stored_in_the_keyspace_and_change_atomically() {
    let mut play = under("allkeys-lru configured allkeys-lru");
    say(&mut play, "EVICTION.SET maxmemory-samples 9 maxmemory-policy volatile-ttl");
    assert!(play.run("EVICTION.SET lfu-decay-time 2 maxmemory-samples 0").is_error());
    let loaded = EvictionState::load(play.keyspace.engine()).unwrap();
    assert_eq!(loaded.settings, play.keyspace.eviction_settings());
    assert_eq!(
        loaded.encode(),
        "maxmemory-policy volatile-ttl maxmemory-samples 9 lfu-log-factor 10 lfu-decay-time 1 \
         configured allkeys-lru"
    );
    assert!(play.keyspace.usage().is_none());
}
