//! Tests that users and roles can be updated and deleted, and that they persist across restarts.

use quorate_api::acl::StoredUser;

use super::*;
use crate::store::users::load;
use crate::testing::{TestKeyspace, audit, records};

fn put(play: &mut TestKeyspace, name: &str, changed: u64, keeps: &str, rules: &str) -> Reply {
    let changed = changed.to_string();
    let words = ["ACL.PUT", name, &changed, keeps, rules];
    play.apply(&words.map(|word| word.as_bytes().to_vec()))
}

fn known(play: &TestKeyspace, name: &str) -> Arc<StoredUser> {
    Arc::clone(play.keyspace.users().get(name.as_bytes()).unwrap())
}

#[test]
fn changing_a_user_requires_the_revision_of_its_last_change() {
    let mut play = TestKeyspace::default();
    assert_eq!(put(&mut play, "ann", 5, "0", "on +get"), Reply::Nil);
    assert_eq!(put(&mut play, "ann", 0, "1", "on +get"), Reply::Ok);
    assert_eq!(put(&mut play, "ann", 0, "1", "on +set"), Reply::Nil);
    let first = known(&play, "ann");
    assert!(
        first.born == first.changed
            && first.acl_version == AclVersion(first.born)
            && first.user.is_on()
    );
    assert_eq!(put(&mut play, "ann", first.changed, "1", "on +get +set"), Reply::Ok);
    let second = known(&play, "ann");
    assert_eq!((second.born, second.acl_version), (first.born, first.acl_version));
    assert_eq!(put(&mut play, "ann", second.changed, "0", "on +set"), Reply::Ok);
    let third = known(&play, "ann");
    assert_eq!((third.born, third.acl_version), (first.born, AclVersion(third.changed)));
    assert!(!play.keyspace.users().uphold(first.acl_version));
}

#[test]
fn users_outlive_flushes_and_restarts_until_they_are_deleted() {
    let mut play = TestKeyspace::default();
    for name in ["ann", "bob"] {
        assert_eq!(put(&mut play, name, 0, "0", "on nopass ~a) ( +get )"), Reply::Ok);
    }
    let before = play.keyspace.digest();
    assert_eq!(play.say("FLUSHALL"), "OK");
    assert_eq!(*play.keyspace.users(), load(play.keyspace.engine()).unwrap());
    assert_eq!(play.keyspace.users().len(), 2);
    assert_eq!(play.say("ACL.DELETE ann eve ann"), "1");
    assert_ne!(play.keyspace.digest(), before);
    assert_eq!(*play.keyspace.users(), load(play.keyspace.engine()).unwrap());
    assert_eq!(play.say("ACL.DELETE bob"), "1");
    assert!(records(play.keyspace.engine(), &[1, 0x22]).is_empty());
    audit(&play.keyspace);
}

fn change_roles(play: &mut TestKeyspace, words: &[&[u8]]) -> Reply {
    let changed = play.keyspace.users().roles().changed.to_string();
    let words = [&[b"ACL.ROLES", changed.as_bytes()], words].concat();
    play.apply(&Vec::from_iter(words.into_iter().map(<[u8]>::to_vec)))
}

#[test]
fn role_changes_persist_and_only_revoking_permissions_invalidates_an_acl_version() {
    let (mut play, read_k) = (TestKeyspace::in_format(4), b"\x01\0\0\0\x01k\0\0\0\0".as_slice());
    assert_eq!(change_roles(&mut play, &[b"ENABLE"]), Reply::Nil, "there is no root");
    assert_eq!(put(&mut play, "root", 0, "0", "on role:root role:r"), Reply::Ok);
    for (words, keeps) in [
        (&[b"PUT".as_slice(), b"r", b""][..], true),
        (&[b"PUT", b"r", read_k], true),
        (&[b"ENABLE"], true),
        (&[b"PUT", b"r", b""], false),
        (&[b"PUT", b"r", read_k], true),
        (&[b"DELETE", b"r"], false),
        (&[b"DISABLE"], true),
    ] {
        let before = known(&play, "root").acl_version;
        assert_eq!(change_roles(&mut play, words), Reply::Ok);
        assert_eq!(play.keyspace.users().uphold(before), keeps, "{words:?}");
        assert_eq!(*play.keyspace.users(), load(play.keyspace.engine()).unwrap());
    }
    assert_eq!(play.run("ACL.ROLES 1 ENABLE"), Reply::Nil);
    assert!(change_roles(&mut play, &[b"PUT", b"r", b"\x01"]).is_error());
    assert!(play.keyspace.users().uphold(AclVersion::IMPLIED));
    audit(&play.keyspace);
}

#[test]
fn the_range_and_within_options_of_lease_commands_are_syntax_errors_before_format_4() {
    for (format, is_known) in [(3, false), (4, true)] {
        let mut play = TestKeyspace::in_format(format);
        play.run("VKV.LEASE GRANT 9 ID 1");
        play.run("VKV.PUT k v LEASE 1");
        assert!(play.run("VKV.LEASE KEEPALIVE 1 RANGE a k").is_error());
        for line in ["VKV.LEASE KEEPALIVE 1 WITHIN k", "VKV.LEASE REVOKE 1 RANGE a l"] {
            let old = Reply::err("syntax error: argument 3 must be a known option");
            assert_eq!(play.run(line) == old, !is_known, "{line}");
        }
        assert_eq!(play.keyspace.versioned().leases, u64::from(!is_known));
    }
}

#[test]
fn changes_to_users_in_a_dry_run_are_discarded() {
    let mut play = TestKeyspace::default();
    assert_eq!(put(&mut play, "ann", 0, "0", "on"), Reply::Ok);
    let before = Arc::clone(play.keyspace.users());
    play.keyspace.dry_run_here(|trial| {
        Arc::make_mut(&mut trial.store_for_test().system.users).remove(b"ann");
        assert!(trial.users().is_empty());
    });
    assert_eq!(*play.keyspace.users(), before);
}

#[test]
fn an_overlong_user_name_or_acl_rule_text_is_refused() {
    let mut play = TestKeyspace::default();
    for (name, rules) in
        [("n".repeat(USER_NAME_BYTES_MAX + 1), 1), ("n".to_owned(), USER_BYTES_MAX + 1)]
    {
        assert!(put(&mut play, &name, 0, "0", &"x".repeat(rules)).is_error());
    }
    assert!(play.keyspace.users().is_empty());
}
