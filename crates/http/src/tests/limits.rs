//! Tests the size limits for bodies, headers and keys, and the timeouts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use quorate_api::limits;
use quorate_env::clock::Sleep;
use quorate_env::{Clock, Mono};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::node::FakeNode;
use super::world::{Fixture, TestResponse, yields};
use crate::{Options, Refusal};

#[test]
fn a_body_over_the_limit_is_rejected_by_its_content_length() {
    let mut world = Fixture::new();
    let length = limits::VALUE_BYTES_MAX + 1;
    let head =
        format!("PUT /v1/kv/k HTTP/1.1\r\nHost: 10.0.0.1\r\nContent-Length: {length}\r\n\r\n");
    let answer = world.raw(head.as_bytes());
    TestResponse::all(&answer, false)[0].problem(413, "too-large");
    assert!(world.node.calls.is_empty());
}

#[test]
fn a_body_over_the_limit_is_refused_as_it_arrives() {
    let mut world = Fixture::new();
    let mut request =
        b"POST /join HTTP/1.1\r\nHost: 10.0.0.1\r\nTransfer-Encoding: chunked\r\n\r\n\
                        11000\r\n"
            .to_vec();
    request.extend_from_slice(&vec![b' '; 0x11000]);
    request.extend_from_slice(b"\r\n0\r\n\r\n");
    TestResponse::all(&world.raw(&request), false)[0].problem(413, "too-large");
}

#[test]
fn a_value_of_exactly_the_maximum_size_is_stored() {
    let options = Options::new("");
    let mut world = Fixture::with(FakeNode::new(), options);
    let value = vec![7; limits::VALUE_BYTES_MAX];
    assert_eq!(world.send("PUT /v1/kv/k", &[], &value).status, 204);
    assert_eq!(world.node.data[b"k".as_slice()].0.len(), value.len());
}

#[test]
fn request_headers_over_the_size_limit_return_431() {
    let mut world = Fixture::new();
    let header = format!("X-Long: {}", "x".repeat(limits::HTTP_HEADER_BYTES_MAX));
    let request = format!("GET /livez HTTP/1.1\r\nHost: 10.0.0.1\r\n{header}\r\n\r\n");
    assert_eq!(TestResponse::all(&world.raw(request.as_bytes()), false)[0].status, 431);
}

#[test]
fn an_oversized_key_in_a_json_body_is_rejected() {
    let mut world = Fixture::new();
    let body = format!("{{\"{}\":\"v\"}}", "k".repeat(limits::KEY_BYTES_MAX + 1));
    world.post("POST /key", &body).problem(400, "bad-request");
    assert!(world.node.calls.is_empty());
}

#[test]
fn post_key_rejects_more_pairs_than_the_command_argument_limit_allows() {
    let mut world = Fixture::new();
    let pairs = (0..limits::ARGS_MAX / 2).map(|number| format!("\"{number}\":\"\""));
    let body = format!("{{{}}}", pairs.collect::<Vec<_>>().join(","));
    let problem = world.post("POST /key", &body).problem(400, "bad-request");
    assert!(problem["detail"].as_str().unwrap().contains("more than 524287 pairs"), "{problem}");
}

/// A manual clock that the test advances in seconds.
#[derive(Clone, Default)]
pub(super) struct ManualClock(Arc<AtomicU64>);

impl Clock for ManualClock {
    fn now(&self) -> Mono {
        Mono(Duration::from_secs(self.0.load(Ordering::Relaxed)))
    }
    fn wall_ms(&self) -> u64 {
        784_111_777_000
    }
    fn sleep_until(&self, at: Mono) -> Sleep {
        let hands = self.clone();
        Box::pin(std::future::poll_fn(move |_| match hands.now() {
            now if now >= at => Poll::Ready(()),
            _ => Poll::Pending,
        }))
    }
}

pub(super) fn timed() -> (Fixture, ManualClock) {
    let hands = ManualClock::default();
    let clock: Arc<dyn Clock> = Arc::new(hands.clone());
    let options = Options { clock: Some(clock), ..Options::new("") };
    (Fixture::with(FakeNode::new(), options), hands)
}

/// Lets `seconds` pass one by one, and lets all tasks run after each.
pub(super) async fn pass(hands: &ManualClock, seconds: u64) {
    for _ in 0..seconds {
        hands.0.fetch_add(1, Ordering::Relaxed);
        yields(10).await;
    }
}

#[test]
fn every_response_has_a_date_header() {
    let (mut world, _) = timed();
    for request in ["GET /livez", "GET /v1/kv/k", "GET /nowhere", "PATCH /v1/kv/k"] {
        let date = world.get(request).header("date").map(str::to_owned);
        assert_eq!(date.as_deref(), Some("Sun, 06 Nov 1994 08:49:37 GMT"), "{request}");
    }
}

#[test]
fn only_health_checks_are_served_at_the_connection_limit() {
    let mut world = Fixture::new();
    world.refusal = Some(Refusal::Full);
    let answer = world.post("PUT /v1/kv/k", "v");
    answer.problem(503, "overloaded");
    assert_eq!(answer.header("retry-after"), Some("1"));
    assert!(world.node.calls.is_empty());
    // A refused connection is closed after one answer, to make space for others.
    let twice = b"GET /livez HTTP/1.1\r\nHost: 10.0.0.1\r\n\r\n".repeat(2);
    let answers = TestResponse::all(&world.raw(&twice), false);
    assert_eq!((answers.len(), answers[0].exact()), (1, (200, "ok\n")));
    assert_eq!(answers[0].header("connection"), Some("close"));
    assert_eq!(world.get("GET /readyz").status, 200);
}

#[test]
fn a_client_that_never_finishes_its_request_headers_is_disconnected() {
    let (mut world, hands) = timed();
    let read = world.talk(async |mut stream| {
        stream.write_all(b"GET /livez HTTP/1.1\r\nHo").await.unwrap();
        for _ in 0..21 {
            pass(&hands, 1).await;
            drop(stream.write_all(b"x").await);
        }
        stream.read(&mut [0; 10]).await.unwrap()
    });
    assert_eq!(read, 0);
}

#[test]
fn an_idle_connection_stays_open_for_ten_minutes_and_is_closed_soon_after() {
    let (mut world, hands) = timed();
    let request = b"GET /livez HTTP/1.1\r\nHost: 10.0.0.1\r\n\r\n";
    world.talk(async |mut stream| {
        let mut buffer = vec![0; 4096];
        for _ in 0..3 {
            pass(&hands, 600).await;
            stream.write_all(request).await.unwrap();
            assert!(stream.read(&mut buffer).await.unwrap() > 0);
        }
        pass(&hands, 621).await;
        assert_eq!(stream.read(&mut buffer).await.unwrap(), 0);
    });
}

#[test]
fn a_body_that_stops_arriving_closes_the_connection() {
    let (mut world, hands) = timed();
    let head = b"PUT /v1/kv/k HTTP/1.1\r\nHost: 10.0.0.1\r\nContent-Length: 9\r\n\r\nabc";
    let read = world.talk(async |mut stream| {
        stream.write_all(head).await.unwrap();
        pass(&hands, 90).await;
        stream.read(&mut [0; 10]).await.unwrap()
    });
    assert_eq!(read, 0);
    assert!(world.node.calls.is_empty());
}

#[test]
fn a_client_that_does_not_read_is_disconnected() {
    let (mut world, hands) = timed();
    world.node = FakeNode::new().with(b"k", &vec![b'x'; 1024 * 1024]);
    world.talk(async |mut stream| {
        let request = b"GET /v1/kv/k HTTP/1.1\r\nHost: 10.0.0.1\r\n\r\n";
        stream.write_all(request).await.unwrap();
        pass(&hands, 100).await;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        assert!(answer.len() < 1024 * 1024);
    });
}

#[test]
fn a_connection_does_not_time_out_while_the_node_processes_its_request() {
    let (mut world, hands) = timed();
    world.node.hangs = true;
    world.listen(async |mut stream| {
        let request = b"GET /v1/kv/k HTTP/1.1\r\nHost: 10.0.0.1\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut byte = [0; 1];
        tokio::select! {
            biased;
            read = stream.read(&mut byte) => panic!("answered or closed: {read:?}"),
            () = pass(&hands, 1000) => {}
        }
    });
}

#[test]
fn the_limits_in_the_http_documentation_match_the_code() {
    let mebibytes = |bytes: usize| format!("{} MiB", bytes / 1024 / 1024);
    for row in [
        format!("| a key | {} KiB", limits::KEY_BYTES_MAX / 1024),
        format!("| a value | {} |", mebibytes(limits::VALUE_BYTES_MAX)),
        format!("| a JSON body | {} |", mebibytes(limits::COMMAND_BYTES_MAX)),
        format!("| the request line and headers | {} KiB", limits::HTTP_HEADER_BYTES_MAX / 1024),
        format!("whose ceiling is {} ", mebibytes(limits::UNREAD_BYTES_MAX)),
    ] {
        assert!(crate::index::REFERENCE.contains(&row), "{row}");
    }
}
