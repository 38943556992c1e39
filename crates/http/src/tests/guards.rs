//! Tests the host, password and origin checks.

use std::sync::Arc;

use quorate_env::net::Certificate;

use super::node::FakeNode;
use super::world::{Fixture, TestResponse};
use crate::Options;

fn to(host: &str, options: Options) -> u16 {
    let request = format!("GET /key/a HTTP/1.1\r\n{host}\r\n");
    let answers =
        TestResponse::all(&Fixture::with(FakeNode::new(), options).raw(request.as_bytes()), false);
    answers[0].status
}

#[test]
fn the_host_header_may_be_an_ip_address_localhost_or_a_configured_name() {
    for host in ["127.0.0.1:7000", "10.1.2.3", "[::1]:7000", "localhost:7000", "LOCALHOST"] {
        assert_eq!(to(&format!("Host: {host}\r\n"), Options::new("")), 200, "{host}");
    }
    let options = Options { hosts: vec!["node1:7000".to_owned()], ..Options::new("") };
    assert_eq!(to("Host: Node1:11000\r\n", options), 200);
}

#[test]
fn the_host_header_may_be_a_name_from_the_tls_certificate_of_the_node() {
    let names = ["Node1.example", "*.pods.example"].map(str::to_owned).to_vec();
    let own = Certificate { file: "node1.pem".to_owned(), expires_s: 0, names };
    let certificates: crate::CertificateProvider = Arc::new(move || vec![own.clone()]);
    for (host, status) in [
        ("node1.example:7400", 200),
        ("a.pods.example", 200),
        ("pods.example", 421),
        ("a.b.pods.example", 421),
        ("node1.example.evil.example", 421),
    ] {
        let options = Options { certificates: Some(Arc::clone(&certificates)), ..Options::new("") };
        assert_eq!(to(&format!("Host: {host}\r\n"), options), status, "{host}");
    }
}

#[test]
fn an_unknown_host_header_is_rejected_with_421_to_prevent_dns_rebinding() {
    let request = "GET /key/a HTTP/1.1\r\nHost: evil.example:7000\r\n\r\n";
    let mut world = Fixture::new();
    let problem =
        TestResponse::all(&world.raw(request.as_bytes()), false)[0].problem(421, "foreign-host");
    assert!(problem["detail"].as_str().unwrap().contains("add evil.example"));
    assert!(world.node.calls.is_empty());
}

#[test]
fn health_checks_accept_any_host_name() {
    for host in ["Host: backend\r\n", "Host: evil.example:7000\r\n", ""] {
        for (path, status) in [("/livez", 200), ("/readyz?verbose", 200), ("/metrics", 421)] {
            let request = format!("GET {path} HTTP/1.1\r\n{host}\r\n");
            let answers = TestResponse::all(&Fixture::new().raw(request.as_bytes()), false);
            let expected = if host.is_empty() { status.min(400) } else { status };
            assert_eq!(answers[0].status, expected, "{path} {host}");
        }
    }
}

#[test]
fn a_missing_duplicate_or_malformed_host_header_returns_400() {
    for host in ["", "Host: a b\r\n", "Host:\r\n", "Host: 127.0.0.1\r\nHost: localhost\r\n"] {
        assert_eq!(to(host, Options::new("")), 400, "{host:?}");
    }
}

#[test]
fn http_1_0_needs_no_host() {
    let answer = Fixture::new().raw(b"GET /key/a HTTP/1.0\r\n\r\n");
    assert_eq!(TestResponse::all(&answer, false)[0].exact(), (200, r#"{"a":""}"#));
}

#[test]
fn a_page_of_another_site_can_not_write() {
    let mut world = Fixture::new();
    for header in [
        "Origin: http://evil.example",
        "Origin: null",
        "Origin: http://127.0.0.1:8000",
        "Sec-Fetch-Site: cross-site",
        "Sec-Fetch-Site: same-site",
    ] {
        for (line, body) in [
            ("POST /key", r#"{"a":"b"}"#),
            ("POST /n/key", r#"{"key":"a","val":"b"}"#),
            ("POST /keys/a/", r#"{"value":"b"}"#),
            ("PUT /v1/kv/a", "b"),
            ("DELETE /v1/kv/a", ""),
            ("DELETE /key/a", ""),
            ("POST /join", r#"{"addr":"a:1"}"#),
            ("POST /v1/cluster/transfer", ""),
            ("GET /v1/backup", ""),
        ] {
            world.send(line, &[header], body.as_bytes()).problem(403, "foreign-origin");
        }
    }
    assert!(world.node.calls.is_empty() && world.node.administered.is_empty());
}

#[test]
fn same_origin_writes_succeed_and_cross_origin_reads_get_no_cors_header() {
    let mut world = Fixture::new();
    let own = ["Origin: http://127.0.0.1:7000", "Sec-Fetch-Site: same-origin"];
    assert_eq!(world.send("PUT /v1/kv/a", &own, b"v").status, 204);
    assert_eq!(world.send("PUT /v1/kv/a", &["Sec-Fetch-Site: none"], b"v").status, 204);
    let foreign = world.send("GET /v1/kv/a", &["Origin: http://evil.example"], b"");
    assert_eq!(foreign.status, 200);
    assert_eq!(foreign.header("access-control-allow-origin"), None);
    assert_eq!(foreign.header("cross-origin-resource-policy"), Some("same-origin"));
    let preflight = ["Origin: http://evil.example", "Access-Control-Request-Method: PUT"];
    world.send("OPTIONS /v1/kv/a", &preflight, b"").problem(405, "method-not-allowed");
}

#[test]
fn a_page_of_another_site_gets_the_same_answer_whether_a_key_exists_or_not() {
    let mut world = Fixture::with(FakeNode::new().with(b"a", b"v"), Options::new(""));
    for header in ["Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site"] {
        for path in ["/v1/kv/a", "/v1/kv/b", "/v1/keys", "/v1/versioned/keys/a", "/metrics"] {
            world.send(&format!("GET {path}"), &[header], b"").problem(403, "foreign-origin");
        }
        for path in ["/", "/docs/HTTP.md", "/livez"] {
            assert_eq!(world.send(&format!("GET {path}"), &[header], b"").status, 200, "{path}");
        }
    }
    assert!(world.node.calls.is_empty());
}

#[test]
fn every_response_has_the_browser_security_headers() {
    let mut world = Fixture::with(FakeNode::new().with(b"a", b"v"), Options::new(""));
    let lines = ["GET /v1/kv/a", "GET /v1/kv/b", "PATCH /", "GET /livez", "GET /dashboard/app.js"];
    let mut answers = Vec::from(lines.map(|line| world.get(line)));
    world.refusal = Some(crate::Refusal::Full);
    answers.extend([world.get("GET /"), locked().get("GET /")]);
    for answer in answers {
        let header = |name| answer.header(name).unwrap_or_default();
        assert!(header("content-security-policy").contains("frame-ancestors 'none'"), "{answer:?}");
        assert_eq!(header("cross-origin-resource-policy"), "same-origin");
        assert_eq!(header("cross-origin-opener-policy"), "same-origin");
        assert_eq!(header("x-content-type-options"), "nosniff");
    }
}

fn locked() -> Fixture {
    let options = Options { password: Some("secret".to_owned()), ..Options::new("") };
    Fixture::with(FakeNode::new(), options)
}

#[test]
fn a_password_is_required_everywhere_except_for_health_checks() {
    let mut world = locked();
    for line in ["GET /", "GET /key/a", "GET /metrics", "GET /nowhere", "PUT /v1/kv/a"] {
        let answer = world.get(line);
        answer.problem(401, "unauthorized");
        let challenge = answer.header("www-authenticate");
        assert_eq!(challenge, Some("Basic realm=\"quorate\", charset=\"UTF-8\""));
    }
    assert_eq!(world.get("GET /livez").exact(), (200, "ok\n"));
    assert!(world.node.calls.is_empty());
    assert_eq!(world.get("GET /readyz").exact(), (200, "ok\n"));
}

#[test]
fn the_password_is_accepted_with_any_user_name() {
    let mut world = locked();
    // default:secret, anyone:secret, :secret
    for credentials in ["ZGVmYXVsdDpzZWNyZXQ=", "YW55b25lOnNlY3JldA==", "OnNlY3JldA=="] {
        let header = format!("Authorization: Basic {credentials}");
        assert_eq!(world.send("GET /key/a", &[&header], b"").status, 200, "{credentials}");
    }
    // default:Secret, default:, not base64
    for credentials in ["ZGVmYXVsdDpTZWNyZXQ=", "ZGVmYXVsdDo=", "????"] {
        let header = format!("Authorization: Basic {credentials}");
        world.send("GET /key/a", &[&header], b"").problem(401, "unauthorized");
    }
}

#[test]
fn the_password_stays_out_of_debug_output() {
    let options = Options { password: Some("secret".to_owned()), ..Options::new("") };
    assert!(!format!("{options:?}").contains("secret"));
    assert!(!format!("{:?}", locked().server).contains("secret"));
}
