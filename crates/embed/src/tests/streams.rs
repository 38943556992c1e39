//! Tests the `Stream` adapters: their items, their cancel safety, and the errors that end them.

use std::fmt::Debug;
use std::future::poll_fn;
use std::pin::pin;

use bytes::Bytes;
use futures_util::stream::FusedStream as _;
use futures_util::{FutureExt as _, StreamExt as _};

use super::{LONG, alone, run};
use crate::testkit::Cluster;
use crate::versioned::{Compact, KeyRange, WatchRequest};
use crate::{Error, ErrorKind, ResultStream};

/// Waits for the next item, but drops the future after each poll, as a `select!` loop does.
async fn next_with_cancellation<T>(stream: &mut ResultStream<T>) -> Option<Result<T, Error>> {
    poll_fn(|cx| pin!(stream.next()).poll(cx)).await
}

/// Reads `stream` to its end, and returns the kind of the error that must be the last item.
async fn final_error<T: Debug>(mut stream: ResultStream<T>) -> ErrorKind {
    let mut items: Vec<_> = stream.by_ref().take(1000).collect().await;
    assert!(stream.is_terminated());
    assert!(stream.next().await.is_none());
    items.pop().unwrap().unwrap_err().kind()
}

#[test]
fn a_scan_stream_yields_each_remaining_key_once_despite_cancellation() {
    run(async {
        let node = alone().await;
        let store = node.store();
        let keys: Vec<String> = (0..2100).map(|at| format!("k{at:04}")).collect();
        let pairs = keys.iter().flat_map(|key| [key.as_str(), "v"]);
        store.command(["MSET", "other", "v"].into_iter().chain(pairs)).await.unwrap();
        let mut scan = store.scan("k");
        let mut found: Vec<Bytes> = vec![scan.next().await.unwrap().unwrap()];
        let mut stream = scan.into_stream();
        while let Some(key) = next_with_cancellation(&mut stream).await {
            found.push(key.unwrap());
        }
        found.sort();
        assert_eq!(found, keys);
        assert_eq!(stream.next().await, None);
    });
}

#[test]
fn streams_deliver_after_a_cancelled_wait_and_end_when_the_node_stops() {
    run(async {
        let node = alone().await;
        let (store, keys) = (node.store(), node.versioned());
        let mut messages = store.subscribe(["a"]).await.unwrap().into_stream();
        let request = WatchRequest::new(KeyRange::key("a"));
        let mut batches = keys.watch(request).await.unwrap().into_stream();
        let mut leaders = keys.observe("l").await.unwrap().into_stream();
        assert_eq!(leaders.next().await.unwrap().unwrap().leader, None);
        assert!(messages.next().now_or_never().is_none());
        assert!(batches.next().now_or_never().is_none());
        assert!(leaders.next().now_or_never().is_none());

        store.publish("a", "hello").await.unwrap();
        keys.put("a", "1").await.unwrap();
        let _leadership = keys.campaign("l", "ann", LONG).await.unwrap();
        assert_eq!(messages.next().await.unwrap().unwrap().payload, "hello");
        assert_eq!(batches.next().await.unwrap().unwrap().events[0].kv.value, "1");
        assert_eq!(leaders.next().await.unwrap().unwrap().leader.unwrap().value, "ann");

        node.shutdown().await.unwrap();
        assert_eq!(final_error(messages).await, ErrorKind::Stopped);
        assert_eq!(final_error(batches).await, ErrorKind::Stopped);
        assert_eq!(final_error(leaders).await, ErrorKind::Stopped);
        assert_eq!(final_error(store.scan("").into_stream()).await, ErrorKind::Stopped);
    });
}

#[test]
fn an_unread_subscription_stream_ends_as_overloaded() {
    run(async {
        let node = alone().await;
        let store = node.store();
        let messages = store.subscribe(["a"]).await.unwrap().into_stream();
        let payload = vec![b'x'; 1 << 20];
        let is_cancelled = (0..500).any(|_| store.blocking().publish("a", &payload) == Ok(0));
        assert!(is_cancelled);
        assert_eq!(final_error(messages).await, ErrorKind::Overloaded);
    });
}

#[test]
fn a_watch_stream_ends_after_compaction() {
    run(async {
        let node = alone().await;
        let keys = node.versioned();
        let old = keys.put("a", "1").await.unwrap();
        let revision = keys.put("a", "2").await.unwrap();
        keys.execute(&Compact { revision }).await.unwrap();
        let watch = keys.watch(WatchRequest::new(KeyRange::all()).starting_at(old)).await.unwrap();
        assert_eq!(final_error(watch.into_stream()).await, ErrorKind::Rejected);
    });
}

#[test]
fn a_watch_stream_continues_after_an_outage() {
    run(async {
        let cluster = Cluster::start(3).await.unwrap();
        let keys = |name| cluster.store(name).timeout(LONG).versioned();
        let request = WatchRequest::new(KeyRange::all());
        let mut batches = keys("n3").watch(request).await.unwrap().into_stream();
        cluster.partition(&["n3"]);
        keys("n1").put("a", "1").await.unwrap();
        assert_eq!(batches.next().await.unwrap().unwrap_err().kind(), ErrorKind::NotApplied);
        cluster.heal();
        assert_eq!(batches.next().await.unwrap().unwrap().events[0].kv.value, "1");
    });
}
