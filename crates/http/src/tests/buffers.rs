//! Tests how HTTP connections use the node's buffer pool, and what happens when a client leaves.

use std::sync::Arc;

use quorate_api::buffers::{Charge, Pool};
use quorate_api::handle::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::limits::{ManualClock, pass};
use super::node::FakeNode;
use super::world::{Fixture, TestResponse, run, yields};
use crate::Options;

const POOL_BYTES: usize = 200_000;

fn small_world() -> (Fixture, Pool, ManualClock) {
    let (pool, hands) = (Pool::with_limit(POOL_BYTES), ManualClock::default());
    let options =
        Options { buffers: pool.clone(), clock: Some(Arc::new(hands.clone())), ..Options::new("") };
    let node = FakeNode::new().with(b"large", &vec![0; POOL_BYTES]).with(b"small", b"v");
    (Fixture::with(node, options), pool, hands)
}

/// Takes the whole pool and its overdraft.
fn fill(pool: &Pool) -> Charge {
    let mut charge = pool.account().charge(0);
    run(charge.grow(POOL_BYTES));
    charge
}

fn put(length: usize) -> Vec<u8> {
    let head = format!("PUT /v1/kv/k HTTP/1.1\r\nHost: 10.0.0.1\r\nContent-Length: {length}");
    format!("{head}\r\n\r\n{}", "v".repeat(length)).into()
}

#[test]
fn a_body_waits_for_memory_without_a_timeout_while_small_requests_pass() {
    let (mut world, pool, hands) = small_world();
    let others = fill(&pool);
    assert_eq!(world.post("PUT /v1/kv/j", "v").status, 204);
    let (request, mut response) = (put(5 * POOL_BYTES), Vec::new());
    world.talk(async |mut stream| {
        let release = async {
            for _ in 0..200 {
                pass(&hands, 1).await;
                pool.review();
                assert_eq!(pool.used(), POOL_BYTES);
            }
            drop(others);
        };
        tokio::join!(stream.write_all(&request), release).0.unwrap();
        stream.shutdown().await.unwrap();
        stream.read_to_end(&mut response).await.unwrap();
    });
    assert_eq!((TestResponse::all(&response, false)[0].status, pool.used()), (204, 0));
}

#[test]
fn a_full_buffer_pool_rejects_only_responses_that_encoding_inflates_greatly() {
    let (mut world, pool, _) = small_world();
    let _others = pool.account().charge(2 * pool.ceiling());
    assert_eq!(world.get("GET /v1/kv/large").status, 200);
    // JSON needs six bytes for each zero byte.
    world.get("GET /key/large").problem(503, "overloaded");
    assert_eq!(world.get("GET /v1/kv/small").status, 200);
    let echoed = format!(r#"{{"value":"{}"}}"#, "v".repeat(POOL_BYTES));
    assert!(world.post("POST /keys/k", &echoed).exact() == (200, &*echoed));
}

#[test]
fn a_client_that_stops_sending_or_reading_is_evicted_when_others_need_its_memory() {
    let read = b"GET /v1/kv/large HTTP/1.1\r\nHost: 10.0.0.1\r\n\r\n";
    for (request, reviews) in [(&put(POOL_BYTES)[..1000], 20), (&read[..], 110)] {
        let (mut world, pool, _) = small_world();
        world.talk(async |mut stream| {
            stream.write_all(request).await.unwrap();
            yields(100).await;
            let _others = pool.account().charge(2 * POOL_BYTES);
            for _ in 0..reviews {
                pool.review();
            }
            assert!(stream.read_to_end(&mut Vec::new()).await.unwrap() < POOL_BYTES);
        });
        assert_eq!((pool.evictions(), pool.used()), (1, 0));
    }
}

#[test]
fn a_pending_write_holds_its_buffer_memory_until_a_client_disconnect_cancels_it() {
    let (mut world, pool, hands) = small_world();
    world.node.hangs = true;
    world.talk(async |mut stream| {
        stream.write_all(&put(POOL_BYTES)).await.unwrap();
        pass(&hands, 40).await;
        assert_eq!(pool.used(), POOL_BYTES);
        drop(stream);
        pass(&hands, 3).await;
    });
    assert!(matches!(&world.node.held[..], [Request::CallUnder(_, _, reply)] if reply.is_closed()));
    assert_eq!(pool.used(), 0);
}

#[test]
fn a_half_closed_client_gets_its_whole_response_however_late() {
    let (pipes, mut opened) = tokio::sync::mpsc::channel(1);
    let (hands, mut response) = (ManualClock::default(), Vec::new());
    let options =
        Options { pipes: Some(pipes), clock: Some(Arc::new(hands.clone())), ..Options::new("") };
    let request = b"POST /v1/commands HTTP/1.1\r\nHost: localhost\r\nContent-Length: 23\r\n\r\n\
                    {\"commands\":[[\"PING\"]]}";
    Fixture::with(FakeNode::new(), options).talk(async |mut stream| {
        stream.write_all(request).await.unwrap();
        stream.shutdown().await.unwrap();
        pass(&hands, 100).await;
        response.push(stream.read_u8().await.unwrap());
        opened.recv().await.unwrap().write_all(b":1\r\n").await.unwrap();
        stream.read_to_end(&mut response).await.unwrap();
    });
    assert!(response.starts_with(b"HTTP/1.1 200 OK\r\n"));
    assert_eq!(TestResponse::all(&response, false)[0].text(), r#"{"replies":[1]}"#);
}
