//! Builds successful HTTP responses, with one function per kind of response.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use quorate_api::Reply;
use quorate_api::buffers::Charge;
use quorate_api::limits::OUTPUT_BYTES_MAX;
use serde::Serialize;

use crate::charged::{self, OverflowPolicy};
use crate::client::Client;
use crate::dashboard;
use crate::error::Problem;
use crate::guard::FETCH_SITE;

/// The content type of a value whose format is unknown.
pub(crate) const BINARY: &str = "application/octet-stream";

/// The number of headers that most responses stay within, including those that all responses get.
const USUAL_HEADERS: usize = 12;

/// A status without a body.
pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Returns 200 without a body, which is how hraftd and huffleraft respond to writes.
pub(crate) fn done() -> Response {
    empty(StatusCode::OK)
}

/// 200 with `body` as `content_type`.
pub(crate) fn content(content_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.headers_mut() = HeaderMap::with_capacity(USUAL_HEADERS);
    let content_type = HeaderValue::from_static(content_type);
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    response
}

/// 200 with the bytes of a value, for a request with `headers`.
///
/// Over plain HTTP, a browser does not report which site opened a URL. It would download binary
/// content regardless of other headers, and a page can detect whether its frame became a download.
/// Such a browser therefore receives the value as text.
pub(crate) fn value(headers: &HeaderMap, bytes: Bytes) -> Response {
    value_as(BINARY, headers, bytes)
}

/// Like [`value`], for a value that has a `content_type`.
pub(crate) fn value_as(content_type: &'static str, headers: &HeaderMap, bytes: Bytes) -> Response {
    if dashboard::is_navigation(headers) && !headers.contains_key(FETCH_SITE) {
        return text(bytes);
    }
    content(content_type, bytes)
}

/// 200 with text.
pub(crate) fn text(body: impl Into<Body>) -> Response {
    content("text/plain; charset=utf-8", body)
}

/// Returns 200 with a small JSON body, which is charged to the buffer pool until it is sent. Use
/// [`json_of`] for keys and values.
///
/// # Errors
/// The buffer pool has no memory for the response.
pub(crate) fn json(client: &Client, value: &impl Serialize) -> Result<Response, Problem> {
    json_charged(client.account().charge(0), OverflowPolicy::Refuse, value)
}

/// Returns 200 with the JSON that `shape` builds from a reply of any size. A large reply is encoded
/// on a worker thread, so that it does not block other clients.
///
/// # Errors
/// `shape` failed, the response is too large, or the buffer pool has no memory for it.
pub(crate) async fn json_of<T: Serialize>(
    client: &Client,
    reply: Reply,
    shape: impl FnOnce(Reply) -> Result<T, Problem> + Send + 'static,
) -> Result<Response, Problem> {
    json_of_any(client, reply, OverflowPolicy::Refuse, shape).await
}

/// Like [`json_of`], for a reply that may belong to a write.
pub(crate) async fn json_of_any<T: Serialize>(
    client: &Client,
    reply: Reply,
    overflow_policy: OverflowPolicy,
    shape: impl FnOnce(Reply) -> Result<T, Problem> + Send + 'static,
) -> Result<Response, Problem> {
    let weight = reply.weight();
    if weight > OUTPUT_BYTES_MAX {
        return Err(charged::too_large());
    }
    let charge = client.account().charge(weight);
    client.work(weight, move || json_charged(charge, overflow_policy, &shape(reply)?)).await
}

/// Like [`json`], for a job on a worker thread.
pub(crate) fn json_charged(
    charge: Charge,
    overflow_policy: OverflowPolicy,
    value: &impl Serialize,
) -> Result<Response, Problem> {
    let body =
        charged::encode(charge, overflow_policy, |out| Ok(serde_json::to_writer(out, value)?))?;
    Ok(content("application/json", body))
}
