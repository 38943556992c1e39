//! Tests the typed methods for hashes, lists, sets and sorted sets. Most tests use the blocking
//! methods, which call the async methods.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;

use super::{LONG, alone, run, stable_leader};
use crate::ErrorKind;
use crate::testkit::Cluster;

fn b(text: &'static str) -> Bytes {
    Bytes::from(text)
}

#[test]
fn hash_methods_read_and_write_fields() {
    let node = run(alone());
    let store = node.store().blocking();
    assert_eq!(store.hgetall("h"), Ok(BTreeMap::new()));
    assert_eq!(store.hset("h", [("a", "1"), ("b", "2")]), Ok(2));
    assert_eq!(store.hsetnx("h", "a", "9"), Ok(false));
    assert_eq!(store.hincrby("h", "a", -3), Ok(-2));
    assert_eq!(store.hmget("h", ["x", "b"]), Ok(vec![None, Some(b("2"))]));
    assert_eq!(store.hgetall("h"), Ok(BTreeMap::from([(b("a"), b("-2")), (b("b"), b("2"))])));
    assert_eq!(store.hdel("h", ["a", "x"]), Ok(1));
    assert_eq!((store.hexists("h", "a"), store.hlen("h")), (Ok(false), Ok(1)));
    assert_eq!((store.hkeys("h"), store.hvals("h")), (Ok(vec![b("b")]), Ok(vec![b("2")])));
    assert_eq!(store.hsetnx("h", "", b"\0\xff"), Ok(true));
    assert_eq!(store.hget("h", ""), Ok(Some(Bytes::from_static(b"\0\xff"))));
}

#[test]
fn list_methods_work_at_both_ends() {
    let node = run(alone());
    let store = node.store().blocking();
    assert_eq!((store.lpop("l"), store.lrange("l", 0, -1)), (Ok(None), Ok(Vec::new())));
    assert_eq!(store.rpush("l", ["c", "d", "a"]), Ok(3));
    assert_eq!(store.lpush("l", ["b", "a"]), Ok(5));
    assert_eq!(store.lrem("l", -1, "a"), Ok(1));
    assert_eq!(store.lset("l", 1, "B"), Ok(()));
    assert_eq!(store.lrange("l", 0, -1).unwrap(), ["a", "B", "c", "d"]);
    assert_eq!((store.lindex("l", -1), store.lindex("l", 4)), (Ok(Some(b("d"))), Ok(None)));
    assert_eq!(store.ltrim("l", 0, 2), Ok(()));
    assert_eq!((store.lpop("l"), store.rpop("l")), (Ok(Some(b("a"))), Ok(Some(b("c")))));
    assert_eq!(store.llen("l"), Ok(1));
}

#[test]
fn a_blocking_pop_waits_for_an_element_but_not_with_a_zero_timeout() {
    run(async {
        let node = alone().await;
        let store = node.store();
        // `boxed` also proves that the future is `Send`.
        let mut waiting = store.blpop(["other", "l"], None).boxed();
        assert!(waiting.as_mut().now_or_never().is_none());
        assert_eq!(store.blpop(["empty"], Some(Duration::ZERO)).await, Ok(None));
        store.rpush("l", ["a", "b", "c"]).await.unwrap();
        assert_eq!(waiting.await, Ok(Some((b("l"), b("a")))));
        assert_eq!(store.brpop(["l"], Some(LONG)).await, Ok(Some((b("l"), b("c")))));
    });
}

#[test]
fn dropping_a_blpop_future_puts_the_popped_element_back_in_the_list() {
    run(async {
        let node = alone().await;
        let store = node.store();
        let mut dropped = store.blpop(["l"], None).boxed();
        assert!(dropped.as_mut().now_or_never().is_none());
        assert_eq!(store.blpop(["empty"], Some(Duration::ZERO)).await, Ok(None));
        store.rpush("l", ["a"]).await.unwrap();
        assert_eq!(store.llen("l").await, Ok(0));
        drop(dropped);
        assert_eq!(store.blpop(["l"], Some(LONG)).await, Ok(Some((b("l"), b("a")))));
        assert_eq!(store.blpop(["l"], Some(Duration::ZERO)).await, Ok(None));
    });
}

#[test]
fn a_shutdown_waits_until_the_elements_of_a_dropped_pop_have_returned() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let start = || crate::Builder::new("n1").data_dir(dir.path()).bootstrap().start();
        let node = start().await.unwrap();
        let store = node.store().timeout(LONG);
        store.rpush("l", ["a"]).await.unwrap();
        let mut dropped = store.blpop(["l"], None).boxed();
        assert!(dropped.as_mut().now_or_never().is_none());
        let mut shutdown = Box::pin(node.shutdown());
        assert_eq!(store.blpop(["l"], Some(Duration::ZERO)).await, Ok(None));
        assert!(shutdown.as_mut().now_or_never().is_none());
        // A blocked command ends with an error once the shutdown has begun.
        store.blpop(["empty"], None).await.unwrap_err();
        drop(dropped);
        shutdown.await.unwrap();
        let node = start().await.unwrap();
        assert_eq!(node.store().timeout(LONG).llen("l").await, Ok(1));
    });
}

#[test]
fn set_methods_change_and_combine_sets() {
    let node = run(alone());
    let store = node.store().blocking();
    assert_eq!((store.smembers("s"), store.spop("s")), (Ok(BTreeSet::new()), Ok(None)));
    assert_eq!((store.sadd("s", ["a", "b", "a"]), store.sadd("t", ["b", "c"])), (Ok(2), Ok(2)));
    assert_eq!((store.sismember("s", "a"), store.scard("s")), (Ok(true), Ok(2)));
    assert_eq!(store.smembers("s"), Ok(BTreeSet::from([b("a"), b("b")])));
    assert_eq!(store.sinter(["s", "t"]), Ok(BTreeSet::from([b("b")])));
    assert_eq!(store.sunion(["s", "t"]), Ok(BTreeSet::from([b("a"), b("b"), b("c")])));
    assert_eq!(store.sdiff(["s", "t"]), Ok(BTreeSet::from([b("a")])));
    assert_eq!(store.srem("s", ["a", "x"]), Ok(1));
    assert_eq!(store.spop("s"), Ok(Some(b("b"))));
}

#[test]
fn sorted_set_methods_select_by_rank_and_by_score() {
    let node = run(alone());
    let store = node.store().blocking();
    assert_eq!((store.zrange("z", 0, -1), store.zpopmin("z", 1)), (Ok(vec![]), Ok(vec![])));
    assert_eq!((store.zscore("z", "a"), store.zrank("z", "a")), (Ok(None), Ok(None)));
    assert_eq!(store.zadd("z", [("a", 1.0), ("b", 2.0), ("c", 3.0), ("d", 4.0)]), Ok(4));
    assert_eq!(store.zincrby("z", "d", 0.5), Ok(4.5));
    assert_eq!((store.zrank("z", "a"), store.zrevrank("z", "a")), (Ok(Some(0)), Ok(Some(3))));
    assert_eq!(store.zrange("z", 0, 1), Ok(vec![(b("a"), 1.0), (b("b"), 2.0)]));
    assert_eq!(store.zrevrange("z", 0, 0), Ok(vec![(b("d"), 4.5)]));
    assert_eq!((store.zcount("z", 1.0..3.0), store.zcount("z", 1.0..=3.0)), (Ok(2), Ok(3)));
    assert_eq!(store.zcount("z", (Bound::Excluded(3.0_f64), Bound::Unbounded)), Ok(1));
    assert_eq!(store.zrangebyscore("z", 2.0.., Some(1)), Ok(vec![(b("b"), 2.0)]));
    assert_eq!(store.zrangebyscore("z", .., None), store.zrange("z", 0, -1));
    assert_eq!(store.zpopmax("z", 1), Ok(vec![(b("d"), 4.5)]));
    assert_eq!(store.zremrangebyscore("z", ..2.0), Ok(1));
    assert_eq!((store.zrem("z", ["b", "x"]), store.zcard("z")), (Ok(1), Ok(1)));
    assert_eq!(store.zpopmin("z", usize::MAX), Ok(vec![(b("c"), 3.0)]));
    for score in [0.1 + 0.2, 5e-324, f64::MAX, f64::INFINITY, f64::NEG_INFINITY] {
        store.zadd("z", [("a", score)]).unwrap();
        assert_eq!((store.zscore("z", "a"), store.zcount("z", ..)), (Ok(Some(score)), Ok(1)));
    }
}

#[test]
fn typed_methods_refuse_wrong_types_empty_input_and_nan() {
    let node = run(alone());
    let store = node.store().blocking();
    store.set("text", "v").unwrap();
    assert_eq!(store.hgetall("text").unwrap_err().kind(), ErrorKind::Rejected);
    assert_eq!(store.lset("l", 0, "a").unwrap_err().kind(), ErrorKind::Rejected);
    assert_eq!(store.sadd("s", Vec::<String>::new()).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(store.blpop(Vec::<String>::new(), None).unwrap_err().kind(), ErrorKind::Invalid);
    let members = [("a", 1.0), ("b", f64::NAN)];
    assert_eq!(store.zadd("z", members).unwrap_err().kind(), ErrorKind::Rejected);
    assert_eq!(store.zcount("z", f64::NAN..).unwrap_err().kind(), ErrorKind::Rejected);
    assert_eq!(store.zcard("z"), Ok(0));
}

#[test]
fn typed_methods_use_the_database_and_the_idempotency_key_on_a_follower() {
    run(async {
        let cluster = Cluster::start_with(2, stable_leader).await.unwrap();
        let store = cluster.store("n2").timeout(LONG).database(3);
        assert_eq!(store.zadd("z", [("a", 1.5), ("b", 2.0)]).boxed().await, Ok(2));
        for _ in 0..2 {
            let popped = store.idempotency_key("pop").zpopmin("z", 1).await;
            assert_eq!(popped, Ok(vec![(b("a"), 1.5)]));
        }
        assert_eq!(store.zcard("z").await, Ok(1));
        assert_eq!(store.database(0).zcard("z").await, Ok(0));
    });
}
