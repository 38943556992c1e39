//! Tests the conversion of node failures and error replies into problem responses.

use quorate_api::{Error, ErrorCode, Reply};

use super::node::FakeNode;
use super::world::{Fixture, TestResponse};
use crate::Options;

fn failing(failure: Error) -> TestResponse {
    let mut world = Fixture::new();
    world.node.failure = Some(failure);
    world.send("PUT /v1/kv/k", &[], b"v")
}

#[test]
fn a_not_applied_error_returns_503_with_retry_after_and_an_address_hint() {
    let hint = Some("10.0.0.2:7000".to_owned());
    let answer = failing(Error::NotApplied { reason: "no leader is known".into(), hint });
    let problem = answer.problem(503, "not-applied");
    assert_eq!(
        (&problem["outcome"], &problem["hint"]),
        (&"not-applied".into(), &"10.0.0.2:7000".into())
    );
    assert!(problem["detail"].as_str().unwrap().contains("no leader is known"));
    assert_eq!(answer.header("retry-after"), Some("1"));
}

#[test]
fn an_unknown_outcome_returns_503_without_retry_after() {
    let answer = failing(Error::unknown("the leader went away"));
    assert_eq!(answer.problem(503, "unknown")["outcome"], "unknown");
    assert_eq!(answer.header("retry-after"), None);
}

#[test]
fn overloaded_and_stopped_errors_report_the_outcome_as_not_applied() {
    let answer = failing(Error::Overloaded { reason: "too much".into() });
    assert_eq!(answer.problem(503, "overloaded")["outcome"], "not-applied");
    assert_eq!(answer.header("retry-after"), Some("1"));
    let answer = failing(Error::Stopped { reason: "fsync failed".into() });
    assert_eq!(answer.problem(503, "stopped")["outcome"], "not-applied");
    assert_eq!(answer.header("retry-after"), None);
}

#[test]
fn a_write_has_an_unknown_outcome_if_the_node_dies() {
    let mut world = Fixture::new();
    world.node.dies = true;
    let answer = world.send("PUT /v1/kv/k", &[], b"v");
    assert_eq!(answer.problem(503, "unknown")["outcome"], "unknown");
}

#[test]
fn a_not_applied_error_returns_503_in_the_native_and_all_compatibility_apis() {
    let mut world = Fixture::new();
    world.node.failure = Some(Error::not_applied("no leader is known"));
    world.get("GET /key/a").problem(503, "not-applied");
    world.post("POST /key", r#"{"a":"b"}"#).problem(503, "not-applied");
    world.post("POST /keys/a/", r#"{"value":"b"}"#).problem(503, "not-applied");
    world.get("DELETE /n/key/a").problem(503, "not-applied");
    world.post("POST /join", r#"{"addr":"a:1"}"#).problem(503, "not-applied");
    world.get("GET /v1/cluster").problem(503, "not-applied");
}

#[test]
fn redis_error_replies_map_to_http_statuses_and_problem_types() {
    for (code, status, name) in [
        (ErrorCode::WrongType, 409, "wrong-type"),
        (ErrorCode::Oom, 507, "out-of-memory"),
        (ErrorCode::Conflict, 422, "idempotency-conflict"),
        (ErrorCode::Err, 400, "bad-request"),
        (ErrorCode::ExecAbort, 409, "refused"),
        (ErrorCode::WrongPass, 401, "unauthorized"),
        (ErrorCode::NoProto, 400, "bad-request"),
    ] {
        let mut world = Fixture::new();
        world.node.reply = Some(Reply::error(code, "said the node"));
        world.send("PUT /v1/kv/k", &[], b"v").problem(status, name);
        world.get("GET /key/k").problem(status, name);
    }
}

#[test]
fn a_problem_detail_has_no_double_period_after_a_quoted_redis_error() {
    let mut world = Fixture::new();
    let text = "command not allowed when used memory > 'maxmemory'.";
    world.node.reply = Some(Reply::error(ErrorCode::Oom, text));
    let problem = world.send("PUT /v1/kv/k", &[], b"v").problem(507, "out-of-memory");
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains("'maxmemory'. Delete keys") && !detail.contains(".."), "{detail}");
}

#[test]
fn an_unexpected_node_reply_is_an_internal_error() {
    for reply in [Reply::Ok, Reply::Array(vec![]), Reply::Array(vec![Reply::Int(2), Reply::Int(1)])]
    {
        let mut world = Fixture::with(FakeNode::new(), Options::new(""));
        world.node.reply = Some(reply);
        world.get("GET /v1/kv/k").problem(500, "internal");
        world.send("PUT /v1/kv/k", &[], b"v").problem(500, "internal");
        world.get("DELETE /v1/kv/k").problem(500, "internal");
        world.get("GET /key/k").problem(500, "internal");
    }
}
