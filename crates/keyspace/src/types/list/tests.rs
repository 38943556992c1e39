//! Tests the replies of the list commands.

pub(crate) mod layout;
mod model;
mod work;

use std::path::Path;

use quorate_engine::testing::ThreadedEngine;
use quorate_engine::{DiskFactory, DiskOptions, Engine, EngineFactory};

use crate::testing::play;

/// A disk engine whose buffers are so small that a large list does not fit into them.
fn disk(dir: &Path) -> impl Engine + use<> {
    let options = DiskOptions { cache_bytes: 64 * 1024, flush_bytes: 128 * 1024 };
    let mut engine = DiskFactory::new(options).fresh(dir).unwrap();
    engine.seal(b"").unwrap();
    ThreadedEngine::inline(engine)
}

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
fn lset_linsert_lrem_and_ltrim_edit_a_list() {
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
