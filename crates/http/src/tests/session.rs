//! Tests what clients receive without a login, and the session cookie's attributes. `tests/browser`
//! covers logins, which need the etcd front-end.

use super::node::FakeNode;
use super::world::Fixture;
use crate::Options;

const BROWSER: &str = "Accept: text/html,application/xhtml+xml";
const BEARER: &str = "Authorization: Bearer secret";

fn protected() -> Fixture {
    let options = Options { password: Some("secret".to_owned()), ..Options::new("1.2.3") };
    Fixture::with(FakeNode::new(), options)
}

#[test]
fn without_a_login_only_the_static_files_are_served() {
    let mut world = protected();
    for line in ["GET /", "GET /dashboard/app.js"] {
        let file = world.send(line, &[BROWSER], b"");
        assert_eq!((file.status, file.header("connection")), (200, Some("close")), "{line}");
    }
    for line in ["GET /", "GET /session", "GET /dashboard/key/a", "POST /dashboard/app.js"] {
        let refusal = world.get(line);
        refusal.problem(401, "unauthorized");
        assert!(refusal.header("www-authenticate").unwrap().starts_with("Basic "), "{line}");
    }
}

#[test]
fn a_browser_is_never_asked_for_a_password() {
    let mut world = protected();
    for header in [
        "X-Requested-With: quorate-dashboard",
        "Sec-Fetch-Site: same-origin",
        "Cookie: a=b; quorate-session-7000=logged-out",
    ] {
        let refusal = world.send("GET /v1/node", &[header], b"");
        assert!(refusal.header("www-authenticate").unwrap().starts_with("Session "), "{header}");
    }
    let window = world.send("GET /docs/HTTP.md", &[BROWSER], b"");
    assert_eq!((window.status, window.header("location")), (303, Some("./../")));
    assert_eq!(world.send("GET /v1/backup", &[BROWSER], b"").status, 401);
}

#[test]
fn a_logout_overrides_a_cached_password_only_on_its_own_port() {
    let mut world = protected();
    for (port, status) in [(7000, 401), (7001, 200)] {
        let cookie = format!("Cookie: quorate-session-{port}=logged-out");
        assert_eq!(world.send("GET /session", &[BEARER, &cookie], b"").status, status);
    }
}

#[test]
fn the_cookie_is_secure_if_the_browser_uses_tls() {
    let cookie = "quorate-session-7000=logged-out; HttpOnly; SameSite=Strict";
    for (scheme, suffix) in [("http", ""), ("https", "; Secure")] {
        let origin = format!("Origin: {scheme}://127.0.0.1:7000");
        let answer = protected().send("DELETE /session", &[&origin], b"");
        assert_eq!(answer.header("set-cookie").unwrap(), format!("{cookie}{suffix}"));
    }
}

#[test]
fn another_site_can_neither_log_in_nor_log_out() {
    for line in ["POST /session", "DELETE /session"] {
        let answer = protected().send(line, &["Origin: http://127.0.0.1:8000"], b"");
        answer.problem(403, "foreign-origin");
    }
}
