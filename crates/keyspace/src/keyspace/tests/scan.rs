//! Tests the guarantees of SCAN: every key that exists throughout a scan is returned, and no key is
//! returned twice.

use std::collections::BTreeMap;

use super::*;
use crate::testing::{TestRng, play};

/// One call: returns the next cursor and the keys.
fn page(play: &mut TestKeyspace, line: &str) -> (String, Vec<String>) {
    let Reply::Array(parts) = play.run(line) else { panic!("{line}: no list") };
    as_page(&parts)
}

fn as_page(parts: &[Reply]) -> (String, Vec<String>) {
    let [Reply::Bulk(cursor), Reply::Array(keys)] = parts else { panic!("{parts:?}") };
    let cursor = String::from_utf8(cursor.to_vec()).unwrap();
    (cursor, keys.iter().map(|key| show(key).trim_matches('"').to_owned()).collect())
}

#[test]
fn options_are_checked_as_in_redis() {
    let syntax = "(Err) syntax error";
    let integer = "(Err) value is not an integer or out of range";
    play(&[
        ("SCAN 0", "[\"0\" []]"),
        ("SCAN x", "(Err) invalid cursor"),
        ("SCAN 1x", "(Err) invalid cursor"),
        ("SCAN 0 COUNT", syntax),
        ("SCAN 0 COUNT 0", syntax),
        ("SCAN 0 COUNT -5", syntax),
        ("SCAN 0 COUNT x", integer),
        ("SCAN 0 MATCH", syntax),
        ("SCAN 0 BAD 5", syntax),
        ("SCAN x COUNT x", "(Err) invalid cursor"),
        ("MSET foo 1 bar 2", "OK"),
        ("SCAN 0 COUNT 100 MATCH f*", "[\"0\" [\"foo\"]]"),
        ("SCAN 0 match * type STRING", "[\"0\" [\"bar\" \"foo\"]]"),
        ("SCAN 0 TYPE list", "[\"0\" []]"),
        ("SCAN 0 MATCH x MATCH bar", "[\"0\" [\"bar\"]]"),
    ]);
}

#[test]
fn a_cursor_beyond_every_key_ends_the_scan() {
    let mut play = TestKeyspace::default();
    play.run("SET foo 1");
    for cursor in [u64::MAX, 1 << 63, 16_384 << 48] {
        assert_eq!(page(&mut play, &format!("SCAN {cursor}")), ("0".to_owned(), vec![]));
    }
}

#[test]
fn a_cursor_remains_valid_on_a_node_restored_from_a_snapshot() {
    let mut play = TestKeyspace::default();
    for number in 0..100 {
        play.run(&format!("SET key:{number} v"));
    }
    let (mut cursor, mut keys) = page(&mut play, "SCAN 0 COUNT 7");
    while cursor != "0" {
        let mut restore = crate::snapshot::SnapshotRestorer::new(engine());
        restore.feed(&play.snapshot()).unwrap();
        play.keyspace = restore.finish().unwrap();
        let (next, more) = page(&mut play, &format!("SCAN {cursor} COUNT 7"));
        assert!(more.len() >= 7 || next == "0");
        (cursor, keys) = (next, [keys, more].concat());
    }
    keys.sort();
    let mut all: Vec<_> = (0..100).map(|number| format!("key:{number}")).collect();
    all.sort();
    assert_eq!(keys, all);
}

#[test]
fn keys_that_exist_throughout_a_scan_are_returned_once() {
    for seed in 0..20 {
        println!("seed {seed}");
        let mut rng = TestRng(seed);
        let mut play = TestKeyspace::default();
        let tag = rng.pick(&["", "{tag}"]);
        for number in 0..60 {
            play.run(&format!("SET {tag}stays:{number} v"));
        }
        let mut seen: BTreeMap<String, u32> = BTreeMap::new();
        let mut cursor = "0".to_owned();
        loop {
            let count = rng.below(12) + 1;
            let (next, keys) = page(&mut play, &format!("SCAN {cursor} COUNT {count}"));
            for key in keys {
                *seen.entry(key).or_default() += 1;
            }
            if next == "0" {
                break;
            }
            cursor = next;
            for _ in 0..rng.below(20) {
                let number = rng.below(200);
                let line = match rng.below(4) {
                    0 => format!("DEL {tag}other:{number}"),
                    1 => format!("SET {tag}stays:{} w", number % 60),
                    2 => format!("SET {tag}other:{number} v PX {}", number + 1),
                    _ => format!("SET {tag}other:{number} v"),
                };
                play.run(&line);
                play.now_ms += 3;
            }
        }
        for number in 0..60 {
            assert_eq!(seen.get(&format!("{tag}stays:{number}")), Some(&1));
        }
        audit(&play.keyspace);
    }
}

/// A cursor after a client has stored it as a double (JavaScript writes them as Rust does).
fn through_a_double(cursor: &str) -> String {
    cursor.parse::<f64>().unwrap().to_string()
}

/// Scans until the end. `next` gets each cursor and the number of the call, and returns a page.
fn scan_all(mut next: impl FnMut(&str, usize) -> (String, Vec<String>)) -> Vec<String> {
    let (mut cursor, mut all) = ("0".to_owned(), Vec::new());
    for call in 0..10_000 {
        let (next, keys) = next(&cursor, call);
        all.extend(keys);
        if next == "0" {
            all.sort();
            return all;
        }
        cursor = next;
    }
    panic!("no end; at {cursor}");
}

fn with_keys(tag: &str, count: usize) -> (TestKeyspace, Vec<String>) {
    let mut play = TestKeyspace::default();
    let mut keys: Vec<_> = (0..count).map(|number| format!("{tag}user:{number}")).collect();
    keys.iter().for_each(|key| drop(play.run(&format!("SET {key} v"))));
    keys.sort();
    (play, keys)
}

#[test]
fn a_client_that_stores_cursors_as_doubles_gets_every_key_once() {
    for tag in ["", "{tag}"] {
        let (mut play, keys) = with_keys(tag, 1000);
        for count in [1, 10] {
            let found = scan_all(|cursor, _| {
                let cursor = through_a_double(cursor);
                page(&mut play, &format!("SCAN {cursor} COUNT {count}"))
            });
            assert_eq!(found, keys);
        }
    }
}

#[test]
fn a_scan_alternating_between_current_and_version_0_1_0_cursors_finds_every_key() {
    let (mut play, keys) = with_keys("", 300);
    let mut found = scan_all(|cursor, call| {
        let line = format!("SCAN {cursor} COUNT 1");
        if call % 3 == 0 {
            return page(&mut play, &line);
        }
        // Replicated commands still behave as in Quorate 0.1.0.
        let Reply::Array(parts) = play.apply(&words(&line)) else { panic!("{line}: no list") };
        as_page(&parts)
    });
    // About one in a hundred cursors of Quorate 0.1.0 looks as if a client had converted it to a
    // double, so a few keys may be returned twice.
    assert!(found.len() <= keys.len() + 5, "{} of {}", found.len(), keys.len());
    found.dedup();
    assert_eq!(found, keys);
}

#[test]
fn a_page_exceeds_count_rather_than_split_keys_that_share_a_cursor() {
    // No two short keys have positions so close to each other, so the records are made by hand.
    let mut play = TestKeyspace::default();
    play.entry(|keyspace| {
        let store = keyspace.store_for_test();
        for (position, key) in [(5, "a"), (5, "b"), (511, "c"), (512, "d")] {
            let index = crate::layout::space::slot(0, position, key.as_bytes());
            store.put(index.as_slice(), Bytes::new()).unwrap();
            store.system.databases.change().row_mut(0).keys += 1;
        }
    });
    let (cursor, keys) = page(&mut play, "SCAN 0 COUNT 1");
    assert_eq!(
        (cursor.as_str(), keys.as_slice()),
        ("512", ["a", "b", "c"].map(str::to_owned).as_slice())
    );
    let (cursor, keys) = page(&mut play, "SCAN 512 COUNT 1");
    assert_eq!((cursor.as_str(), keys.as_slice()), ("0", ["d".to_owned()].as_slice()));
}

#[test]
fn cursors_are_below_two_to_the_53_after_the_upgrade_and_older_ones_stay_valid() {
    for tag in ["", "{tag}"] {
        let (mut play, keys) = with_keys(tag, 300);
        let found = scan_all(|cursor, call| {
            if call == 20 {
                let index = play.keyspace.applied() + 1;
                play.keyspace.begin(EntryContext { index, timestamp_ms: 0, seed: 0 });
                play.keyspace.system_put(crate::CLUSTER_FORMAT, vec![2].into()).unwrap();
                play.keyspace.finish().unwrap();
            }
            assert!(call <= 20 || cursor.parse::<u64>().unwrap() < 1 << 53, "{cursor}");
            page(&mut play, &format!("SCAN {} COUNT 1", through_a_double(cursor)))
        });
        assert_eq!(found, keys);
    }
}
