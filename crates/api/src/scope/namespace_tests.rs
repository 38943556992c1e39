//! Tests the scope rules and the shard map of a cluster with namespaces.

use super::tests::{call, text};
use super::*;
use crate::namespace::{NamespaceId, Namespaces};
use crate::prefix::{Prefix, PrefixSet};
use crate::shards::{ShardId, ShardMap, Slots, Split};

fn prefix(db: u8, text: &str) -> Prefix {
    Prefix::new(db, text).unwrap()
}

/// Returns the map after each split. In the last map, shard 1 has the whole default namespace,
/// shard 2 has `q:`, shard 3 has `q:mail:`, shard 4 has database 3, and shards 5 and 6 share `c:`.
fn history() -> Vec<ShardMap> {
    let first = ShardMap::default().plan_slots(ShardId::ROOT, Slots::all());
    let first = Split { namespaces: Namespaces::whole().into(), ..first };
    let mut maps = vec![ShardMap::default().after(&first).unwrap()];
    for (number, (db, text)) in (10..).zip([(0, "q:"), (0, "q:mail:"), (3, ""), (0, "c:")]) {
        let map = maps.last().unwrap();
        let plan = Split { number, ..map.plan_namespace(&[prefix(db, text)]).unwrap() };
        let next = map.after(&plan).unwrap();
        assert_eq!(Some(&plan.revert(next.owner(plan.parent).unwrap())), map.owner(plan.parent));
        maps.push(next);
    }
    let plan = maps[4].plan_slots(ShardId(5), "8192-16383".parse().unwrap());
    maps.push(maps[4].after(&plan).unwrap());
    maps
}

#[test]
fn a_command_goes_to_the_shard_that_has_all_keys_which_it_can_access() {
    let map = history().pop().unwrap();
    for (db, line, expected) in [
        (0, "MSET a 1 b 2", "1"),
        (0, "MOVE a 1", "1"),
        (0, "SWAPDB 1 2", "1"),
        (0, "RENAME q:a q:mail", "2"),
        // The two consecutive spaces in the command produce an empty key.
        (0, "EVAL s 2  q:a", "2"),
        (0, "EVAL s 1  argument", "1"),
        (0, "RENAME  q:a", "SeveralSlots"),
        (0, "SORT q:a BY q:w*", "2"),
        (0, "SCAN 0 MATCH * COUNT 5 match q:mail:*", "3"),
        (3, "FLUSHDB", "4"),
        (0, "GET c:{b}", "5"),
        (0, "KEYS c:{a}*", "6"),
        (0, "MSET c:{a} 1 c:{b} 2", "SeveralSlots"),
        (0, "MSET {a} 1 q:{a} 2", "SeveralSlots"),
        (0, "KEYS q:*", "AllShards"),
        (0, "SLOT.COUNT 7", "AllShards"),
        (0, "SORT q:a BY q:*", "CROSSSLOT"),
        (1, "COPY a q:a DB 0", "CROSSSLOT"),
        (0, "SWAPDB 0 1", "CROSSSLOT"),
        (0, "SWAPDB 1 3", "CROSSSLOT"),
    ] {
        let call = call(db, line);
        let found = match map.namespaces().need(db, call.spec, call.args.as_args()) {
            Ok(DataAccess::One(scope)) => map.shard_of_scope(scope).to_string(),
            Ok(other) => format!("{other:?}"),
            Err(error) => text(error),
        };
        assert!(found.starts_with(expected), "{line}: {found}");
    }
}

#[test]
fn a_script_is_aborted_when_it_leaves_its_namespace_but_not_when_it_leaves_its_slot() {
    let map = history().pop().unwrap();
    let denial = |declared: &str, line| {
        let own = map.namespaces().scope_of_key(0, declared.as_bytes());
        let call = call(0, line);
        map.namespaces().admit_call(own, 0, call.spec, call.args.as_args()).err()
    };
    assert_eq!(denial("q:a", "DEL q:b q:c"), None);
    assert_eq!(denial("c:{a}", "KEYS c:{a}*"), None);
    assert!(!denial("c:{a}", "GET c:{b}").unwrap().aborts_script);
    assert!(denial("q:a", "SET  value").unwrap().aborts_script);
    assert!(denial("q:a", "DBSIZE").unwrap().aborts_script);
    let denial = denial("q:a", "DEL q:b q:mail:\r\n").unwrap();
    assert!(denial.aborts_script);
    assert!(text(denial.reply).contains(r#"key "q:mail:\r\n" of namespace 3"#));
}

#[test]
fn sort_patterns_that_may_stay_within_one_shard_are_left_for_that_shard_to_check() {
    let map = history().pop().unwrap();
    for (line, is_left_to_shard) in [
        ("SORT a BY *->field", true),
        ("SORT q:a GET q:* STORE q:b", true),
        ("SORT_RO q:mail:a GET *", true),
        ("SORT a BY q:*", false),
        ("SORT a BY * STORE q:b", false),
        ("SORT c:{a} BY *", false),
    ] {
        let call = call(0, line);
        let transaction = Transaction { calls: vec![call.clone()], ..Transaction::default() };
        for request in
            [ClientRequest::Command(call.as_call()), ClientRequest::Transaction(&transaction)]
        {
            match decide(map.namespaces(), || PrefixSet::EMPTY, request) {
                RoutingDecision::DerivedKeys { .. } => assert!(is_left_to_shard, "{line}"),
                RoutingDecision::Refused(_) => assert!(!is_left_to_shard, "{line}"),
                other => panic!("{line}: {other:?}"),
            }
        }
    }
}

#[test]
fn a_new_namespace_must_be_split_from_one_shard_and_leave_that_shard_some_keys() {
    let map = history().pop().unwrap();
    for (prefixes, why) in [
        (&["c:pages:"][..], "already spread over 2 shards"),
        (&["a", "q:a"], "is in shard 2"),
        (&["q:"], "already exists"),
        (&["q:", "q:a"], "would keep no keys"),
    ] {
        let prefixes = Vec::from_iter(prefixes.iter().map(|text| prefix(0, text)));
        let refusal = map.plan_namespace(&prefixes).unwrap_err();
        assert!(refusal.contains(why), "{refusal}");
    }
}

#[test]
fn a_map_is_rebuilt_from_shard_records_only_if_each_key_has_one_owner() {
    let maps = history();
    let rebuilt = |ages: &[usize]| {
        let records = ages.iter().enumerate().map(|(at, age)| maps[*age].owners()[at].clone());
        ShardMap::of_owners(records.collect())
    };
    assert_eq!(rebuilt(&[4, 2, 2, 3, 5, 5]).as_ref(), maps.last());
    assert_eq!(rebuilt(&[4, 1, 2, 3, 5, 5]), None, "shard 2 still has the keys of shard 3");
    assert_eq!(rebuilt(&[4, 2, 2, 3]), None, "no shard has the cache");

    let ancestors = maps[5].owners().iter().map(|owner| maps[1].ancestor_of(owner).0);
    assert_eq!(Vec::from_iter(ancestors), [1, 2, 2, 1, 1, 1]);
    assert_eq!(maps[5].namespaces().find(&[prefix(0, "c:")]), NamespaceId::new(5));
}
