//! Serves the dashboard's static files, which are embedded in the binary.
//!
//! The dashboard loads all its data from the documented endpoints, so it has only the permissions
//! of the logged-in user.

use std::future::ready;

use axum::Router;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::response::Response;
use axum::routing::get;

use crate::{answer, index};

/// The content security policy. It forbids external resources, inline scripts and framing by other
/// sites. Trusted types stop the browser from parsing a string as HTML, so a key stays text even if
/// the dashboard has a bug.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'";

macro_rules! files {
    ($($path:literal,)*) => {
        &[$((concat!("/dashboard/", $path), include_str!(concat!("../web/", $path)))),*]
    };
}

/// The URL path and the contents of each dashboard file.
const FILES: &[(&str, &str)] = files![
    "api.js",
    "app.js",
    "backups.js",
    "base.css",
    "bytes.js",
    "clients.js",
    "clients/load.js",
    "cluster.css",
    "cluster.js",
    "cluster/advice.js",
    "cluster/events.js",
    "cluster/growth.js",
    "cluster/members.js",
    "cluster/picture.js",
    "cluster/plan.js",
    "cluster/shards.js",
    "cluster/summary.js",
    "console.css",
    "console.js",
    "console/line.js",
    "console/omitted.js",
    "console/reply.js",
    "console/session.js",
    "console/table.js",
    "dialog.js",
    "everyone.js",
    "format.js",
    "history.js",
    "icon.svg",
    "icons.js",
    "indexes.js",
    "keys.css",
    "keys.js",
    "keys/browser.js",
    "keys/changes.js",
    "keys/document.js",
    "keys/edit.js",
    "keys/folder.js",
    "keys/groups.js",
    "keys/key.js",
    "keys/numbers.js",
    "keys/string.js",
    "keys/tree.js",
    "keys/types.js",
    "layout.css",
    "leases.js",
    "log.js",
    "memory.js",
    "memory/survey.js",
    "memory/tally.js",
    "parts.js",
    "place.js",
    "plots.css",
    "plots.js",
    "plots/plot.js",
    "poll.js",
    "presets.js",
    "queues.js",
    "queues/decode.js",
    "queues/jobs.js",
    "queues/libraries.js",
    "queues/list.js",
    "queues/readers.js",
    "session.js",
    "settings.js",
    "slowlog.js",
    "totals.js",
    "users.js",
    "value.js",
    "value/forms.js",
    "value/msgpack.js",
    "vendor/LICENSE-htm",
    "vendor/LICENSE-preact",
    "vendor/LICENSE-uplot",
    "vendor/htm.module.js",
    "vendor/preact.mjs",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
    "versioned.js",
    "versioned/changes.js",
    "versioned/edit.js",
    "versioned/key.js",
    "versioned/read.js",
    "view.js",
];

/// Returns the dashboard's HTML page if the request for `/` comes from a browser.
pub(crate) fn page_for(headers: &HeaderMap) -> Option<Response> {
    is_navigation(headers).then(|| file("index.html", include_str!("../web/index.html")))
}

/// Returns the static file that a request without credentials asks for: the login page and its
/// resources, or the reference to which the page links. These files contain no data.
pub(crate) fn public_file(head: &Parts) -> Option<Response> {
    if !matches!(head.method, Method::GET | Method::HEAD) {
        return None;
    }
    let mut response = match head.uri.path() {
        "/" => page_for(&head.headers)?,
        "/docs/HTTP.md" if is_navigation(&head.headers) => answer::text(index::REFERENCE),
        path => return FILES.iter().find(|it| it.0 == path).map(|it| file(path, it.1)),
    };
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept"));
    Some(response)
}

/// True if a browser asks for something to show in a window or a frame.
///
/// Accepting `text/html` is not enough: Java's HTTP client accepts it by default, and programs must
/// still receive JSON. Only browsers also accept XHTML.
pub(crate) fn is_navigation(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    accepted.contains("text/html") && accepted.contains("application/xhtml+xml")
}

/// One route for each file. A wildcard would hide a huffleraft store named "dashboard".
pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    FILES.iter().fold(Router::new(), |router, &(path, content)| {
        router.route(path, get(move || ready(file(path, content))))
    })
}

/// Returns a response with `content`, and the content type that the extension of `path` implies.
pub(crate) fn file(path: &str, content: &'static str) -> Response {
    let content_type = match path.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let mut response = answer::content(content_type, content);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    // After an upgrade, a browser must not mix old files with new ones.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}
