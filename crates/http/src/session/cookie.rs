//! Reads and writes the session cookie, and adapts refusals for browsers.

use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;

use crate::guard::authority;
use crate::peer::Peer;
use crate::{answer, backup, dashboard};

/// The prefix of an `Authorization` header that contains a session token.
pub(crate) const SCHEME: &str = "Session ";
/// The cookie's value after a logout. If the cookie were deleted instead, a password that the
/// browser has cached for HTTP Basic would log the user in again.
pub(super) const LOGGED_OUT: &str = "logged-out";

/// Returns the cookie's name. Browsers share cookies between the ports of a host, so the name
/// contains the port. Otherwise a login to one cluster would end the session with another.
fn name(head: &Parts) -> String {
    match authority::port_of(head) {
        Some(port) => format!("quorate-session-{port}"),
        None => "quorate-session".to_owned(),
    }
}

fn value(head: &Parts) -> Option<&[u8]> {
    // Most requests have no cookie, and should not pay for its name.
    head.headers.get(header::COOKIE)?;
    let prefix = name(head) + "=";
    let lines = head.headers.get_all(header::COOKIE).iter();
    let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| pair.trim_ascii().strip_prefix(prefix.as_bytes()))
}

/// Replaces the request's `Authorization` header with the session cookie, if there is one. The
/// guards and the forwarding to other members then need to know only that header.
pub(crate) fn adopt(head: &mut Parts) {
    let Some(token) = value(head) else { return };
    let is_logged_out = token == LOGGED_OUT.as_bytes();
    match HeaderValue::from_bytes(&[SCHEME.as_bytes(), token].concat()) {
        Ok(session) if !is_logged_out => head.headers.insert(header::AUTHORIZATION, session),
        _ => head.headers.remove(header::AUTHORIZATION),
    };
}

/// Returns the response that stores `token` in the browser.
///
/// Without `Path`, the cookie applies to the directory of `/session`, which is also correct under a
/// proxy's path prefix. Without `Max-Age`, the browser discards the cookie when it is closed.
pub(super) fn store(head: &Parts, peer: &Peer, token: &str) -> Response {
    // If a proxy terminates TLS, only the browser's `Origin` reveals the scheme.
    let origin = head.headers.get(header::ORIGIN);
    let is_secure = origin.map_or(peer.is_encrypted, |it| it.as_bytes().starts_with(b"https://"));
    let secure = if is_secure { "; Secure" } else { "" };
    let cookie = format!("{}={token}; HttpOnly; SameSite=Strict{secure}", name(head));
    let mut response = answer::empty(StatusCode::NO_CONTENT);
    let headers = response.headers_mut();
    headers.extend(HeaderValue::try_from(cookie).ok().map(|it| (header::SET_COOKIE, it)));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// How a client learns that it must log in.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Challenge {
    /// A program receives the challenge of HTTP Basic.
    Basic,
    /// The dashboard receives a challenge for which browsers show no password prompt.
    Session,
    /// A browser window is redirected to the dashboard, which is `depth` directories higher.
    Redirect { depth: usize },
}

impl Challenge {
    pub(crate) fn of(head: &Parts) -> Self {
        let has = |name, value| head.headers.get(name).is_some_and(|it| it == value);
        let path = head.uri.path();
        if dashboard::is_navigation(&head.headers) {
            // After a redirect, a download would save the login page as a backup.
            if head.method != Method::GET || path == backup::PATH {
                return Self::Session;
            }
            return Self::Redirect { depth: path.matches('/').count().saturating_sub(1) };
        }
        // An `EventSource` cannot set headers, and browsers omit `Sec-Fetch-Site` without TLS.
        let is_from_page = has("x-requested-with", "quorate-dashboard")
            || has("sec-fetch-site", "same-origin")
            || value(head).is_some();
        if is_from_page { Self::Session } else { Self::Basic }
    }

    /// Adapts `response` if it has status 401.
    pub(crate) fn apply(self, response: &mut Response) {
        if response.status() != StatusCode::UNAUTHORIZED {
            return;
        }
        match self {
            Self::Basic => {}
            Self::Session => {
                let challenge = HeaderValue::from_static("Session realm=\"quorate\"");
                response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
            }
            Self::Redirect { depth } => {
                *response = answer::empty(StatusCode::SEE_OTHER);
                let root = HeaderValue::try_from(format!("./{}", "../".repeat(depth)));
                response.headers_mut().extend(root.ok().map(|it| (header::LOCATION, it)));
            }
        }
    }
}
