//! Builds successful HTTP responses, with one function per kind of response.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use quorate_api::Reply;
use quorate_api::buffers::Charge;
use quorate_api::limits::OUTPUT_BYTES_MAX;
use serde::Serialize;

use crate::charged::{self, WhenFull};
use crate::client::Client;
use crate::dashboard;
use crate::error::Problem;

/// The content type of a value whose format is unknown.
pub(crate) const BINARY: &str = "application/octet-stream";

/// A status without a body.
pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// 200 without a body, as hraftd and huffleraft answer writes.
pub(crate) fn done() -> Response {
    empty(StatusCode::OK)
}

/// 200 with `body` as `content_type`.
pub(crate) fn content(content_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    let content_type = HeaderValue::from_static(content_type);
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    response
}

/// 200 with the bytes of a value, for a request with `headers`.
///
/// Over plain HTTP a browser does not say which site opens an address. It would download the
/// bytes, whatever their other headers are, and a page sees whether its frame became a download.
/// So such a browser gets them as text.
pub(crate) fn value(headers: &HeaderMap, bytes: Bytes) -> Response {
    value_as(BINARY, headers, bytes)
}

/// Like [`value`], for a value that has a `content_type`.
pub(crate) fn value_as(content_type: &'static str, headers: &HeaderMap, bytes: Bytes) -> Response {
    if dashboard::is_navigation(headers) && !headers.contains_key("sec-fetch-site") {
        return text(bytes);
    }
    content(content_type, bytes)
}

/// 200 with text.
pub(crate) fn text(body: impl Into<Body>) -> Response {
    content("text/plain; charset=utf-8", body)
}

/// 200 with JSON that is never large. It counts in the memory for answers that are not sent yet.
/// Keys and values need [`json_of`].
///
/// # Errors
/// There is no memory left for it.
pub(crate) fn json(client: &Client, value: &impl Serialize) -> Result<Response, Problem> {
    json_charged(client.account().charge(0), WhenFull::Refuse, value)
}

/// The same for what `shape` makes of a reply of any size. Other clients don't wait for that.
///
/// # Errors
/// Those of `shape`; the answer is too large, or there is no memory left for it.
pub(crate) async fn json_of<T: Serialize>(
    client: &Client,
    reply: Reply,
    shape: impl FnOnce(Reply) -> Result<T, Problem> + Send + 'static,
) -> Result<Response, Problem> {
    json_of_any(client, reply, WhenFull::Refuse, shape).await
}

/// Like [`json_of`], for a reply that may belong to a write.
pub(crate) async fn json_of_any<T: Serialize>(
    client: &Client,
    reply: Reply,
    when_full: WhenFull,
    shape: impl FnOnce(Reply) -> Result<T, Problem> + Send + 'static,
) -> Result<Response, Problem> {
    let weight = reply.weight();
    if weight > OUTPUT_BYTES_MAX {
        return Err(charged::too_large());
    }
    let charge = client.account().charge(weight);
    client.work(weight, move || json_charged(charge, when_full, &shape(reply)?)).await
}

/// Like [`json`], for a job on a worker thread.
pub(crate) fn json_charged(
    charge: Charge,
    when_full: WhenFull,
    value: &impl Serialize,
) -> Result<Response, Problem> {
    let body = charged::encode(charge, when_full, |out| Ok(serde_json::to_writer(out, value)?))?;
    Ok(content("application/json", body))
}
