//! Tests that etcd requests that exceed a limit are rejected with a clear error, and that their
//! connection remains usable. Requests that exceed only the buffer pool must wait instead.

use bytes::Bytes;
use quorate_api::limits::{
    COMMAND_BYTES_MAX, ETCD_CONNECTION_CALLS_MAX, TXN_DEPTH_MAX, UNREAD_BYTES_MAX, VALUE_BYTES_MAX,
};
use quorate_etcd::messages::{
    Done, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use quorate_etcd::{Client, Code, Method, Receiver, Sender, Status};
use tokio::task::JoinSet;

use super::{Watch, assert_refused, connect, get, put, put_op, run, watcher};
use crate::cluster::{Cluster, JoinMode};

/// Sends `bytes`, and leaves the call open.
async fn send(client: &Client, method: Method, bytes: Bytes) -> Result<Option<Done>, Status> {
    let (mut sender, mut receiver) = client.open(method).await?;
    sender.send_bytes(bytes)?;
    receiver.next().await
}

fn framed(message: &[u8]) -> Bytes {
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat().into()
}

#[test]
fn the_largest_value_is_stored_and_an_oversized_length_prefix_is_rejected() {
    let cluster = Cluster::of(1);
    run(async {
        let client = connect(cluster.addr(0)).await;
        let largest = Bytes::from(vec![7; VALUE_BYTES_MAX]);
        put(&client, "large", largest.clone()).await.unwrap();
        assert!(get(&client, "large").await.unwrap() == Some(largest));
        assert_refused(put(&client, "k", vec![7; VALUE_BYTES_MAX + 1]).await, &Status::TOO_LARGE);
        assert_refused(put(&client, &"k".repeat(100_000), "v").await, &Status::TOO_LARGE);
        for (method, prefix) in [(Method::Put, b"\0\xff\0\0\0"), (Method::Watch, b"\0\0\x10\0\0")] {
            assert_refused(send(&client, method, prefix[..].into()).await, &Status::TOO_LARGE);
        }
        let garbage = send(&client, Method::Put, framed(b"\x0a\x7f")).await.unwrap_err();
        assert_eq!(garbage.code, Code::InvalidArgument);
        put(&client, "k", "v").await.unwrap();
    });
}

/// Encodes `levels` transactions as protobuf, each nested in the success branch of the previous
/// one.
fn nested(levels: usize) -> Vec<u8> {
    // Build the message backwards, because each length prefix depends on the bytes that follow it.
    let mut reversed = Vec::new();
    for tag in [0x22, 0x12].into_iter().cycle().take(2 * (levels - 1)) {
        let length = reversed.len();
        let digit = |at: usize| u8::try_from(length >> (7 * at) & 0x7f).unwrap();
        reversed.extend([digit(3), digit(2) | 0x80, digit(1) | 0x80, digit(0) | 0x80, tag]);
    }
    reversed.into_iter().rev().collect()
}

#[test]
fn transactions_that_are_too_deep_or_too_wide_are_refused() {
    let cluster = Cluster::of(1);
    run(async {
        let client = connect(cluster.addr(0)).await;
        send(&client, Method::Txn, framed(&nested(TXN_DEPTH_MAX))).await.unwrap();
        let wide = b"\x12\0".repeat(10_000_000);
        for txn in [nested(TXN_DEPTH_MAX + 1), nested(100_000), wide] {
            let refused = send(&client, Method::Txn, framed(&txn)).await;
            assert_refused(refused, &Status::TOO_MANY_OPERATIONS);
        }
        let puts = |count| {
            let success: Vec<RequestOp> =
                (0..count).map(|n| put_op(&format!("{n}"), "v")).collect();
            TxnRequest { success, ..TxnRequest::default() }
        };
        client.call::<TxnResponse>(Method::Txn, &puts(128)).await.unwrap();
        let refused = client.call::<TxnResponse>(Method::Txn, &puts(129)).await;
        assert_refused(refused, &Status::TOO_MANY_OPERATIONS);
    });
}

#[test]
fn raising_max_txn_ops_on_one_member_lets_it_commit_a_txn_that_all_members_apply() {
    let mut cluster = Cluster::of(3);
    let (leader, raised) = (cluster.leader(), cluster.followers()[0]);
    cluster.recipe_mut(raised).set(&["--max-txn-ops", "3000"]);
    cluster.restart_after_kill(raised);
    cluster.wait_until_ready();
    run(async {
        let puts = async |node: usize, count: usize| {
            let success = (0..count).map(|n| put_op(&format!("{n}"), "v")).collect();
            let request = TxnRequest { success, ..TxnRequest::default() };
            connect(cluster.addr(node)).await.call::<TxnResponse>(Method::Txn, &request).await
        };
        assert_refused(puts(leader, 129).await, &Status::TOO_MANY_OPERATIONS);
        assert_refused(puts(raised, 3001).await, &Status::TOO_MANY_OPERATIONS);
        assert_eq!(puts(raised, 3000).await.unwrap().responses.len(), 3000);
        for addr in cluster.addrs() {
            assert_eq!(get(&connect(&addr).await, "2999").await.unwrap().unwrap(), "v");
        }
    });
}

#[test]
fn a_flood_of_streams_is_refused_at_once_and_costs_other_connections_nothing() {
    let cluster = Cluster::of(1);
    run(async {
        let (flooder, other) = (connect(cluster.addr(0)).await, connect(cluster.addr(0)).await);
        let mut open = Vec::new();
        for _ in 0..ETCD_CONNECTION_CALLS_MAX {
            open.push(Watch::open(&flooder).await);
        }
        for _ in 0..100 {
            assert_refused(Watch::open(&flooder).await.next().await, &Status::TOO_MANY_REQUESTS);
            put(&flooder, "k", "v").await.unwrap();
        }
        let mut watch = Watch::of(&other, watcher("k")).await;
        let revision = put(&other, "k/1", "v").await.unwrap();
        assert_eq!(watch.revisions_until(revision).await, [revision]);
        // Cancelled calls no longer count towards the limit on concurrent calls.
        drop(open);
        while let Err(status) = send(&flooder, Method::LeaseKeepAlive, framed(b"")).await {
            assert!(status.is(&Status::TOO_MANY_REQUESTS), "{status}");
        }
    });
}

#[test]
fn a_node_at_its_connection_limit_is_unavailable_only_to_new_clients() {
    let mut cluster = Cluster::empty(&[]);
    cluster.add_as(JoinMode::Bootstrap, |recipe| {
        recipe.wrapper =
            ["sh", "-c", "ulimit -n 256 && exec \"$@\"", "sh"].map(String::from).into();
    });
    cluster.wait_until_ready();
    run(async {
        let mut served = Vec::new();
        let refused = loop {
            let client = connect(cluster.addr(0)).await;
            match get(&client, "k").await {
                Ok(_) => served.push(client),
                Err(status) => break status,
            }
        };
        assert_eq!(refused.code, Code::Unavailable, "{refused}");
        cluster.wait_for_log(0, "connections are refused");
        put(&served[0], "k", "v").await.unwrap();
    });
}

#[test]
fn large_reads_over_the_response_memory_limit_wait_without_blocking_small_calls() {
    let cluster = Cluster::of(1);
    run(async {
        let client = connect(cluster.addr(0)).await;
        put(&client, "large", vec![7; VALUE_BYTES_MAX / 2]).await.unwrap();
        let (request, mut unread) =
            (RangeRequest { key: "large".into(), ..Default::default() }, vec![]);
        for _ in 0..3 * UNREAD_BYTES_MAX / VALUE_BYTES_MAX {
            let (mut sender, receiver) = client.open(Method::Range).await.unwrap();
            sender.send(&request).and_then(|()| sender.finish()).unwrap();
            unread.push(receiver);
            put(&client, "k", "v").await.unwrap();
            assert_eq!(get(&client, "k").await, Ok(Some("v".into())));
        }
        for mut receiver in unread {
            let found: RangeResponse = receiver.next().await.unwrap().unwrap();
            assert_eq!(found.kvs[0].value.len(), VALUE_BYTES_MAX / 2);
        }
    });
}

#[test]
fn a_connection_outlasts_a_pause_in_which_all_its_calls_are_cancelled() {
    let mut cluster = Cluster::of(1);
    run(async {
        let client = connect(cluster.addr(0)).await;
        let mut watch = Watch::of(&client, watcher("k")).await;
        cluster.pause(0);
        for _ in 1..ETCD_CONNECTION_CALLS_MAX {
            let call = client.open(Method::Range).await.unwrap();
            // Yield so that the connection task sends the request.
            tokio::task::yield_now().await;
            drop(call);
        }
        cluster.resume(0);
        let revision = put(&client, "k/1", "v").await.unwrap();
        assert_eq!(watch.revisions_until(revision).await, [revision]);
    });
}

/// Starts `count` concurrent puts of `length` bytes.
fn start_puts(client: &Client, count: usize, length: usize) -> JoinSet<Result<i64, Status>> {
    let start = |_| {
        let client = client.clone();
        async move { put(&client, "bulk", vec![7; length]).await }
    };
    (0..count).map(start).collect()
}

/// Starts a node with the smallest buffer pool.
fn small_node() -> Cluster {
    Cluster::with_flags(1, &["--max-memory", "480mb"])
}

/// Starts calls whose length prefixes reserve one account's entire share of the smallest buffer
/// pool, and the pool's overdraft.
async fn occupy_pool(client: &Client) -> Vec<(Sender, Receiver)> {
    let mut calls = Vec::new();
    for length in [COMMAND_BYTES_MAX, 8_300_000, COMMAND_BYTES_MAX] {
        let (mut sender, receiver) = client.open(Method::Put).await.unwrap();
        let length = u32::try_from(length).unwrap().to_be_bytes();
        sender.send_bytes([&[0][..], &length].concat().into()).unwrap();
        calls.push((sender, receiver));
        get(client, "k").await.unwrap();
    }
    calls
}

#[test]
fn more_concurrent_puts_than_a_connection_has_streams_all_succeed() {
    let cluster = Cluster::of(1);
    run(async {
        let client = connect(cluster.addr(0)).await;
        // The client learns the limit on streams from the node's first frames.
        get(&client, "k").await.unwrap();
        for result in start_puts(&client, 2 * ETCD_CONNECTION_CALLS_MAX, 1).join_all().await {
            result.unwrap();
        }
    });
}

#[test]
fn puts_that_wait_for_memory_block_neither_small_calls_nor_each_other() {
    let cluster = small_node();
    run(async {
        let client = connect(cluster.addr(0)).await;
        let mut occupants = occupy_pool(&client).await;
        // Together, these puts exceed the connection's window several times.
        let mut puts = start_puts(&client, 100, 300_000);
        for _ in 0..50 {
            occupants[0].0.send_bytes(vec![0; 32 * 1024].into()).unwrap();
            put(&client, "k", "v").await.unwrap();
        }
        assert!(puts.try_join_next().is_none(), "a put has not waited for memory");
        // Cancelling the last call of `occupy_pool` frees only the pool's overdraft, so the puts
        // get memory one at a time.
        occupants.pop();
        while let Some(result) = puts.join_next().await {
            result.unwrap().unwrap();
        }
    });
}

#[test]
fn slow_but_steady_etcd_readers_are_not_evicted() {
    let (cluster, value) = (small_node(), Bytes::from(vec![7; 30_000_000]));
    run(async {
        put(&connect(cluster.addr(0)).await, "large", value.clone()).await.unwrap();
    });
    // This client's flow control window is small, so only a lower rate causes long pauses.
    crate::buffers::read_slowly(&cluster, 100_000, |addr| {
        run(async {
            let found = get(&connect(addr).await, "large").await.unwrap();
            assert!(found.as_ref() == Some(&value));
        });
    });
}

#[test]
fn a_client_that_never_finishes_its_requests_is_evicted_when_another_needs_the_memory() {
    let cluster = small_node();
    run(async {
        let (stalled, other) = (connect(cluster.addr(0)).await, connect(cluster.addr(0)).await);
        let _occupants = occupy_pool(&stalled).await;
        put(&other, "large", vec![7; VALUE_BYTES_MAX]).await.unwrap();
        assert_eq!(get(&stalled, "k").await.unwrap_err().code, Code::Unavailable);
        cluster.wait_for_log(0, "closing a stalled gRPC connection");
    });
}
