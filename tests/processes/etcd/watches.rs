//! Tests etcd watch streams over gRPC, including slow readers, leader failure and node shutdown.

use quorate_etcd::messages::{
    CompactionRequest, DeleteRangeRequest, Done, Empty, EventType, Filter, WatchCancelRequest,
    WatchCreateRequest, WatchRequest,
};
use quorate_etcd::{Code, Method, Status};

use super::{Watch, assert_refused, bytes, connect, get, put, run, watcher};
use crate::cluster::Cluster;

#[test]
fn one_stream_answers_its_requests_in_their_order() {
    let cluster = Cluster::of(3);
    run(async {
        let client = connect(cluster.addr(cluster.followers()[0])).await;
        let mut watch = Watch::open(&client).await;
        let deletions = WatchCreateRequest {
            watch_id: 9,
            filters: vec![Filter::NOPUT],
            prev_kv: true,
            ..watcher("a")
        };
        watch.create(deletions.clone());
        watch.create(deletions);
        watch.create(WatchCreateRequest { range_end: bytes("A"), ..watcher("a") });
        watch.create(watcher("a"));
        let cancel_request = Some(WatchCancelRequest { watch_id: 0 });
        watch.0.send(&WatchRequest { cancel_request, ..Default::default() }).unwrap();
        for expected in [
            (9, true, false, ""),
            (-1, true, true, "mvcc: duplicate watch ID provided on the WatchStream"),
            (-1, true, true, "mvcc: watcher range is empty"),
            (0, true, false, ""),
            (0, false, true, ""),
        ] {
            let it = watch.next().await.unwrap();
            assert_eq!((it.watch_id, it.created, it.canceled, &*it.cancel_reason), expected);
        }
        put(&client, "a/1", "old").await.unwrap();
        let delete = DeleteRangeRequest { key: bytes("a/1"), ..Default::default() };
        client.call::<Done>(Method::DeleteRange, &delete).await.unwrap();
        let event = watch.next().await.unwrap().events.remove(0);
        assert_eq!((event.kind, event.prev_kv.unwrap().value), (EventType::DELETE, bytes("old")));

        let revision = put(&client, "elsewhere", "v").await.unwrap();
        watch
            .0
            .send(&WatchRequest { progress_request: Some(Empty {}), ..Default::default() })
            .unwrap();
        let progress = watch.next().await.unwrap();
        assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, revision));

        let compact = CompactionRequest { revision, physical: false };
        client.call::<Done>(Method::Compact, &compact).await.unwrap();
        let mut late =
            Watch::of(&client, WatchCreateRequest { start_revision: 2, ..watcher("a") }).await;
        let ended = late.next().await.unwrap();
        assert_eq!((ended.canceled, ended.compact_revision), (true, revision));
    });
}

#[test]
fn a_large_revision_is_fragmented_only_for_watchers_that_request_it() {
    let cluster = Cluster::of(1);
    run(async {
        let client = connect(cluster.addr(0)).await;
        for key in ["a/1", "a/2", "a/3"] {
            put(&client, key, vec![7; 1 << 20]).await.unwrap();
        }
        let create = WatchCreateRequest { prev_kv: true, ..watcher("a") };
        let mut whole = Watch::of(&client, create.clone()).await;
        let mut pieces = Watch::of(&client, WatchCreateRequest { fragment: true, ..create }).await;
        let delete = DeleteRangeRequest { key: bytes("a"), range_end: bytes("b"), prev_kv: false };
        client.call::<Done>(Method::DeleteRange, &delete).await.unwrap();
        for is_fragment in [true, true, false] {
            let response = pieces.next().await.unwrap();
            assert_eq!((response.fragment, response.events.len()), (is_fragment, 1));
        }
        let response = whole.next().await.unwrap();
        assert_eq!((response.fragment, response.events.len()), (false, 3));
    });
}

#[test]
fn a_watcher_that_does_not_read_blocks_no_other_call_and_misses_no_event() {
    let cluster = Cluster::of(1);
    run(async {
        let client = connect(cluster.addr(0)).await;
        let mut slow = Watch::of(&client, watcher("a")).await;
        let mut fast = Watch::of(&client, watcher("a")).await;
        let mut written = Vec::new();
        // Write far more than a stream's flow control windows and buffers can hold.
        for _ in 0..200 {
            let revision = put(&client, "a/1", vec![7; 100_000]).await.unwrap();
            assert_eq!(fast.revisions_until(revision).await, [revision]);
            written.push(revision);
        }
        assert_eq!(slow.revisions_until(written[199]).await, written);
    });
}

#[test]
fn stalled_watchers_over_the_buffer_limit_do_not_block_other_clients() {
    let cluster = Cluster::of(1);
    run(async {
        let (slow, other) = (connect(cluster.addr(0)).await, connect(cluster.addr(0)).await);
        let mut stalled = Vec::new();
        for _ in 0..40 {
            stalled.push(Watch::of(&slow, watcher("a")).await);
        }
        let mut fast = Watch::of(&other, watcher("a")).await;
        for _ in 0..3 {
            let revision = put(&other, "a/1", vec![7; 8 << 20]).await.unwrap();
            assert_eq!(fast.revisions_until(revision).await, [revision]);
            assert_eq!(get(&other, "a/1").await.unwrap().unwrap().len(), 8 << 20);
        }
        // Cancelling the other watchers releases their memory.
        let mut last = stalled.pop().unwrap();
        drop(stalled);
        assert_eq!(last.revisions_until(4).await, [2, 3, 4]);
    });
}

#[test]
fn a_watch_and_its_writer_on_a_follower_do_not_notice_that_the_leader_is_killed() {
    let mut cluster = Cluster::of(3);
    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    run(async {
        let mut client = connect(cluster.addr(follower)).await;
        client.set_metadata("hasleader", "true").unwrap();
        let mut watch = Watch::of(&client, watcher("a")).await;
        let mut written = Vec::new();
        for number in 0..40 {
            if number == 20 {
                cluster.kill(&[leader]);
            }
            written.push(put(&client, &format!("a/{number}"), "v").await.unwrap());
        }
        assert_eq!(written, (2..42).collect::<Vec<_>>());
        assert_eq!(watch.revisions_until(41).await, written);

        let mut patient = Watch::of(&connect(cluster.addr(follower)).await, watcher("a")).await;
        let other = cluster.running().into_iter().find(|node| *node != follower).unwrap();
        cluster.kill(&[other]);
        assert_refused(watch.next().await, &Status::NO_LEADER);
        cluster.restart(other);
        cluster.leader();
        let revision = put(&client, "a/last", "v").await.unwrap();
        assert_eq!(patient.revisions_until(revision).await, [revision]);
    });
}

#[test]
fn a_node_shutdown_ends_watch_streams_with_status_unavailable() {
    let mut cluster = Cluster::of(1);
    run(async {
        let mut watch = Watch::of(&connect(cluster.addr(0)).await, watcher("a")).await;
        cluster.process(0).signal(rustix::process::Signal::TERM);
        let status = watch.next().await.unwrap_err();
        assert_eq!(status.code, Code::Unavailable);
        assert!(status.is(&Status::STOPPED) || status.message.starts_with("stopped"), "{status}");
    });
    assert!(cluster.wait_for_end(0, crate::patience::LONG).success());
}
