//! Tests that HyperLogLog estimates and encodings match the results of redis-server 7.0.15.

use super::MERGE_RECORDS;
use super::registers::Registers;
use super::sketch::{self, REGISTERS, Sketch, SketchUpdate};
use crate::keyspace::ReadOutcome;
use crate::store::chance::SplitMix;
use crate::testing::{TestKeyspace, audit, play, show};

#[test]
fn different_elements_are_counted_and_equal_ones_are_not() {
    play(&[
        ("PFADD p a b c d e f g", "1"),
        ("PFADD p a g", "0"),
        ("PFCOUNT p", "7"),
        ("PFADD q g h", "1"),
        ("PFCOUNT p q nosuch", "8"),
        ("PFMERGE r p q", "OK"),
        ("PFCOUNT r", "8"),
        ("PFADD new", "1"),
        ("PFADD new", "0"),
        ("PFCOUNT new", "0"),
        ("PFCOUNT nosuch", "0"),
        ("PFMERGE alone", "OK"),
        ("PFCOUNT alone", "0"),
    ]);
}

#[test]
fn a_sketch_of_few_elements_is_sparse_and_has_the_same_bytes_as_in_redis() {
    play(&[
        ("PFADD p foo", "1"),
        ("GET p", r#""HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80\\\xb3\x90cJ""#),
    ]);
}

#[test]
fn a_value_that_is_not_a_sketch_is_refused() {
    let wrong = "(WrongType) Key is not a valid HyperLogLog string value.";
    play(&[
        ("SET s something_that_is_long_enough", "OK"),
        ("PFADD s a", wrong),
        ("PFCOUNT s", wrong),
        ("PFMERGE s", wrong),
        ("PFMERGE new s", wrong),
        ("RPUSH l a", "1"),
        ("PFADD l a", "(WrongType) Operation against a key holding the wrong kind of value"),
        ("PFADD p a", "1"),
        ("APPEND p \"\\x01\"", "22"),
        ("PFADD p b", "(Own) INVALIDOBJ Corrupted HLL object detected"),
        ("PFCOUNT p", "(Own) INVALIDOBJ Corrupted HLL object detected"),
    ]);
}

#[test]
fn a_growing_sketch_becomes_dense_and_has_a_small_error() {
    let mut play = TestKeyspace::default();
    let mut seen = 0;
    for (until, estimate, is_dense) in
        [(100, 100, false), (1_000, 1_008, false), (2_000, 2_000, true), (20_000, 19_901, true)]
    {
        while seen < until {
            let names: Vec<_> = (0..100).map(|n| format!("e{}", seen + n)).collect();
            play.say(&format!("PFADD p {}", names.join(" ")));
            seen += 100;
        }
        assert_eq!(play.say("PFCOUNT p"), estimate.to_string(), "{until}");
        assert_eq!(play.say("STRLEN p") == "12304", is_dense, "{until}");
    }
}

#[test]
fn a_sketch_that_is_named_repeatedly_is_merged_once() {
    let mut play = TestKeyspace::default();
    play.say("PFADD p a b c");
    let often = " p".repeat(200_000);
    assert_eq!(play.say(&format!("PFCOUNT{often}")), "3");
    assert_eq!(play.say(&format!("PFMERGE all{often}")), "OK");
    assert_eq!(play.say("PFCOUNT all"), "3");
}

/// The sketch with the registers of `bytes` and of `seen`, encoded from scratch.
fn encoded_anew(bytes: &[u8], seen: &[(usize, u8)]) -> Vec<u8> {
    let (sketch, mut all) = (Sketch::parse(bytes).unwrap(), Registers::ZERO);
    sketch.merge_into(&mut all).unwrap();
    seen.iter().for_each(|(index, number)| all.raise(*index, *number));
    sketch::encode(&all, sketch.is_dense())
}

/// The sketch after a PFADD of `seen`; `None` if nothing has changed.
fn updated(bytes: &[u8], seen: &[(usize, u8)]) -> Option<Vec<u8>> {
    match Sketch::parse(bytes).unwrap().with(seen.to_vec()).unwrap() {
        SketchUpdate::None => None,
        SketchUpdate::Whole(new) => Some(new),
        SketchUpdate::Dense(change) => {
            let mut new = bytes.to_vec();
            change.bytes.iter().for_each(|(at, [byte])| new[*at] = *byte);
            Some(new)
        }
    }
}

#[test]
fn a_change_of_a_few_registers_gives_the_same_bytes_as_encoding_all_of_them() {
    for (seed, spread, highest) in [(1, 40, 2), (2, 300, 3), (3, 300, 51)] {
        println!("seed {seed}");
        let (mut chance, mut bytes) = (SplitMix::new(seed), Sketch::EMPTY.to_bytes());
        let mut below = |bound| usize::try_from(chance.below(bound)).unwrap();
        for _ in 0..150 {
            // Registers at both ends, and so close together that runs are divided and joined.
            let first = [0, 5000, REGISTERS - usize::try_from(spread).unwrap()][below(3)];
            let seen = Vec::from_iter(
                (0..=below(3))
                    .map(|_| (first + below(spread), u8::try_from(1 + below(highest)).unwrap())),
            );
            let expected = encoded_anew(&bytes, &seen);
            let new = updated(&bytes, &seen);
            assert!(new == (expected != bytes).then_some(expected), "{seen:?}");
            bytes = new.unwrap_or(bytes);
        }
        assert_eq!(Sketch::parse(&bytes).unwrap().is_dense(), highest > 32);
    }
}

#[test]
fn updating_one_register_normalizes_all_runs_of_a_sparse_sketch() {
    // Non-canonical encodings: zeros split into two runs, a short run of zeros in the two-byte
    // form, and a short run followed by a run with the same value.
    for odd in [&[0x01, 0x01, 0x80][..], &[0x40, 0x03, 0x80], &[0x01, 0x80, 0x81]] {
        let rest = [0x84, 0x7f, 0xf9];
        for end in [&[][..], &[0x40]] {
            let bytes = [&Sketch::EMPTY.head(), odd, &rest, end].concat();
            assert_eq!(updated(&bytes, &[(9000, 1)]), Some(encoded_anew(&bytes, &[(9000, 1)])));
        }
    }
}

#[test]
fn dense_registers_of_any_value_are_unpacked_counted_and_packed() {
    let (mut all, mut expected) = (Registers::ZERO, [0; 64]);
    let number = |index: usize| u8::try_from(index * index / 7 % 64).unwrap();
    for index in 0..REGISTERS {
        all.raise(index, number(index));
        expected[usize::from(number(index))] += 1;
    }
    let (bytes, mut again) = (sketch::encode(&all, true), Registers::ZERO);
    Sketch::parse(&bytes).unwrap().merge_into(&mut again).unwrap();
    assert!(again.groups().flatten().eq((0..REGISTERS).map(number)));
    assert_eq!(again.histogram(), expected);
    assert_eq!(Registers::ZERO.histogram()[0], 1 << 14);
}

#[test]
fn pfcount_is_cached_until_the_value_of_the_key_changes() {
    for format in [6, 7] {
        let mut play = TestKeyspace::in_format(format);
        let count = |play: &TestKeyspace| {
            let before = play.keyspace.spent().records;
            let ReadOutcome::Reply(reply) = play.read("PFCOUNT p") else {
                panic!("nothing expires")
            };
            (show(&reply), play.keyspace.spent().records - before >= MERGE_RECORDS)
        };
        let names = String::from_iter((0..2000).map(|n| format!(" e{n}")));
        for (lines, expected) in [
            ("PFADD p a", "1"),
            ("PFADD p b", "2"),
            ("PFADD q c;RENAME q p", "1"),
            ("SELECT 1;PFADD p a b c;SELECT 0;SWAPDB 0 1", "3"),
            (&format!("DEL p;PFADD p{names}"), "2000"),
            ("PFADD p new", "2001"),
        ] {
            lines.split(';').for_each(|line| drop(play.say(line)));
            assert_eq!(count(&play), (expected.to_owned(), true), "{lines:.40}");
            assert_eq!(count(&play), (expected.to_owned(), false), "{lines:.40}");
        }
    }
}

#[test]
fn from_format_7_pfadd_patches_a_dense_sketch_and_invalidates_its_cached_count() {
    let [(old, rewritten), (new, patched)] = [6, 7].map(|format| {
        let mut play = TestKeyspace::in_format(format);
        play.run(&format!("PFADD p{}", String::from_iter((0..2000).map(|n| format!(" e{n}")))));
        play.run(r#"SETRANGE p 8 "\x01\x00\x00\x00\x00\x00\x00\x00""#);
        play.run("EXPIRE p 100");
        let before = play.keyspace.spent().records;
        assert_eq!(play.say("PFADD p new other"), "1");
        let records = play.keyspace.spent().records - before;
        assert_eq!(play.say("GETRANGE p 14 15"), r#""\x00\x80""#);
        assert_eq!(play.say("TTL p"), "100");
        audit(&play.keyspace);
        (play.say("GET p"), records)
    });
    assert!(old == new);
    assert!(patched < rewritten, "{patched} and {rewritten} records");
}
