//! Uses the items that 0.5.0 added to the crate `quorate`, as programs of that release did.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use quorate::api::alarm::AlarmKind;
use quorate::blocking::run;
use quorate::versioned::{Batch, Observed, Observer, Watch};
use quorate::{Builder, Bytes, Error, FORMATS, Message, NodeConfig, ResultStream, Status};

use crate::Outcome;

const _: fn(Watch) -> ResultStream<Batch> = Watch::into_stream;
const _: fn(Observer) -> ResultStream<Observed> = Observer::into_stream;

#[test]
fn hashes_have_typed_methods() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    let store = node.store();
    assert_eq!(store.hset("user", [("name", "Ada"), ("visits", "1")])?, 2_usize);
    assert!(!store.hsetnx("user", "name", "Bob")? && store.hexists("user", "name")?);
    assert_eq!(store.hincrby("user", "visits", 2_i64)?, 3_i64);
    assert_eq!(store.hget("user", "name")?, Some(Bytes::from("Ada")));
    assert_eq!(store.hmget("user", ["visits", "city"])?, [Some(Bytes::from("3")), None]);
    assert_eq!([store.hdel("user", ["visits"])?, store.hlen("user")?], [1_usize, 1]);
    assert_eq!(store.hkeys("user")?, ["name"]);
    assert_eq!(store.hvals("user")?, ["Ada"]);
    assert_eq!(store.hgetall("user")?, BTreeMap::from([("name".into(), "Ada".into())]));
    assert!(matches!(store.llen("user"), Err(Error::Rejected { .. })));
    Ok(())
}

#[test]
fn lists_have_typed_methods() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    let store = node.store();
    assert_eq!(store.rpush("jobs", ["b", "c", "d", "e", "f"])?, 5_usize);
    assert_eq!([store.lpush("jobs", ["x"])?, store.llen("jobs")?], [6_usize, 6]);
    store.lset("jobs", 0_i64, "a")?;
    assert_eq!(store.lindex("jobs", -1_i64)?, Some(Bytes::from("f")));
    assert_eq!(store.lrem("jobs", 0_i64, "f")?, 1_usize);
    store.ltrim("jobs", 0_i64, 3_i64)?;
    assert_eq!(store.lrange("jobs", 0_i64, -1_i64)?, ["a", "b", "c", "d"]);
    assert_eq!(store.lpop("jobs")?, Some(Bytes::from("a")));
    assert_eq!(store.rpop("jobs")?, Some(Bytes::from("d")));
    assert_eq!(store.blpop(["empty", "jobs"], None)?, Some(("jobs".into(), "b".into())));
    assert_eq!(store.brpop(["jobs"], None)?, Some(("jobs".into(), "c".into())));
    assert_eq!(store.blpop(["jobs"], Some(Duration::from_millis(1)))?, None::<(Bytes, Bytes)>);
    Ok(())
}

#[test]
fn sets_have_typed_methods() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    let store = node.store();
    assert_eq!([store.sadd("all", ["a", "b", "c"])?, store.sadd("one", ["a"])?], [3_usize, 1]);
    assert_eq!([store.srem("all", ["c"])?, store.scard("all")?], [1_usize, 2]);
    assert!(store.sismember("all", "b")?);
    assert_eq!(store.smembers("all")?, BTreeSet::from(["a", "b"].map(Bytes::from)));
    assert_eq!(store.sunion(["one", "all"])?, store.smembers("all")?);
    assert_eq!(store.sinter(["all", "one"])?, BTreeSet::from([Bytes::from("a")]));
    assert_eq!(store.sdiff(["all", "one"])?, BTreeSet::from([Bytes::from("b")]));
    assert_eq!(store.spop("one")?, Some(Bytes::from("a")));
    Ok(())
}

#[test]
fn sorted_sets_have_typed_methods() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    let store = node.store();
    let only = |member: &'static str, score: f64| vec![(Bytes::from(member), score)];
    assert_eq!(store.zadd("z", [("a", 1.0), ("b", 2.0), ("c", 3.0), ("d", 4.0)])?, 4_usize);
    assert_eq!((store.zincrby("z", "d", 0.5)?, store.zscore("z", "d")?), (4.5_f64, Some(4.5)));
    assert_eq!([store.zrank("z", "b")?, store.zrevrank("z", "b")?], [Some(1_usize), Some(2)]);
    assert_eq!([store.zcard("z")?, store.zcount("z", 1.0..3.0)?], [4_usize, 2]);
    assert_eq!(store.zrange("z", 0_i64, 0_i64)?, only("a", 1.0));
    assert_eq!(store.zrevrange("z", 0_i64, 0_i64)?, only("d", 4.5));
    assert_eq!(store.zrangebyscore("z", 2.0.., Some(1_usize))?, only("b", 2.0));
    assert_eq!(store.zpopmin("z", 1_usize)?, only("a", 1.0));
    assert_eq!(store.zpopmax("z", 1_usize)?, only("d", 4.5));
    assert_eq!([store.zrem("z", ["b"])?, store.zremrangebyscore("z", ..=3.0)?], [1_usize, 1]);
    Ok(())
}

#[test]
fn the_async_store_has_typed_methods_and_streams() -> Outcome {
    run(async {
        let node = Builder::new("n1").in_memory().start().await?;
        let store = node.store();
        store.rpush("jobs", ["a"]).await?;
        let keys: Vec<Bytes> = store.scan("j").into_stream().try_collect().await?;
        assert_eq!(keys, ["jobs"]);
        assert_eq!(store.blpop(["jobs"], None).await?, Some(("jobs".into(), "a".into())));

        let mut news: ResultStream<Message> = store.subscribe(["news"]).await?.into_stream();
        store.publish("news", "hello").await?;
        assert_eq!(news.try_next().await?.unwrap().payload, "hello");
        Ok(())
    })
}

#[test]
fn settings_and_statistics_keep_their_names_and_types() {
    assert!(FORMATS.contains(5));
    let mut config = NodeConfig::new("n1", "dir");
    assert!(!config.always_primary && !config.cluster_direct_routing);
    assert_eq!((config.txn_ops_max, config.front_threads), (128_usize, None::<usize>));
    config.front_threads = Some(3);
    assert_eq!(config.front_thread_count(Some(1_usize)), 3_usize);
    assert_eq!((config.unix_socket, config.unix_socket_mode), (None::<PathBuf>, 0o600_u32));

    let status = Status::default();
    assert_eq!((status.rejected_join, status.can_evict_caches), (None::<String>, None::<bool>));
    assert_eq!(status.lua_memory_bytes, 0_u64);
    assert_eq!(AlarmKind::ShardsBlocked.as_str(), "shards-blocked");
}
