//! Tests the replies of the list commands, and compares small and large lists with a reference
//! model.

use std::collections::VecDeque;

use crate::testing::{TestKeyspace, TestRng, audit, play};

const WRONG_TYPE: &str = "(WrongType) Operation against a key holding the wrong kind of value";

#[test]
fn elements_are_pushed_and_popped_at_both_ends() {
    play(&[
        ("RPUSH l a b c", "3"),
        ("LPUSH l x y", "5"),
        ("LRANGE l 0 -1", "[\"y\" \"x\" \"a\" \"b\" \"c\"]"),
        ("LRANGE l -2 100", "[\"b\" \"c\"]"),
        ("LRANGE l 3 1", "[]"),
        ("LRANGE l -100 0", "[\"y\"]"),
        ("LINDEX l 0", "\"y\""),
        ("LINDEX l -1", "\"c\""),
        ("LINDEX l 5", "nil"),
        ("LINDEX l x", "(Err) value is not an integer or out of range"),
        ("LINDEX nope x", "nil"),
        ("LLEN l", "5"),
        ("LPOP l", "\"y\""),
        ("RPOP l 2", "[\"c\" \"b\"]"),
        ("LPOP l 0", "[]"),
        ("LPOP l -1", "(Err) value is out of range, must be positive"),
        ("TYPE l", "list"),
        ("OBJECT ENCODING l", "\"listpack\""),
        ("LPOP l 9", "[\"x\" \"a\"]"),
        ("EXISTS l", "0"),
        ("LPOP l", "nil"),
        ("LPOP l 1", "nil array"),
        ("LPUSHX l a", "0"),
        ("RPUSHX l a", "0"),
        ("LRANGE l 0 -1", "[]"),
        ("SET s x", "OK"),
        ("LPUSH s a", WRONG_TYPE),
        ("LRANGE s 0 1", WRONG_TYPE),
    ]);
}

#[test]
fn elements_change_in_the_middle() {
    play(&[
        ("LSET l 0 a", "(Err) no such key"),
        ("RPUSH l a b a c a", "5"),
        ("LSET l -1 z", "OK"),
        ("LSET l 5 z", "(Err) index out of range"),
        ("LINSERT l BEFORE b x", "6"),
        ("LINSERT l AFTER c y", "7"),
        ("LINSERT l AFTER nope y", "-1"),
        ("LINSERT nope AFTER a y", "0"),
        ("LINSERT l BESIDE a y", "(Err) syntax error"),
        ("LRANGE l 0 -1", "[\"a\" \"x\" \"b\" \"a\" \"c\" \"y\" \"z\"]"),
        ("LREM l -1 a", "1"),
        ("LRANGE l 0 -1", "[\"a\" \"x\" \"b\" \"c\" \"y\" \"z\"]"),
        ("LREM l 0 nope", "0"),
        ("LREM l 0 a", "1"),
        ("LTRIM l 1 -2", "OK"),
        ("LRANGE l 0 -1", "[\"b\" \"c\" \"y\"]"),
        ("LTRIM l 5 9", "OK"),
        ("EXISTS l", "0"),
    ]);
}

#[test]
fn elements_move_between_lists() {
    play(&[
        ("RPUSH a 1 2 3", "3"),
        ("LMOVE a b LEFT RIGHT", "\"1\""),
        ("RPOPLPUSH a b", "\"3\""),
        ("LRANGE b 0 -1", "[\"3\" \"1\"]"),
        ("LMOVE b b LEFT RIGHT", "\"3\""),
        ("LRANGE b 0 -1", "[\"1\" \"3\"]"),
        ("LMOVE nope b LEFT LEFT", "nil"),
        ("LMOVE a b LEFT UP", "(Err) syntax error"),
        ("LMPOP 2 nope b RIGHT COUNT 5", "[\"b\" [\"3\" \"1\"]]"),
        ("LMPOP 2 nope b RIGHT", "nil array"),
        ("LMPOP 0 b RIGHT", "(Err) numkeys should be greater than 0"),
        ("LMPOP 1 a RIGHT COUNT 0", "(Err) count should be greater than 0"),
        ("SET s x", "OK"),
        ("LMOVE a s LEFT LEFT", WRONG_TYPE),
        ("LLEN a", "1"),
        ("KV.RESTORE one 0 \"\" \"\" list x", "OK"),
        ("LRANGE one 0 -1", "[\"x\"]"),
        ("COPY a copy", "1"),
        ("LRANGE copy 0 -1", "[\"2\"]"),
    ]);
}

#[test]
fn lpos_searches_from_either_end() {
    play(&[
        ("RPUSH l a b c a b a", "6"),
        ("LPOS l a", "0"),
        ("LPOS l a RANK 2", "3"),
        ("LPOS l a RANK -1", "5"),
        ("LPOS l a COUNT 0", "[0 3 5]"),
        ("LPOS l a COUNT 2 RANK -1", "[5 3]"),
        ("LPOS l a COUNT 0 MAXLEN 4", "[0 3]"),
        ("LPOS l a RANK -1 MAXLEN 1", "5"),
        ("LPOS l nope", "nil"),
        ("LPOS l nope COUNT 1", "[]"),
        ("LPOS l a COUNT -1", "(Err) COUNT can't be negative"),
        ("LPOS l a MAXLEN x", "(Err) MAXLEN can't be negative"),
        ("LPOS l a RANK x", "(Err) value is not an integer or out of range"),
        (
            "LPOS l a RANK -9223372036854775808",
            "(Err) value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        ),
        ("LPOS l a MAXLEN", "(Err) syntax error"),
    ]);
}

/// Runs one random command on both the list and its model, and compares the replies.
fn step(play: &mut TestKeyspace, model: &mut VecDeque<String>, rng: &mut TestRng, grows: bool) {
    let value = "v".repeat(1 + usize::try_from(rng.below(20)).unwrap()) + &rng.below(9).to_string();
    let place = rng.below(model.len() as u64 + 1);
    let at = usize::try_from(place).unwrap();
    let said =
        |value: Option<String>| value.map_or("nil".to_owned(), |value| format!("\"{value}\""));
    match rng.below(if grows { 9 } else { 14 }) {
        0..=3 => {
            model.push_back(value.clone());
            assert_eq!(play.say(&format!("RPUSH l {value}")), model.len().to_string());
        }
        4..=6 => {
            model.push_front(value.clone());
            assert_eq!(play.say(&format!("LPUSH l {value}")), model.len().to_string());
        }
        7 if at < model.len() => {
            model[at].clone_from(&value);
            assert_eq!(play.say(&format!("LSET l {place} {value}")), "OK");
        }
        8 if at < model.len() => {
            let pivot = model[at].clone();
            let first = model.iter().position(|it| *it == pivot).unwrap();
            model.insert(first + 1, value.clone());
            let reply = play.say(&format!("LINSERT l AFTER {pivot} {value}"));
            assert_eq!(reply, model.len().to_string());
        }
        9 if at < model.len() => {
            let wanted = model[at].clone();
            let first = model.iter().position(|it| *it == wanted).unwrap();
            model.remove(first);
            assert_eq!(play.say(&format!("LREM l 1 {wanted}")), "1");
        }
        10 | 11 => assert_eq!(play.say("LPOP l"), said(model.pop_front())),
        _ => assert_eq!(play.say("RPOP l"), said(model.pop_back())),
    }
}

#[test]
fn small_and_large_lists_match_a_model() {
    for seed in 0..4 {
        println!("seed {seed}");
        let (mut play, mut rng) = (TestKeyspace::default(), TestRng(seed));
        let mut model = VecDeque::new();
        for number in 0..900 {
            step(&mut play, &mut model, &mut rng, number < 400);
            if number % 50 == 0 {
                let all: Vec<_> = model.iter().map(|value| format!("\"{value}\"")).collect();
                assert_eq!(play.say("LRANGE l 0 -1"), format!("[{}]", all.join(" ")));
                audit(&play.keyspace);
            }
        }
        play.run("LTRIM l 3 -4");
        let left = model.len().saturating_sub(6);
        assert_eq!(play.say("LLEN l"), left.to_string());
        audit(&play.keyspace);
    }
}
