//! Tests the scope rules for single commands and for transactions.

use super::errors::two_databases;
use super::*;
use crate::command::{self, Flags, Merge};
use crate::prefix::{Prefix, PrefixSet};
use crate::{OwnedCall, Watch};

/// The commands that the front-end executes itself. In a sharded cluster they need no data, or
/// access data through a command that has a routing. Add a new command here once it is known to
/// work with shards, and to `docs/operate/shard-rules.md` if it behaves differently there.
const OF_CONNECTIONS: &str = "ACL AUTH CLIENT CLUSTER COMMAND CONFIG DEBUG DISCARD DUMP ECHO EXEC \
    FUNCTION HELLO HOTKEYS IMPORT INFO LATENCY LCS LEADER MODULE MONITOR MULTI PING PSUBSCRIBE \
    PUBLISH PUBSUB PUNSUBSCRIBE QUIT READONLY READWRITE REPLCONF RESET RESTORE ROLE SCRIPT SELECT \
    SENTINEL SLOWLOG SPUBLISH SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE SYNC TIME UNSUBSCRIBE UNWATCH WAIT \
    WAITAOF WATCH";

#[test]
fn commands_routed_by_key_access_only_their_keys_and_connection_commands_are_listed() {
    for spec in (0..=u16::MAX).filter_map(command::by_id) {
        let name = spec.name;
        if !spec.is_read() && !spec.is_write() {
            let is_known = OF_CONNECTIONS.split(' ').any(|known| known == name);
            assert!(is_known, "{name}: see OF_CONNECTIONS");
            continue;
        }
        let names_database = spec.syntax.split([' ', '[', ']', '-']).any(|word| word == "db");
        let reaches_further = names_database || spec.flags.has(Flags::SEEKS);
        let is_by_keys =
            matches!(spec.routing, Routing::Keys | Routing::CacheWrite | Routing::Divided(_));
        assert!(!is_by_keys || !reaches_further, "{name} reaches beyond its keys");
    }
}

#[test]
fn the_keys_of_a_command_that_can_be_divided_are_its_first_arguments() {
    for spec in (0..=u16::MAX).filter_map(command::by_id) {
        if matches!(spec.routing, Routing::CacheWrite | Routing::Divided(_)) {
            let is_list = matches!(
                spec.keys,
                Keys { first: 1, last: ..0, counted: 0, behind: None, stored: 0, .. }
            );
            assert!(is_list || spec.has_single_key(), "the router cannot reduce {}", spec.name);
        }
    }
}

#[test]
fn commands_are_routed_to_one_shard_divided_broadcast_or_refused() {
    let caches = PrefixSet::new([(Prefix::new(0, "c").unwrap(), ())]).unwrap();
    for (line, expected) in [
        ("MGET a {a}1", RoutingDecision::One(Scope::slot(15_495).into())),
        ("EVAL script 0", RoutingDecision::One(FullScope::ROOT)),
        ("JSON.MGET a b $", RoutingDecision::Divided(Merge::Values)),
        ("DEL a b", RoutingDecision::Divided(Merge::Sum)),
        ("MSET c{a} 1 c{b} 2", RoutingDecision::Divided(Merge::First)),
        ("MSET c{a} 1 c{b} 2 c{c}", RoutingDecision::Refused(several_slots())),
        ("MSET c{a} 1 b 2", RoutingDecision::Refused(several_slots())),
        ("MSETNX c{a} 1 c{b} 2", RoutingDecision::Refused(several_slots())),
        ("DBSIZE", RoutingDecision::Broadcast(BroadcastTargets::Matching, Merge::Sum)),
        ("FLUSHALL", RoutingDecision::Broadcast(BroadcastTargets::AllShards, Merge::First)),
        ("SCRIPT.EXISTS sha", RoutingDecision::Broadcast(BroadcastTargets::AllGroups, Merge::And)),
        ("FT.SEARCH books *", RoutingDecision::Index),
    ] {
        let call = call(0, line);
        let decision = decide(&SLOTS_ONLY, || &caches, ClientRequest::Command(call.as_call()));
        assert_eq!(decision, expected, "{line}");
    }
}

#[test]
fn a_transaction_that_watches_a_key_in_another_slot_may_be_refused() {
    let watches = vec![Watch { db: 0, key: "b".into(), revision: 0, seen: 0 }];
    let transaction = Transaction { watches, calls: vec![call(0, "SET a 1")], idempotency: None };
    let decision =
        decide(&SLOTS_ONLY, || PrefixSet::EMPTY, ClientRequest::Transaction(&transaction));
    assert_eq!(
        decision,
        RoutingDecision::WatchedRange(Scope::Slots { first: 3300, last: 15_495 }.into())
    );
    assert!(decision.may_be_refused());
}

pub(super) fn call(db: u8, line: &str) -> OwnedCall {
    OwnedCall { db, ..OwnedCall::new(line.split(' ')).unwrap() }
}

pub(super) fn text(reply: Reply) -> String {
    let Reply::Error(error) = reply else { panic!("{reply:?}") };
    error.spelled().into_owned()
}

fn need(db: u8, line: &str) -> Result<DataAccess, String> {
    let call = call(db, line);
    DataAccess::of(db, call.spec, call.args.as_args()).map_err(text)
}

#[test]
fn commands_are_routed_by_hash_slot_only_in_database_0() {
    let of_a = Ok(DataAccess::One(Scope::slot(15_495)));
    assert_eq!(need(0, "GET a"), of_a);
    assert_eq!(need(0, "ZUNIONSTORE {a}1 2 {a}2 a"), of_a);
    assert_eq!(need(0, "XREAD COUNT 1 STREAMS a {a}1 0 0"), of_a);
    assert_eq!(need(0, "SLOT.COUNT 15495"), of_a);
    assert_eq!(need(0, "GEORADIUS a 0 0 1 km STORE b"), Ok(DataAccess::SeveralSlots));
    assert_eq!(need(0, "EVAL script 0"), Ok(DataAccess::Nothing));
    assert_eq!(need(0, "DBSIZE"), Ok(DataAccess::AllShards));
    for line in ["MSET a 1 b 2", "DBSIZE", "EVAL script 0", "SORT a BY * GET w*", "SWAPDB 1 2"] {
        assert_eq!(need(1, line), Ok(DataAccess::One(Scope::Databases)), "{line}");
    }
    assert_eq!(need(1, "FLUSHALL"), Ok(DataAccess::AllShards));
    assert_eq!(need(1, "VKV.PUT a 1"), Ok(DataAccess::One(Scope::Root)));
}

#[test]
fn with_shards_no_command_moves_data_between_database_0_and_another() {
    let refused = [
        (0, "MOVE a 1"),
        (2, "MOVE a 0"),
        (0, "COPY a {a}1 DB 0 REPLACE db 3"),
        (1, "COPY a b DB 0"),
        (1, "SWAPDB 0 1"),
        (0, "SWAPDB 15 0"),
    ];
    for (db, line) in refused {
        assert_eq!(need(db, line), Err(text(two_databases())), "{line}");
    }
    for (db, line) in [(1, "MOVE a 2"), (0, "COPY a {a}1 DB 0"), (0, "MOVE a 99")] {
        assert!(matches!(need(db, line), Ok(DataAccess::One(_))), "{line}");
    }
}

#[test]
fn the_patterns_of_sort_must_have_the_tag_of_its_key_before_the_star() {
    for line in ["SORT a BY {a}w* GET # GET {a}*->f", "SORT a BY nosort", "SORT a STORE {a}*"] {
        assert!(matches!(need(0, line), Ok(DataAccess::One(_))), "{line}");
    }
    for pattern in ["w*", "*{a}", "{b}*", "{a*}", "a*", "{}{a}*"] {
        let refusal = need(0, &format!("SORT_RO a LIMIT 0 1 GET {pattern}")).unwrap_err();
        assert!(refusal.starts_with("ERR GET option of SORT denied"), "{pattern}");
    }
}

#[test]
fn the_commands_and_watched_keys_of_a_transaction_must_share_one_routing_scope() {
    let scope = |watched: &[&'static str], lines: &[(u8, &str)]| {
        let watch = |key: &&'static str| Watch { db: 0, key: (*key).into(), revision: 0, seen: 0 };
        let calls = lines.iter().map(|(db, line)| call(*db, line)).collect();
        let watches = watched.iter().map(watch).collect();
        Scope::of_transaction(&Transaction { watches, calls, idempotency: None }).map_err(text)
    };
    assert_eq!(scope(&["{a}1"], &[(0, "EVAL s 0"), (0, "GET a")]), Ok(Scope::slot(15_495)));
    assert_eq!(scope(&[], &[(1, "GET a"), (2, "FLUSHDB")]), Ok(Scope::Databases));
    assert_eq!(scope(&[], &[(0, "EVAL s 0")]), Ok(Scope::Root));
    assert_eq!(scope(&[], &[(1, "SCRIPT.LOAD s"), (1, "GET a")]), Ok(Scope::Databases));
    assert_eq!(scope(&[], &[(0, "SCRIPT.LOAD s"), (0, "GET a")]), Ok(Scope::slot(15_495)));
    assert_eq!(scope(&["b"], &[(0, "GET a")]), Err(text(several_slots())));
    assert_eq!(scope(&[], &[(0, "MGET a b")]), Err(text(several_slots())));
    assert_eq!(scope(&[], &[(0, "GET a"), (1, "GET a")]), Err(text(two_databases())));
    assert!(scope(&[], &[(0, "GET a"), (0, "VKV.PUT a 1")]).unwrap_err().contains("versioned"));
    assert!(scope(&[], &[(0, "FLUSHDB")]).unwrap_err().contains("FLUSHDB works on all shards"));

    let block = |lines: &[(u8, &str)]| scope(&[], &[&[(0, "IMPORT.STEP 1 2 p")], lines].concat());
    let from_b_to_a = Ok(Scope::Slots { first: 3300, last: 15_495 });
    assert_eq!(block(&[(0, "MSET c 1 a 1"), (0, "FLUSHDB"), (0, "GET b")]), from_b_to_a);
    assert_eq!(block(&[(0, "IMPORT.END"), (1, "GET a")]), Ok(Scope::Databases));
    assert_eq!(block(&[(0, "IMPORT.END")]), Ok(Scope::Root));
    assert_eq!(block(&[(0, "GET a"), (1, "GET a")]), Err(text(two_databases())));
}
