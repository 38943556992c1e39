//! Serves `/session`, where users of the dashboard log in and out (`docs/design/security.md`).
//!
//! A session has two parts: a random cookie, and a token that the page sends in [`HEADER`]. The
//! token's key is derived from the cookie, so neither part is valid without the other.

pub(crate) mod challenge;
mod cookie;
mod tokens;

use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderName, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::{Router, routing};
use quorate_api::acl::Caller;
use serde::Deserialize;
use serde_json::json;

pub(crate) use self::tokens::{Session, SessionManager, UnverifiedToken};
use crate::binary::JsonBytes;
use crate::client::{Client, ClientExtractor};
use crate::error::{Problem, ProblemKind};
use crate::peer::Peer;
use crate::server::Server;
use crate::{answer, backup, body, json, query};

/// The path is not under `/v1`, because its directory determines the scope of the cookie.
const PATH: &str = "/session";
/// The header that carries the session token in every request of the dashboard. It is not
/// `Authorization`, which a proxy may need.
pub(crate) const HEADER: HeaderName = HeaderName::from_static("quorate-session");
/// The value of [`HEADER`] while the page has no token.
const NO_TOKEN: &[u8] = b"none";
/// The longest lifetime of a session: one working day, as OWASP suggests.
const LIFETIME_MS: u64 = 8 * 60 * 60 * 1000;
/// The size limit of a login request, which is read before the client is authenticated.
const LOGIN_BYTES_MAX: usize = 16 * 1024;
/// How often a waiting request checks whether its session has ended.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the route that describes the session. [`Server::change_session`] serves the other
/// methods, which require no authentication.
pub(crate) fn routes() -> Router<Arc<Client>> {
    // These methods are never routed, but the `Allow` header must list them.
    let served_earlier = || ready(Problem::unexpected_reply());
    Router::new().route(PATH, routing::get(describe).post(served_earlier).delete(served_earlier))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoginRequest {
    user: String,
    password: String,
}

/// True for a request that logs in or out.
pub(crate) fn is_change(head: &Parts) -> bool {
    head.uri.path() == PATH && matches!(head.method, Method::POST | Method::DELETE)
}

/// Returns the request's unverified claim to a session, if it makes one.
pub(crate) fn proof(head: &Parts, peer: &Peer) -> Option<UnverifiedToken> {
    let cookie = || cookie::value(head).unwrap_or_default().to_vec();
    if head.method == Method::GET
        && head.uri.path() == backup::PATH
        && let Some(ticket) = head.uri.query().and_then(|it| it.strip_prefix("ticket="))
    {
        return Some(UnverifiedToken::Ticket { ticket: ticket.into(), cookie: cookie() });
    }
    let token = head.headers.get(HEADER).filter(|it| *it != NO_TOKEN)?.as_bytes().to_vec();
    Some(if peer.is_forwarded {
        UnverifiedToken::Forwarded { token }
    } else {
        UnverifiedToken::Page { token, cookie: cookie() }
    })
}

/// After a logout, removes the `Authorization` header from the dashboard's requests. The browser
/// may have cached an HTTP Basic password, which would log the user in again.
pub(crate) fn apply_logout(head: &mut Parts) {
    if head.headers.contains_key(HEADER)
        && cookie::value(head) == Some(cookie::LOGGED_OUT.as_bytes())
    {
        head.headers.remove(header::AUTHORIZATION);
    }
}

/// Returns the problem for a request whose session is invalid.
pub(crate) fn ended() -> Problem {
    Problem::new(ProblemKind::Unauthorized, "The session has ended. Log in again.")
}

/// Resolves if the session ends while its request is open-ended, such as a wait for a lock. Other
/// requests run to completion, because a write may itself have ended the session.
pub(crate) async fn interrupt(client: &Client, peer: &Peer) -> Response {
    let Some(clock) = &client.clock else { return std::future::pending().await };
    loop {
        clock.sleep(CHECK_INTERVAL).await;
        if peer.is_open_ended() && client.has_session_ended() {
            return ended().into_response();
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "what the router hands to a handler")]
fn describe(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Ready<Result<Response, Problem>> {
    let has_session = request.extensions().get::<Session>().is_some();
    let session = json!({
        "user": JsonBytes(client.user_name()),
        "logged_in": has_session || request.headers().contains_key(header::AUTHORIZATION),
        "version": &*client.version,
    });
    ready(query::none(request.uri()).and_then(|()| answer::json(&client, &session)))
}

impl Server {
    /// Runs the guards for a request with a `proof`, and adds the [`Session`] to the request. The
    /// session overrides all other credentials.
    pub(crate) async fn check_session(
        &self,
        peer: &Peer,
        head: &mut Parts,
        proof: &UnverifiedToken,
    ) -> Result<Caller, Problem> {
        self.guard.check_without_login(head)?;
        let verify = || self.client.sessions.as_ref()?.verify(&self.client.users(), proof);
        let Some(session) = self.retry_after_catching_up(verify).await else {
            self.guard.note_wrong_token(peer);
            return Err(ended());
        };
        head.headers.remove(header::AUTHORIZATION);
        if matches!(proof, UnverifiedToken::Ticket { .. }) {
            head.uri = Uri::from_static(backup::PATH);
        }
        let caller = session.caller.clone();
        head.extensions.insert(session);
        Ok(caller)
    }

    /// Logs in or out. A failed login leaves the current session unchanged.
    pub(crate) async fn change_session(
        &self,
        peer: &Peer,
        head: &Parts,
        body: Body,
    ) -> Result<Response, Problem> {
        self.guard.check_without_login(head)?;
        if head.method == Method::DELETE {
            query::none(&head.uri)?;
            let response = answer::empty(StatusCode::NO_CONTENT);
            return Ok(cookie::store(head, peer, cookie::LOGGED_OUT, response));
        }
        let lifetime_ms = query::ttl_ms(&head.uri)?.map_or(LIFETIME_MS, |it| it.min(LIFETIME_MS));
        let Some(sessions) = &self.client.sessions else {
            let detail = "This node does not support sessions. Use HTTP Basic authentication.";
            return Err(Problem::new(ProblemKind::Refused, detail));
        };
        let held = body::read_charged(&peer.account, body, LOGIN_BYTES_MAX, None).await?;
        let LoginRequest { user, password } =
            json::parse(&held, r#"{"user":"ann","password":"..."}"#)?;
        drop(held);
        let begin = || sessions.begin(&self.client.users(), (&user, &password), lifetime_ms);
        let Some((cookie, token)) = self.retry_after_catching_up(begin).await else {
            self.guard.note_wrong_password(user.as_bytes(), peer);
            let detail = "The user name or password is incorrect, or the user is disabled.";
            return Err(Problem::new(ProblemKind::Unauthorized, detail));
        };
        let response = answer::content("application/json", json!({ "token": token }).to_string());
        Ok(cookie::store(head, peer, &cookie, response))
    }

    /// Repeats a failed `attempt` once, because a lagging node may not know the user yet.
    async fn retry_after_catching_up<T>(&self, attempt: impl Fn() -> Option<T>) -> Option<T> {
        if let Some(result) = attempt() {
            return Some(result);
        }
        self.client.catch_up_for_login().await;
        attempt()
    }
}
