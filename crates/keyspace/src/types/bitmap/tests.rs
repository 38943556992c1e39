//! Tests bitmap behaviour that the comparison with redis-server does not cover, such as in-place
//! updates of long strings and commands that must not write a record.

use quorate_api::limits::VALUE_BYTES_MAX;

use crate::testing::{TestKeyspace, play};

#[test]
fn bits_of_a_long_string_are_changed_in_place() {
    play(&[
        ("SETBIT k 800000 1", "0"),
        ("SETBIT k 400001 1", "0"),
        ("SETBIT k 800008 0", "0"),
        ("STRLEN k", "100002"),
        ("GETBIT k 400001", "1"),
        ("BITCOUNT k", "2"),
        ("BITPOS k 1", "400001"),
        ("BITPOS k 1 400002 -1 BIT", "800000"),
        ("BITFIELD k SET u8 #10 255 INCRBY i16 700000 -1 GET u4 82", "[0 -1 15]"),
        ("BITCOUNT k", "26"),
        ("BITOP NOT n k", "100002"),
        ("BITPOS n 0", "80"),
        ("BITCOUNT n", "799990"),
        ("BITOP AND n n k", "100002"),
        ("BITPOS n 1", "-1"),
        ("BITPOS n 0 100002", "-1"),
    ]);
}

#[test]
fn a_bitmap_cannot_exceed_the_value_size_limit() {
    let last = VALUE_BYTES_MAX * 8 - 1;
    let too_long = "(Err) string exceeds maximum allowed size (proto-max-bulk-len)";
    let mut play = TestKeyspace::default();
    assert_eq!(play.say(&format!("SETBIT k {} 1", last + 1)), too_long);
    assert_eq!(play.say(&format!("BITFIELD k SET u2 {last} 1")), too_long);
    assert_eq!(play.say(&format!("GETBIT k {}", last + 1)), "0");
    assert_eq!(play.say("EXISTS k"), "0");
    assert_eq!(play.say(&format!("SETBIT k {last} 1")), "0");
    assert_eq!(play.say("BITPOS k 1"), last.to_string());
}

#[test]
fn a_command_that_changes_no_bit_writes_nothing() {
    let mut play = TestKeyspace::default();
    play.say("SETBIT k 9 1");
    let mut revision = |line: &str| {
        play.say(line);
        play.say("REVISIONS k").split(' ').next().map(str::to_owned)
    };
    let before = revision("GET k");
    for line in
        ["SETBIT k 9 1", "SETBIT k 0 0", "BITFIELD k SET u1 9 1 OVERFLOW FAIL INCRBY u1 9 1"]
    {
        assert_eq!(revision(line), before, "{line}");
    }
    assert_ne!(revision("SETBIT k 16 0"), before, "it is longer");
}

#[test]
fn a_string_becomes_raw_when_one_of_its_bits_changes() {
    play(&[
        ("MSET k a l a", "OK"),
        ("SETBIT k 0 0", "0"),
        ("BITFIELD l SET u1 0 0", "[0]"),
        ("OBJECT ENCODING k", "\"embstr\""),
        ("OBJECT ENCODING l", "\"embstr\""),
        ("SETBIT k 0 1", "0"),
        ("BITFIELD l SET u1 0 1", "[0]"),
        ("OBJECT ENCODING k", "\"raw\""),
        ("OBJECT ENCODING l", "\"raw\""),
    ]);
}

#[test]
fn bitop_is_correct_when_a_source_key_is_repeated_many_times() {
    let mut play = TestKeyspace::default();
    play.say("SETBIT long 8388607 1");
    play.say("SETBIT short 0 1");
    for (line, ones) in [
        ("XOR d short long short", "1"),
        ("XOR d short short", "0"),
        ("XOR d short short short", "1"),
        ("AND d long short long", "0"),
        ("OR d short long short", "2"),
    ] {
        play.say(&format!("BITOP {line}"));
        assert_eq!(play.say("BITCOUNT d"), ones, "{line}");
    }
    let often = " long".repeat(100_001);
    assert_eq!(play.say(&format!("BITOP XOR d{often}")), "1048576");
    assert_eq!(play.say("BITCOUNT d"), "1");
}

#[test]
fn bitcount_and_bitpos_reject_a_malformed_range_before_checking_the_key() {
    let mut play = TestKeyspace::in_format(3);
    play.say("SET string v");
    play.say("RPUSH list v");
    for line in ["BITCOUNT key 1", "BITCOUNT key a 1", "BITCOUNT key -1 -2 x", "BITPOS key 1 a"] {
        let [string, list, none] =
            ["string", "list", "none"].map(|key| play.run(&line.replace("key", key)));
        assert!(string.is_error() && string == list && string == none, "{line}");
    }
}
