//! Tests that function libraries are stored atomically, and that deleting a library removes all its
//! records.

use quorate_api::functions::Definition;

use super::*;
use crate::testing::{TestKeyspace, audit, hex, records, show};

fn library(name: &str, functions: &[&str]) -> Library {
    let define = |name: &&str| Definition {
        name: Bytes::copy_from_slice(name.as_bytes()),
        description: None,
        flags: Bytes::new(),
    };
    Library {
        name: Bytes::copy_from_slice(name.as_bytes()),
        sha: [b'0'; SHA_DIGITS],
        code: format!("code-of-{name}").into(),
        functions: functions.iter().map(define).collect(),
    }
}

fn store(play: &mut TestKeyspace, policy: RestorePolicy, libraries: &[Library]) -> Reply {
    let words: Vec<_> = put_command(policy, libraries).iter().map(|word| word.to_vec()).collect();
    play.apply(&words)
}

fn owner(play: &TestKeyspace, function: &str) -> Option<Bytes> {
    play.keyspace.code().function(function.as_bytes()).unwrap().map(|found| found.library)
}

fn stored(play: &TestKeyspace) -> Vec<(Vec<u8>, Bytes)> {
    records(play.keyspace.engine(), system_space::functions_key().as_slice()).into_iter().collect()
}

#[test]
fn a_function_is_found_in_any_case_until_its_library_is_deleted() {
    let (mut play, lib) = (TestKeyspace::in_format(3), library("lib", &["Add", "get"]));
    assert_eq!(store(&mut play, RestorePolicy::Append, std::slice::from_ref(&lib)), Reply::Ok);
    assert_eq!(play.say("FLUSHALL"), "OK");
    let code = play.keyspace.code();
    let found = code.function(b"aDD").unwrap().unwrap();
    assert_eq!(found.name, "Add");
    assert_eq!(code.library_of(&found).unwrap(), "code-of-lib");
    let counts = LibraryStats { libraries: 1, functions: 2, bytes: lib.bytes() as u64 };
    assert_eq!(code.function_counts().unwrap(), counts);
    assert_eq!(play.run("FUNCTION.DELETE LIB"), Reply::err("Library not found"));
    assert_eq!(play.say("FUNCTION.DELETE lib"), "OK");
    assert_eq!(play.keyspace.code().function_counts().unwrap(), LibraryStats::default());
    assert_eq!(stored(&play).len(), 1, "only the counts are left");
    audit(&play.keyspace);
}

#[test]
fn libraries_that_collide_or_are_too_large_change_nothing() {
    let mut play = TestKeyspace::in_format(3);
    store(&mut play, RestorePolicy::Append, &[library("a", &["f"]), library("b", &["g"])]);
    let before = stored(&play);
    let large =
        Library { code: vec![0; LIBRARIES_BYTES_MAX - 1000].into(), ..library("c", &["h"]) };
    let new = || library("new", &["n"]);
    for (policy, second, error) in [
        (RestorePolicy::Append, library("a", &["h"]), "Library a already exists"),
        (RestorePolicy::Replace, library("a", &["G"]), "Function G already exists"),
        (RestorePolicy::Flush, library("a", &["N"]), "Function N already exists"),
        (RestorePolicy::Flush, library("new", &["h"]), "Library new already exists"),
        (RestorePolicy::Append, large.clone(), &functions::too_large()),
    ] {
        assert_eq!(store(&mut play, policy, &[new(), second]), Reply::err(error.to_owned()));
        assert_eq!(stored(&play), before, "{error}");
    }
    for policy in [RestorePolicy::Flush, RestorePolicy::Replace] {
        assert_eq!(store(&mut play, policy, std::slice::from_ref(&large)), Reply::Ok);
    }
    assert_eq!(owner(&play, "f"), None);
}

#[test]
fn functions_may_move_between_libraries_that_are_replaced_together() {
    let mut play = TestKeyspace::in_format(3);
    store(&mut play, RestorePolicy::Append, &[library("a", &["f", "old"]), library("b", &["g"])]);
    let swapped = [library("a", &["g"]), library("b", &["f"])];
    assert_eq!(store(&mut play, RestorePolicy::Replace, &swapped), Reply::Ok);
    let owners = ["f", "g", "old"].map(|name| owner(&play, name));
    assert_eq!(owners, [Some("b".into()), Some("a".into()), None]);
    assert_eq!(play.say("FUNCTION.FLUSH"), "OK");
    assert_eq!(stored(&play).len(), 1);
}

#[test]
fn a_malformed_function_put_is_a_syntax_error_and_stores_nothing() {
    let (mut play, sha) = (TestKeyspace::in_format(3), "0".repeat(SHA_DIGITS));
    for rest in ["KEEP", "APPEND a", "APPEND a 0 code listing", &format!("APPEND a {sha} code x")] {
        assert_eq!(play.run(&format!("FUNCTION.PUT {rest}")), Reply::syntax(), "{rest}");
    }
    assert_eq!(stored(&play), []);
}

#[test]
fn the_records_have_their_documented_bytes() {
    let (mut play, mut lib) = (TestKeyspace::in_format(3), library("l", &["F"]));
    lib.functions
        .iter_mut()
        .for_each(|it| (it.description, it.flags) = (Some("d".into()), "x,y".into()));
    store(&mut play, RestorePolicy::Append, &[lib]);
    let lines: Vec<_> = stored(&play).iter().map(|(key, value)| [hex(key), hex(value)]).collect();
    let function = format!("{}000000014600000003782c79000000016c", "30".repeat(SHA_DIGITS));
    let expected = [
        ["0123", "00000000000000010000000000000001000000000000020b"],
        ["0123016c", "000000000000020b000000014600000003782c79010000000164"],
        ["0123026c", "636f64652d6f662d6c"],
        ["01230366", &function],
    ];
    assert_eq!(lines, expected);
    assert_eq!(stored(&play).iter().filter(|(key, _)| is_code(key)).count(), 1);
    assert_eq!(show(&play.run("FUNCTION.LIST x*")), "[]");
}
