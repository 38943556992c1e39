//! Tests large JSON responses. A node must reject a response that exceeds the size limit before
//! allocating memory for it.

use serde_json::json;

use super::{StreamingResponse, ask, done, problem};
use crate::cluster::Cluster;
use crate::http;

/// Returns the node's peak resident memory in mebibytes.
fn peak(cluster: &mut Cluster) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.process(0).id()));
    let status = status.unwrap();
    let kibibytes = status.split("VmHWM:").nth(1).unwrap().split_whitespace().next().unwrap();
    kibibytes.parse::<u64>().unwrap() >> 10
}

#[test]
fn an_answer_that_is_too_large_is_refused_without_being_built() {
    let mut cluster = Cluster::with_flags(1, &["--engine", "memory"]);
    let addr = &cluster.addr(0).to_owned();
    done(addr, "PUT keys/large", &"v".repeat(2_200_000));
    // 128 of these values exceed the limit only when they are encoded in base64.
    done(addr, "PUT keys/plain", &"v".repeat(1_900_000));
    let before = peak(&mut cluster);
    let mut gets = vec![json!({"get": {"key": "large"}}); 128];
    let refused = ask(addr, "POST txn", &[], &json!({ "then": gets }).to_string());
    assert_eq!(problem(&refused), (413, "too-large".to_owned()));

    // The key is "plain" in base64.
    let ranges = vec![json!({"request_range": {"key": "cGxhaW4="}}); 128];
    let body = json!({ "success": ranges }).to_string();
    let refused = http::request(addr, "POST /v3/kv/txn", &[], body.as_bytes()).unwrap();
    assert!(refused.status == 429 && refused.text().contains("set a limit"), "{}", refused.status);
    assert!(refused.header("content-security-policy").unwrap().contains("frame-ancestors 'none'"));
    // Linux reports the larger of a recorded peak and the current size, so the value can fall.
    let grown = peak(&mut cluster).saturating_sub(before);
    assert!(grown < 128, "the node has grown by {grown} MiB");

    gets.truncate(2);
    let answer = done(addr, "POST txn", &json!({ "then": gets }).to_string());
    assert!(answer["results"][1]["get"]["keys"][0]["value"] == "v".repeat(2_200_000));
}

#[test]
fn every_json_endpoint_returns_large_values_intact() {
    let cluster = Cluster::of(1);
    let (addr, value) = (cluster.addr(0), "\u{e9}\"\n".repeat(200_000));
    let mut watch = StreamingResponse::send(addr, "GET watch?key=lock/1", "");
    watch.event("progress");
    done(
        addr,
        "POST txn",
        &json!({"then": [{"put": {"key": "lock/1", "value": value}}]}).to_string(),
    );
    assert!(watch.event("change").1["events"][0]["value"] == value);
    assert!(done(addr, "GET keys", "")["keys"][0]["value"] == value);
    assert!(done(addr, "GET locks/lock", "")["holder"]["value"] == value);
    for (write, body, read, field) in [
        ("/key", json!({ "a": value }), "/key/a", "a"),
        ("/store/key", json!({"key": "b", "val": value}), "/store/key/b", "val"),
        ("/keys/c/", json!({ "value": value }), "/keys/c/", "value"),
        ("/v1/commands", json!({"commands": [["SET", "d", value]]}), "/key/d", "d"),
    ] {
        let written =
            http::request(addr, &format!("POST {write}"), &[], body.to_string().as_bytes());
        assert_eq!(written.unwrap().status, 200, "{write}");
        assert!(http::get(addr, read).unwrap().json()[field] == value, "{read}");
    }
    let body = json!({"commands": [["GET", "a"], ["ECHO", value], ["GET", "e"]]}).to_string();
    let answer = http::request(addr, "POST /v1/commands", &[], body.as_bytes()).unwrap();
    assert!(answer.json()["replies"] == json!([value, value, null]));
}
