//! Tests sessions, and what clients receive without a login. `tests/browser` covers the page, and
//! the requests that need a real node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_api::acl::Users;
use quorate_env::clock::Sleep;
use quorate_env::{Clock, Mono};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;

use super::node::FakeNode;
use super::rights::users;
use super::world::Fixture;
use crate::Options;

const ACCEPT: &str = "Accept: text/html,application/xhtml+xml";
const WINDOW: [&str; 2] = [ACCEPT, "Upgrade-Insecure-Requests: 1"];
const PAGE: &str = "Quorate-Session: none";
/// ann:pw
const BASIC: &str = "Authorization: Basic YW5uOnB3";
/// ann:no
const WRONG_BASIC: &str = "Authorization: Basic YW5uOm5v";
const LIFETIME_MS: u64 = 8 * 60 * 60 * 1000;

/// The state outside the server on which a session depends.
struct FakeEnvironment {
    wall_ms: AtomicU64,
    users: watch::Sender<Arc<Users>>,
}

impl Clock for FakeEnvironment {
    fn now(&self) -> Mono {
        Mono::default()
    }
    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::Relaxed)
    }
    fn sleep_until(&self, _: Mono) -> Sleep {
        Box::pin(std::future::pending())
    }
}

/// Each function ends a session of `ann`.
const ENDINGS: [fn(&FakeEnvironment); 4] = [
    |it| it.wall_ms.store(LIFETIME_MS, Ordering::Relaxed),
    |it| drop(it.users.send_replace(users(&[]))),
    |it| drop(it.users.send_replace(users(&[("ann", "off >pw ~* &* +@all")]))),
    |it| drop(it.users.send_replace(users(&[("ann", "on >new ~* &* +@all")]))),
];

fn node_with(keys: &[&str]) -> (Fixture, Arc<FakeEnvironment>) {
    let (users, known) = watch::channel(users(&[("ann", "on >pw ~* &* +@all")]));
    let outside = Arc::new(FakeEnvironment { wall_ms: AtomicU64::new(0), users });
    let options = Options {
        password: Some("secret".to_owned()),
        users: Some(known),
        session_keys: keys.iter().map(|key| key.as_bytes().to_vec()).collect(),
        clock: Some(Arc::<FakeEnvironment>::clone(&outside)),
        env: Some(quorate_env::real::env()),
        ..Options::new("1.2.3")
    };
    (Fixture::with(FakeNode::new(), options), outside)
}

fn protected() -> Fixture {
    node_with(&[]).0
}

/// Returns the header lines with the cookie and the token of a new session.
fn log_in(world: &mut Fixture) -> (String, String) {
    let answer = world.post("POST /session?ttl=100h", r#"{"user":"ann","password":"pw"}"#);
    let (cookie, _) = answer.header("set-cookie").unwrap().split_once(';').unwrap();
    let token = format!("Quorate-Session: {}", answer.json()["token"].as_str().unwrap());
    (format!("Cookie: a=b; {cookie}"), token)
}

fn ticket(world: &mut Fixture, session: &[&str]) -> String {
    world.send("POST /v1/backup/ticket", session, b"").json()["ticket"].as_str().unwrap().to_owned()
}

fn status(world: &mut Fixture, line: &str, headers: &[&str]) -> u16 {
    world.send(line, headers, b"").status
}

#[test]
fn a_session_needs_both_its_cookie_and_its_token() {
    let mut world = protected();
    let ((cookie, token), (other_cookie, _)) = (log_in(&mut world), log_in(&mut world));
    let answer = world.send("GET /session", &[&cookie, &token], b"");
    assert_eq!(answer.json()["user"], "ann");
    assert_eq!(answer.header("cache-control"), Some("no-store"));
    let as_token = format!("Quorate-Session: {}", cookie.rsplit_once('=').unwrap().1);
    for line in ["GET /v1/node", "GET /v1/events", "GET /v1/backup", "POST /v1/backup/ticket"] {
        for headers in [
            &[&*cookie][..],
            &[&cookie, PAGE],
            &[&cookie, &as_token],
            &[&token],
            &[&other_cookie, &token],
        ] {
            assert_eq!(status(&mut world, line, headers), 401, "{line} {headers:?}");
        }
    }
}

#[test]
fn a_session_is_valid_on_another_node_only_if_that_node_has_the_signing_key() {
    for (issuer, verifier, expected) in
        [(&["old"][..], &["new", "old"][..], 200), (&["old"], &["new"], 401), (&[], &[], 401)]
    {
        let (cookie, token) = log_in(&mut node_with(issuer).0);
        assert_eq!(
            status(&mut node_with(verifier).0, "GET /session", &[&cookie, &token]),
            expected
        );
    }
}

#[test]
fn a_download_ticket_needs_the_cookie_works_only_for_backups_and_expires() {
    let (mut world, outside) = node_with(&[]);
    let (cookie, token) = log_in(&mut world);
    let ticket = ticket(&mut world, &[&cookie, &token]);
    let download = format!("GET /v1/backup?ticket={ticket}");
    assert_eq!(status(&mut world, &download, &[&cookie]), 200);
    assert_eq!(status(&mut world, &download, &[]), 401);
    assert_eq!(status(&mut world, &format!("GET /v1/node?ticket={ticket}"), &[&cookie]), 401);
    let as_token = format!("Quorate-Session: {ticket}");
    assert_eq!(status(&mut world, "GET /v1/node", &[&cookie, &as_token]), 401);
    outside.wall_ms.store(10_000, Ordering::Relaxed);
    assert_eq!(status(&mut world, &download, &[&cookie]), 401);
}

#[test]
fn an_event_stream_ends_with_its_session() {
    for end in ENDINGS {
        let (mut world, outside) = node_with(&[]);
        let (cookie, token) = log_in(&mut world);
        world.node.catch_up = Box::new(move || end(&outside));
        let answer = world.send("GET /v1/events?after=ab-1", &[&cookie, &token], b"");
        assert_eq!(answer.exact(), (200, "retry: 1000\n\n"));
        assert_eq!(status(&mut world, "GET /session", &[&cookie, &token]), 401);
    }
}

#[test]
fn a_download_ends_with_its_session() {
    const PIECE: &[u8] = &[b'x'; 64 * 1024];
    const PIECES: usize = 64;
    for end in ENDINGS {
        let (mut world, outside) = node_with(&[]);
        world.node.backup = vec![Ok(Bytes::from_static(PIECE)); PIECES];
        let (cookie, token) = log_in(&mut world);
        let ticket = ticket(&mut world, &[&cookie, &token]);
        let request = format!(
            "GET /v1/backup?ticket={ticket} HTTP/1.1\r\nHost: 127.0.0.1:7000\r\n{cookie}\r\n\
             Connection: close\r\n\r\n"
        );
        let rest = world.talk(async |mut stream| {
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut line = [0; 12];
            stream.read_exact(&mut line).await.unwrap();
            assert_eq!(&line, b"HTTP/1.1 200");
            end(&outside);
            let mut rest = Vec::new();
            stream.read_to_end(&mut rest).await.unwrap();
            rest
        });
        assert!(rest.len() < PIECES * PIECE.len() / 2 && !rest.ends_with(b"\r\n0\r\n\r\n"));
    }
}

#[test]
fn without_a_login_only_the_static_files_are_served() {
    let mut world = protected();
    for line in ["GET /", "GET /dashboard/app.js", "GET /docs/HTTP.md"] {
        let file = world.send(line, &[ACCEPT], b"");
        assert_eq!((file.status, file.header("connection")), (200, Some("close")), "{line}");
    }
    for line in ["GET /", "GET /session", "GET /dashboard/key/a", "POST /dashboard/app.js"] {
        let refusal = world.get(line);
        refusal.problem(401, "unauthorized");
        assert!(refusal.header("www-authenticate").unwrap().starts_with("Basic "), "{line}");
    }
}

#[test]
fn http_basic_works_the_same_with_the_headers_of_a_browser() {
    let mut world = protected();
    let (cookie, _) = log_in(&mut world);
    for path in ["/", "/dashboard/app.js", "/docs/HTTP.md", "/v1/node", "/v1/backup"] {
        let line = format!("GET {path}");
        let expected = world.send(&line, &[WRONG_BASIC], b"");
        expected.problem(401, "unauthorized");
        for headers in [&WINDOW[..], &[&cookie], &["Cookie: quorate-session-7000=logged-out"]] {
            let refusal = world.send(&line, &[headers, &[WRONG_BASIC]].concat(), b"");
            assert_eq!((&refusal.headers, refusal.exact()), (&expected.headers, expected.exact()));
            assert_eq!(status(&mut world, &line, &[headers, &[BASIC]].concat()), 200, "{line}");
        }
    }
    let challenge = world.send("GET /v1/node", &[ACCEPT], b"");
    assert!(challenge.header("www-authenticate").unwrap().starts_with("Basic "));
}

#[test]
fn a_browser_is_not_asked_for_a_password() {
    let mut world = protected();
    for (line, header) in [("GET /v1/node", PAGE), ("GET /v1/backup?ticket=expired", ACCEPT)] {
        let refusal = world.send(line, &[header], b"");
        assert!(refusal.header("www-authenticate").unwrap().starts_with("Session "), "{line}");
    }
    let window = world.send("GET /v1/node", &WINDOW, b"");
    assert_eq!((window.status, window.header("location")), (303, Some("./../")));
    assert_eq!(status(&mut world, "GET /v1/backup", &WINDOW), 401);
}

#[test]
fn a_logout_overrides_a_cached_password_only_on_its_own_port() {
    let mut world = protected();
    for (port, expected) in [(7000, 401), (7001, 200)] {
        let cookie = format!("Cookie: quorate-session-{port}=logged-out");
        assert_eq!(status(&mut world, "GET /session", &[PAGE, BASIC, &cookie]), expected);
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
