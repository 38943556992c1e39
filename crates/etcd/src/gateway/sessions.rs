//! Issues and verifies the tokens of dashboard sessions for the HTTP front-end, so that both
//! front-ends use the same keys and the same rules.
//!
//! Invariant: the gateway never [`takes`](super::takes) [`PATH`], so only the HTTP front-end's own
//! requests arrive here (`crates/http/src/session/tokens.rs`).

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, header};

use super::Response;
use crate::server::Server;
use crate::status::Status;

pub(super) const PATH: &str = "/internal/session";
/// Exceeds the HTTP front-end's limit for a login.
const BODY_BYTES_MAX: usize = 128 * 1024;

/// Serves a request, and responds with status 401 if the credentials are invalid.
///
/// A `POST` of `[user, password, lifetime_ms]` returns a token in the `Authorization` header. A
/// `GET` with that header returns the token's `Caller` as an extension of the response.
pub(super) async fn answer(
    server: &Server,
    head: &Parts,
    read_body: impl AsyncFnOnce(usize) -> Result<Bytes, Status>,
) -> Response {
    let response = if head.method == Method::POST {
        read_body(BODY_BYTES_MAX).await.ok().and_then(|body| issue(server, &body))
    } else {
        verify(server, head)
    };
    response.unwrap_or_else(|| {
        let mut refusal = Response::default();
        *refusal.status_mut() = StatusCode::UNAUTHORIZED;
        refusal
    })
}

fn issue(server: &Server, body: &[u8]) -> Option<Response> {
    let (name, password, lifetime_ms): (String, String, u64) = serde_json::from_slice(body).ok()?;
    let end_ms = server.env.clock.wall_ms().saturating_add(lifetime_ms);
    let users = server.api.roster().users();
    let token = server.current_tokens().session(&users, (&name, &password), end_ms)?;
    let mut response = Response::default();
    response.headers_mut().insert(header::AUTHORIZATION, HeaderValue::try_from(token).ok()?);
    Some(response)
}

fn verify(server: &Server, head: &Parts) -> Option<Response> {
    let token = head.headers.get(header::AUTHORIZATION)?.as_bytes();
    let (users, now_ms) = (server.api.roster().users(), server.env.clock.wall_ms());
    let caller = server.current_tokens().user_of_session(&users, token, now_ms)?;
    let mut response = Response::default();
    response.extensions_mut().insert(caller);
    Some(response)
}

#[cfg(test)]
mod tests {
    #[test]
    fn clients_cannot_reach_the_internal_path() {
        assert!(!crate::gateway::takes(super::PATH));
    }
}
