//! Tests behaviour of versioned keys that the reference model does not cover, such as imports,
//! recovery and isolation from the Redis keys.

use quorate_api::Reply;
use quorate_api::versioned::{
    Changes, EventKind, Import, ImportStep, ImportedLease, KeyRange, KeyValue, LeaseGrant,
    LeaseKeepAlive, LeaseTimeToLive, Put, RangeRequest, Refusal, Request as _, Txn,
};
use quorate_keyspace::{CLUSTER_FORMAT, depends_only_on_its_keys, written_keys};

use crate::versioned::node::{Node, call};

fn changes(start_revision: i64) -> Changes {
    Changes { range: KeyRange::all(), start_revision, prev_kv: true, ..Changes::default() }
}

fn all(node: &mut Node) -> Result<Vec<KeyValue>, Refusal> {
    node.run(&RangeRequest::new(KeyRange::all())).map(|response| response.kvs)
}

#[test]
fn redis_commands_and_versioned_keys_do_not_see_each_other() {
    let mut node = Node::in_memory();
    node.say("VKV.PUT k versioned");
    assert_eq!([node.say("GET k"), node.say("DBSIZE")], [Reply::Nil, Reply::Int(0)]);
    node.say("SET k plain");
    node.say("FLUSHALL");
    while node.housekeep(1000) {}
    let read = node.run(&RangeRequest::new(KeyRange::key("k"))).unwrap();
    assert_eq!((read.revision, &*read.kvs[0].value), (2, b"versioned".as_slice()));
}

#[test]
fn a_key_that_one_revision_puts_and_deletes_has_both_events() {
    let mut node = Node::in_memory();
    node.say("VKV.PUT k old");
    node.say("VKV.TXN THEN TXN THEN PUT k brief END THEN TXN THEN DEL k END");
    let events = node.run(&changes(3)).unwrap().events;
    let seen =
        events.iter().map(|it| (it.kind, &*it.kv.value, &*it.prev_kv.as_ref().unwrap().value));
    let expected: [(_, &[u8], &[u8]); 2] =
        [(EventKind::Put, b"brief", b"old"), (EventKind::Delete, b"", b"old")];
    assert_eq!(seen.collect::<Vec<_>>(), expected);
}

#[test]
fn lease_revoke_and_ttl_are_denied_if_an_attached_key_is_outside_the_within_globs() {
    let mut node = Node::in_memory();
    for line in ["VKV.LEASE GRANT 9 ID 5", "VKV.PUT a/1 v LEASE 5", "VKV.PUT b/1 v LEASE 5"] {
        node.say(line);
    }
    for line in ["REVOKE 5 WITHIN a/*", "REVOKE 5 WITHIN", "TTL 5 KEYS WITHIN b/*"] {
        let refusal = Txn::parse(node.say(&format!("VKV.LEASE {line}")));
        assert!(matches!(refusal, Err(Refusal::PermissionDenied(_))), "{line}: {refusal:?}");
    }
    assert_eq!(all(&mut node).unwrap().len(), 2);
    node.say("VKV.LEASE REVOKE 5 WITHIN a/* b/*");
    assert_eq!(all(&mut node).unwrap(), []);
}

#[test]
fn an_etcd_import_preserves_revisions_and_refuses_reads_and_writes_until_it_ends() {
    let mut node = Node::on_disk();
    let step = |revision, step| Import { revision, step };
    let kv = |key: &'static str, lease| KeyValue {
        key: key.into(),
        value: "v".into(),
        create_revision: 7,
        mod_revision: 80,
        version: 4,
        lease,
    };
    let add = |kvs| ImportStep::Add { leases: vec![ImportedLease { id: 5, ttl: 60 }], kvs };
    node.run(&step(90, ImportStep::Begin)).unwrap();
    node.run(&step(90, add(vec![kv("given up", 5)]))).unwrap();
    node.run(&step(100, ImportStep::Begin)).unwrap();
    assert_eq!(node.run(&step(90, ImportStep::End)), Err(Refusal::NotImporting));
    assert_eq!(node.run(&step(100, add(vec![kv("a", 6)]))), Err(Refusal::LeaseNotFound));
    assert_eq!(all(&mut node), Err(Refusal::Importing));
    assert_eq!(node.run(&Put::new("a", "v")), Err(Refusal::Importing));
    let kvs = vec![kv("a", 5), kv("b", 0)];
    for repeated in [add(kvs.clone()), add(kvs.clone()), ImportStep::End, ImportStep::End] {
        node.run(&step(100, repeated)).unwrap();
    }
    assert_eq!(all(&mut node), Ok(kvs));
    let figures = node.keyspace.versioned();
    assert_eq!((figures.revision, figures.keys, figures.leases), (100, 2, 1));
    assert_eq!(node.run(&LeaseTimeToLive { id: 5, keys: true }).unwrap().keys, ["a"]);
    assert_eq!(node.run(&step(200, ImportStep::Begin)), Err(Refusal::NotEmpty));
    assert_eq!(node.run(&changes(100)), Err(Refusal::Compacted { revision: 101 }));
    node.say("VKV.PUT b new");
    let event = node.run(&changes(101)).unwrap().events.remove(0);
    assert_eq!((event.kv.version, event.prev_kv), (5, Some(kv("b", 0))));
}

#[test]
fn recovery_advances_the_revision_further_the_more_time_was_lost() {
    for (lost_seconds, skipped) in [(0, 1 << 30), (86_400, (1 << 30) + 8_640_000_000)] {
        let mut node = Node::in_memory();
        let recover = |node: &mut Node| {
            let now_ms = node.keyspace.timestamp_ms() + 1000 * lost_seconds;
            node.entry(|keyspace| keyspace.skip_lost_revisions(now_ms).unwrap());
        };
        recover(&mut node);
        assert_eq!(node.run(&Put::new("k", "v")).unwrap().revision, 2, "unused keys stay so");
        recover(&mut node);
        let revision = 2 + skipped;
        assert_eq!(node.run(&changes(3)), Err(Refusal::Compacted { revision }));
        assert_eq!(node.run(&Put::new("k", "w")).unwrap().revision, revision + 1);
        while node.housekeep(1000) {}
        assert_eq!(
            (node.run(&changes(revision)).unwrap().events.len(), node.records(8, 10)),
            (1, 2)
        );
    }
}

#[test]
fn vkv_history_returns_the_revision_to_compact_for_an_age_or_size_limit() {
    let mut node = Node::in_memory();
    // The revisions 2 to 11 are made at the seconds 2 to 11.
    (0..10).for_each(|_| drop(node.run(&Put::new("k", vec![0; 10_000]))));
    let cases = [("0 0", 0), ("4500 0", 4), ("99000 0", 11), ("0 25000", 6), ("8500 25000", 8)];
    for (line, revision) in cases {
        assert_eq!(node.say(&format!("VKV.HISTORY {line}")), Reply::Int(revision), "{line}");
    }
}

#[test]
fn generated_lease_ids_are_distinct_and_below_two_to_the_53() {
    let mut node = Node::in_memory();
    let ids = [(); 2].map(|()| node.run(&LeaseGrant { ttl: 5, id: 0 }).unwrap().id);
    assert!(ids[0] != ids[1] && ids.iter().all(|id| (1..1 << 53).contains(id)), "{ids:?}");
    assert_eq!(node.run(&LeaseGrant { ttl: i64::MAX, id: 0 }), Err(Refusal::LeaseTtlTooLarge));
}

/// Grants the lease `id` for two seconds, with `count` keys of `mebibytes` each.
fn lease_with(node: &mut Node, id: i64, count: usize, mebibytes: usize) {
    node.run(&LeaseGrant { id, ttl: 2 }).unwrap();
    let value = bytes::Bytes::from(vec![0; mebibytes << 20]);
    for number in 0..count {
        let key = format!("{id}/{number}").into();
        node.run(&Put { key, value: value.clone(), lease: id, ..Put::default() }).unwrap();
    }
}

#[test]
fn lease_expiry_deletes_keys_in_bounded_steps_and_an_expired_lease_is_not_renewed() {
    for mut node in [Node::in_memory(), Node::on_disk()] {
        lease_with(&mut node, 1, 5, 20);
        lease_with(&mut node, 2, 1, 0);
        node.flush();
        let refusal = Txn::parse(node.say("VKV.LEASE REVOKE 1")).unwrap_err().to_string();
        assert!(refusal.contains("delete its keys first"), "{refusal}");
        for step in 1..=5 {
            assert_eq!(node.tick(500 * step), Reply::Int(0));
        }
        assert_eq!(node.keyspace.versioned().keys, 2, "four keys exceed the limit");
        assert_eq!(node.run(&LeaseKeepAlive { id: 1 }).unwrap().ttl, 0);
        assert_eq!(Put::parse(node.say("VKV.PUT k v LEASE 1")), Err(Refusal::LeaseNotFound));
        assert_eq!(node.run(&LeaseGrant { id: 1, ttl: 2 }), Err(Refusal::LeaseExists));
        assert_eq!([node.tick(3000), node.tick(3500)], [Reply::Int(1), Reply::Int(1)]);
        assert_eq!((node.keyspace.versioned().keys, node.keyspace.versioned().leases), (0, 0));
    }
}

#[test]
fn a_recovery_renews_every_lease() {
    for mut node in [Node::in_memory(), Node::on_disk()] {
        lease_with(&mut node, 1, 1, 0);
        (1..=4).for_each(|step| drop(node.tick(500 * step)));
        node.flush();
        node.entry(|keyspace| keyspace.skip_lost_revisions(0).unwrap());
        let ended = (5..=9).position(|step| node.tick(500 * step) == Reply::Int(1));
        assert_eq!(ended, Some(4));
    }
}

#[test]
fn lease_revoke_is_denied_if_matching_its_within_patterns_exceeds_the_work_limit() {
    let mut node = Node::in_memory();
    lease_with(&mut node, 1, 2000, 0);
    let costly = format!("VKV.LEASE REVOKE 1 WITHIN {}1/*", "*x ".repeat(10_000));
    let refusal = Txn::parse(node.say(&costly));
    assert!(matches!(refusal, Err(Refusal::PermissionDenied(_))), "{refusal:?}");
    node.say("VKV.LEASE REVOKE 1 WITHIN *x 1/*");
    assert_eq!(all(&mut node).unwrap(), []);
}

#[test]
fn a_sorted_limited_range_is_refused_if_the_selected_values_exceed_the_reply_limit() {
    let mut node = Node::in_memory();
    lease_with(&mut node, 1, 15, 0);
    lease_with(&mut node, 2, 15, 20);
    let reply = node.say("VKV.TXN THEN PUT k v THEN RANGE 1 TO 3 LIMIT 15 SORTBY MOD DESC");
    let refusal = Txn::parse(reply).map(drop).unwrap_err().to_string();
    assert!(refusal.contains("the reply is too large"), "{refusal}");
}

#[test]
fn redis_reads_may_overtake_versioned_writes_but_versioned_reads_overtake_no_write() {
    for line in ["VKV.PUT k v", "VKV.LEASE KEEPALIVE 1"] {
        let call = call(line);
        assert!(written_keys(call.spec, call.args.as_args(), |key| panic!("{key:?}")), "{line}");
    }
    for line in ["VKV.RANGE k", "VKV.TXN THEN RANGE k", "VKV.CHANGES k", "VKV.LEASE TTL 1"] {
        let call = call(line);
        assert!(!depends_only_on_its_keys(call.spec, call.args.as_args()), "{line}");
    }
}

#[test]
fn a_txn_above_128_operations_is_refused_in_format_4_and_accepted_in_format_5() {
    let released = "too many operations in txn request; the limits are 128 in a branch, 2048 in \
                    all, and 12 levels";
    for (op, count) in [(" THEN DEL k", 129), (" THEN RANGE k", 129), (" THEN RANGE k", 3000)] {
        let mut node = Node::in_memory();
        let line = format!("VKV.TXN{}", op.repeat(count));
        node.entry(|keyspace| keyspace.system_put(CLUSTER_FORMAT, vec![4].into()).unwrap());
        assert_eq!(node.say(&line), Reply::err(released));
        node.entry(|keyspace| keyspace.system_put(CLUSTER_FORMAT, vec![5].into()).unwrap());
        assert_eq!(Txn::parse(node.say(&line)).unwrap().responses.len(), count);
    }
}
