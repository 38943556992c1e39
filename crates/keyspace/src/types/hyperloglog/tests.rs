//! Tests that HyperLogLog estimates and encodings match the results of redis-server 7.0.15.

use crate::testing::{TestKeyspace, play};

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
