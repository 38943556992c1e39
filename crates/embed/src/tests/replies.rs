//! Tests the conversion of replies to Rust types.

use std::collections::BTreeSet;

use super::{alone, run};
use crate::{Bytes, ErrorKind, FromReply, Reply};

#[test]
fn replies_of_real_commands_convert_to_the_requested_types() {
    let node = run(alone());
    let store = node.store().blocking();
    store.query::<()>(["SET", "n", "41"]).unwrap();
    assert_eq!(store.query(["INCR", "n"]), Ok(42_u64));
    assert_eq!(store.query(["GET", "n"]), Ok(42_i64));
    assert_eq!(store.query(["INCRBYFLOAT", "n", "0.5"]), Ok(42.5));
    assert_eq!(store.query(["TYPE", "n"]), Ok("string".to_owned()));
    assert_eq!(store.query(["EXISTS", "n"]), Ok(true));
    assert_eq!(store.query(["GET", "missing"]), Ok(None::<Bytes>));
    store.sadd("set", ["2", "1"]).unwrap();
    assert_eq!(store.query(["SMEMBERS", "set"]), Ok(BTreeSet::from([1_usize, 2])));
    store.zadd("scores", [("b", 1.5), ("a", 2.0)]).unwrap();
    let scores = vec![("b".to_owned(), 1.5), ("a".to_owned(), 2.0)];
    assert_eq!(store.query(["ZRANGE", "scores", "0", "-1", "WITHSCORES"]), Ok(scores));
}

#[test]
fn a_reply_conversion_error_says_that_the_command_was_executed() {
    let node = run(alone());
    let store = node.store().blocking();
    let error = store.query::<String>(["INCR", "n"]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Mismatch);
    assert!(!error.is_safe_to_retry());
    assert!(error.to_string().contains("was executed, but its reply (an integer)"), "{error}");
    assert_eq!(store.query(["GET", "n"]), Ok(1_i64));
    assert_eq!(store.query::<i64>(["LLEN", "n"]).unwrap_err().kind(), ErrorKind::Rejected);
}

#[test]
fn converting_a_reply_fails_if_the_requested_type_cannot_represent_the_value() {
    assert_eq!(u64::from_reply(&Reply::Int(-1)), None);
    assert_eq!(i64::from_reply(&Reply::bulk(b"1.5")), None);
    assert_eq!(i64::from_reply(&Reply::Nil), None);
    assert_eq!(String::from_reply(&Reply::bulk(b"\xff")), None);
    assert_eq!(<[i64; 2]>::from_reply(&Reply::Array(vec![Reply::Int(1)])), None);
    assert_eq!(Vec::<i64>::from_reply(&Reply::Array(vec![Reply::Int(1), Reply::Nil])), None);
}
