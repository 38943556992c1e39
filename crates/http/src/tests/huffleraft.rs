//! Tests the exact responses of the huffleraft-compatible API.

use quorate_api::{AdminRequest, Place};

use super::node::FakeNode;
use super::world::Fixture;
use crate::Options;

#[test]
fn a_store_sets_reads_and_deletes() {
    let mut world = Fixture::new();
    assert_eq!(world.post("POST /store1/key", r#"{"key":"k","val":"v"}"#).exact(), (200, ""));
    assert_eq!(world.get("GET /store1/key/k").exact(), (200, r#"{"key":"k","val":"v"}"#));
    assert_eq!(world.get("DELETE /store1/key/k").exact(), (200, ""));
    assert_eq!(world.get("GET /store1/key/k").exact(), (200, r#"{"key":"k","val":""}"#));
    assert_eq!(world.node.calls, ["SET k v", "KV.GET k", "DEL k", "KV.GET k"]);
}

#[test]
fn join_takes_an_address() {
    let mut world = Fixture::new();
    assert_eq!(world.post("POST /store1/join", r#"{"addr":"a:1"}"#).exact(), (200, ""));
    assert_eq!(
        world.node.administered,
        [AdminRequest::Join { id: None, addr: "a:1".to_owned(), place: Place::AsItWishes }]
    );
}

#[test]
fn post_key_rejects_a_body_without_string_key_and_val_fields() {
    for body in [r#"{"key":"k"}"#, r#"{"val":"v"}"#, r#"{"key":"k","val":1}"#, "{}"] {
        Fixture::new().post("POST /store1/key", body).problem(400, "bad-request");
    }
}

#[test]
fn keys_are_percent_decoded_and_binary_values_conflict() {
    let node = FakeNode::new().with(b"a/b", b"1").with(b"bin", b"\xff");
    let mut world = Fixture::with(node, Options::new(""));
    assert_eq!(world.get("GET /s/key/a%2Fb").exact(), (200, r#"{"key":"a/b","val":"1"}"#));
    world.get("GET /s/key/a/b").problem(400, "bad-request");
    world.get("GET /s/key/bin").problem(409, "not-text");
}

#[test]
fn routes_of_the_other_http_apis_take_precedence_over_huffleraft_store_names() {
    let mut world = Fixture::new();
    // raft-kv-example's API serves these paths, as the keys named "key" and "join".
    let echoed = world.post("POST /keys/key", r#"{"value":"v"}"#);
    assert_eq!(echoed.exact(), (200, r#"{"value":"v"}"#));
    assert_eq!(world.get("GET /keys/join").exact(), (200, r#"{"value":""}"#));
    // raft-kv-example's API serves this path, and requires "address" instead of "addr".
    world.post("POST /cluster/join", r#"{"addr":"a:1"}"#).problem(400, "bad-request");
    // hraftd's API serves this path as the key named "join", and does not allow POST.
    world.post("POST /key/join", r#"{"addr":"a:1"}"#).problem(405, "method-not-allowed");
    // Paths under `/v1` belong to Quorate's own API.
    world.post("POST /v1/key", r#"{"key":"k","val":"v"}"#).problem(405, "method-not-allowed");
    world.post("POST /v1/join", r#"{"addr":"a:1"}"#).problem(404, "no-such-path");
}
