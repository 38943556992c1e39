//! Tests `/v1/commands` against a fake Redis front-end with scripted replies. `tests/processes`
//! covers the real Redis front-end.

use quorate_api::buffers::Pool;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use super::node::FakeNode;
use super::world::{Fixture, TestResponse};
use crate::Options;

/// The memory that is available for responses.
const LIMIT_BYTES: usize = 300_000;

/// Returns the response to `body`, if the Redis connection sends `replies` and then closes.
fn answer(body: &Value, replies: &str) -> TestResponse {
    let (pipes, mut opened) = mpsc::channel(1);
    let buffers = Pool::with_limit(1000);
    let _others = buffers.account().charge(buffers.ceiling() - LIMIT_BYTES);
    let options = Options { pipes: Some(pipes), buffers: buffers.clone(), ..Options::new("") };
    let (body, mut bytes) = (body.to_string(), Vec::new());
    let head = "POST /v1/commands HTTP/1.1\r\nHost: localhost\r\nConnection: close";
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    Fixture::with(FakeNode::new(), options).talk(async |mut stream| {
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut pipe = opened.recv().await.unwrap();
        // Wait for buffer pool memory for the commands, as the real Redis front-end does.
        buffers.account().charge(0).grow(body.len()).await;
        pipe.write_all(replies.as_bytes()).await.unwrap();
        drop(pipe);
        stream.read_to_end(&mut bytes).await.unwrap();
    });
    TestResponse::all(&bytes, false).pop().unwrap()
}

fn is_unknown(reply: &Value) -> bool {
    reply["error"].as_str().is_some_and(|error| error.starts_with("UNKNOWN "))
}

#[test]
fn a_reply_over_the_memory_limit_becomes_an_error_and_later_replies_are_kept() {
    let string = |length| format!("${length}\r\n{}\r\n", "v".repeat(length));
    let list = format!("*400\r\n{}", string(1000).repeat(400));
    let replies =
        [":1\r\n", &string(LIMIT_BYTES + 1), &list, &string(LIMIT_BYTES / 3), ":2\r\n"].concat();
    let found = answer(&json!({"commands": vec![["PING"]; 5]}), &replies).json()["replies"].take();
    assert!(is_unknown(&found[1]) && is_unknown(&found[2]));
    assert_eq!(
        [&found[0], &found[3], &found[4]],
        [&json!(1), &json!("v".repeat(LIMIT_BYTES / 3)), &json!(2)]
    );
}

#[test]
fn commands_unanswered_when_the_node_connection_closes_have_an_unknown_outcome() {
    let found =
        answer(&json!({"commands": vec![["PING"]; 3]}), ":1\r\n*2\r\n:1\r\n$5\r\nab").json();
    let [first, cut, missing] = &found["replies"].as_array().unwrap()[..] else {
        panic!("{found}")
    };
    assert!(*first == 1 && is_unknown(cut) && is_unknown(missing), "{found}");

    let multi = json!({"transaction": true, "commands": [["PING"]]});
    assert_eq!(answer(&multi, "+OK\r\n+QUEUED\r\n").problem(503, "unknown")["outcome"], "unknown");
    assert!(is_unknown(
        &answer(&multi, "+OK\r\n+QUEUED\r\n-UNKNOWN it may\r\n").json()["replies"][0]
    ));
    // Nothing is sent before MULTI has succeeded.
    answer(&multi, "").problem(503, "not-applied");
    answer(&multi, "-NOPERM no\r\n").problem(403, "forbidden");
}

#[test]
fn getset_succeeds_with_a_value_and_reply_larger_than_the_buffer_limit() {
    let value = "v".repeat(2 * LIMIT_BYTES);
    let reply = format!("${}\r\n{value}\r\n", value.len());
    let found = answer(&json!({"commands": [["GETSET", "k", value]]}), &reply).json();
    assert!(found["replies"][0] == value);
}

#[test]
fn sets_verbatim_strings_and_big_numbers_keep_their_types_only_on_request() {
    let reply = "*4\r\n~2\r\n:1\r\n~0\r\n=6\r\ntxt:hi\r\n(12\r\n%1\r\n:1\r\n~1\r\n:2\r\n";
    assert_eq!(
        answer(&json!({"commands": [["PING"]]}), reply).json()["replies"][0],
        json!([[1, []], "hi", {"integer": "12"}, {"map": [[1, [2]]]}])
    );
    assert_eq!(
        answer(&json!({"commands": [["PING"]], "types": "exact"}), reply).json()["replies"][0],
        json!([
            {"set": [1, {"set": []}]},
            {"verbatim": "hi"},
            {"big_number": "12"},
            {"map": [[1, {"set": [2]}]]},
        ])
    );
}
