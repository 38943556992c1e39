//! Rejects cross-site browser requests, using the `Origin` and `Sec-Fetch-Site` headers, which a
//! web page can't forge. Clients other than browsers send neither header, and are allowed.
//!
//! Browsers send `Sec-Fetch-Site` only over HTTPS and to `localhost`. Over plain HTTP, another site
//! can therefore still measure how long a read takes.

use axum::http::{HeaderMap, header};

use super::authority::Authority;
use crate::error::{Problem, ProblemKind};

/// Allows writes that do not come from a browser, and those from a page of this node.
///
/// # Errors
/// The request comes from a page of another site.
pub(super) fn check(headers: &HeaderMap, authority: Option<&Authority>) -> Result<(), Problem> {
    check_site(headers)?;
    for origin in headers.get_all(header::ORIGIN) {
        let same = origin.to_str().ok().zip(authority).is_some_and(|(origin, own)| is(origin, own));
        if !same {
            return Err(refused());
        }
    }
    Ok(())
}

/// Checks only `Sec-Fetch-Site`, for reads. `Origin` needs no check: a browser sends it with a
/// cross-site read only if it hides the response from the page anyway.
///
/// # Errors
/// The browser says that the request comes from a page of another site.
pub(super) fn check_site(headers: &HeaderMap) -> Result<(), Problem> {
    let mut sites = headers.get_all(super::FETCH_SITE).iter();
    let is_own = sites.all(|site| matches!(site.as_bytes(), b"same-origin" | b"none"));
    is_own.then_some(()).ok_or_else(refused)
}

fn refused() -> Problem {
    Problem::new(
        ProblemKind::ForeignOrigin,
        "Nothing was changed: browser requests from another site are not allowed. Send the \
         request from a program or from a page that this node serves, or type the URL into the \
         address bar.",
    )
}

/// True when `origin` is the site `own`. Without a port, the scheme's default port counts.
fn is(origin: &str, own: &Authority) -> bool {
    let (rest, default) = match origin.split_once("://") {
        Some(("http", rest)) => (rest, 80),
        Some(("https", rest)) => (rest, 443),
        _ => return false,
    };
    Authority::parse(rest).is_some_and(|origin| {
        origin.host == own.host && origin.port.unwrap_or(default) == own.port.unwrap_or(default)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_matches_only_with_the_same_host_and_port() {
        let own = |text| Authority::parse(text).unwrap();
        assert!(is("http://10.0.0.1:7000", &own("10.0.0.1:7000")));
        assert!(is("http://node1", &own("node1:80")));
        assert!(is("https://NODE1:443", &own("node1")));
        for (origin, host) in [
            ("http://10.0.0.1:7001", "10.0.0.1:7000"),
            ("http://evil.example:7000", "10.0.0.1:7000"),
            ("null", "10.0.0.1:7000"),
            ("10.0.0.1:7000", "10.0.0.1:7000"),
            ("chrome-extension://10.0.0.1:7000", "10.0.0.1:7000"),
            ("http://node1", "node1:7000"),
            ("http://10.0.0.1:7000/", "10.0.0.1:7000"),
        ] {
            assert!(!is(origin, &own(host)), "{origin} {host}");
        }
    }
}
