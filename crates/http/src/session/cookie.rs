//! Reads and writes the session cookie.

use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::Response;

use crate::guard::authority;
use crate::peer::Peer;

/// The cookie's value after a logout.
pub(super) const LOGGED_OUT: &str = "logged-out";

/// Returns the cookie's name. Browsers share cookies between the ports of a host, so the name
/// contains the port. Otherwise a login to one cluster would end the session with another.
fn name(head: &Parts) -> String {
    match authority::port_of(head) {
        Some(port) => format!("quorate-session-{port}"),
        None => "quorate-session".to_owned(),
    }
}

/// Returns the cookie's value. If there are several, browsers send the most specific one first.
pub(super) fn value(head: &Parts) -> Option<&[u8]> {
    let prefix = name(head) + "=";
    let lines = head.headers.get_all(header::COOKIE).iter();
    let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| pair.trim_ascii().strip_prefix(prefix.as_bytes()))
}

/// Makes `response` store `value` in the browser.
///
/// Without `Path`, the cookie applies to the directory of `/session`, which is also correct under a
/// proxy's path prefix. Without `Max-Age`, the browser discards the cookie when it is closed.
pub(super) fn store(head: &Parts, peer: &Peer, value: &str, mut response: Response) -> Response {
    // If a proxy terminates TLS, only the browser's `Origin` reveals the scheme.
    let origin = head.headers.get(header::ORIGIN);
    let is_secure = origin.map_or(peer.is_encrypted, |it| it.as_bytes().starts_with(b"https://"));
    let secure = if is_secure { "; Secure" } else { "" };
    let cookie = format!("{}={value}; HttpOnly; SameSite=Strict{secure}", name(head));
    let headers = response.headers_mut();
    headers.extend(HeaderValue::try_from(cookie).ok().map(|it| (header::SET_COOKIE, it)));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
