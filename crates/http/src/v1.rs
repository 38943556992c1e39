//! Serves `/v1/kv/<key>`, which reads and writes values as raw bytes and uses revisions as entity
//! tags.

mod document;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use axum::routing::get;
use bytes::Bytes;
use quorate_api::{Reply, limits};

use crate::client::{Client, ClientExtractor};
use crate::condition::{self, Condition, ReadDecision};
use crate::error::{Problem, ProblemKind};
use crate::{answer, body, idempotency, path, query};

/// Returns the routes of `/v1/kv`.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/kv/{*key}", get(read).put(put).delete(delete))
}

/// The part of the path before the key.
pub(crate) const PREFIX: &str = "/v1/kv/";

/// The header with the key's expiry time, in Unix milliseconds.
const EXPIRES_AT: HeaderName = HeaderName::from_static("quorate-expires-at-ms");

pub(crate) async fn read(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let key = path::rest(&head.uri, PREFIX)?;
    let consistency = query::consistency(&head.uri)?;
    let (found, content_type) = match client.read([b"KV.GET", key.as_slice()], consistency).await {
        Ok(reply) => (FoundValue::from(reply)?, answer::BINARY),
        Err(problem) if problem.kind() == ProblemKind::WrongType => {
            if !document::may_read(&client, &key)? {
                return Err(problem);
            }
            let found = document::read(&client, &key, consistency, &head.headers, problem).await?;
            (found, "application/json")
        }
        Err(problem) => return Err(problem),
    };
    let Some(FoundValue { value, revision, expires_at_ms }) = found else {
        if head.headers.contains_key(header::IF_MATCH) {
            return Err(condition::failed(Some(0)));
        }
        return Err(absent());
    };
    let mut response = match condition::freshness(&head.headers, revision)? {
        ReadDecision::Failed => return Err(condition::failed(Some(revision))),
        ReadDecision::NotModified => answer::empty(StatusCode::NOT_MODIFIED),
        ReadDecision::Send => answer::value_as(content_type, &head.headers, client.hold(value)),
    };
    let headers = response.headers_mut();
    headers.insert(header::ETAG, condition::etag(revision));
    // Clients may cache the value, but must revalidate it before each use.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if let Some(expires_at_ms) = expires_at_ms {
        headers.insert(EXPIRES_AT, HeaderValue::from(expires_at_ms));
    }
    Ok(response)
}

pub(crate) async fn put(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let key = path::rest(&head.uri, PREFIX)?;
    let ttl_ms = query::ttl_ms(&head.uri)?.unwrap_or(0).to_string();
    let idempotency = idempotency::of(&head.headers)?;
    let condition = Condition::of_put(&head.headers)?;
    check_representation(&head.headers)?;
    let Some(argument) = condition.argument() else { return Err(condition::failed(None)) };
    let held = body::read(&client, body, limits::VALUE_BYTES_MAX).await?;
    let parts = [b"KV.PUT", key.as_slice(), &held.bytes, argument.as_bytes(), ttl_ms.as_bytes()];
    match WriteResult::from(client.write(parts, idempotency).await?)? {
        WriteResult { done: false, revision } => Err(condition::failed(Some(revision))),
        WriteResult { done: true, revision } => {
            let created = condition == Condition::Absent;
            let status = if created { StatusCode::CREATED } else { StatusCode::NO_CONTENT };
            let mut response = answer::empty(status);
            response.headers_mut().insert(header::ETAG, condition::etag(revision));
            Ok(response)
        }
    }
}

async fn delete(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let key = path::rest(&head.uri, PREFIX)?;
    query::none(&head.uri)?;
    let idempotency = idempotency::of(&head.headers)?;
    let condition = Condition::of_delete(&head.headers)?;
    let Some(argument) = condition.argument() else { return Err(condition::failed(None)) };
    let parts = [b"KV.DELETE", key.as_slice(), argument.as_bytes()];
    match WriteResult::from(client.write(parts, idempotency).await?)? {
        WriteResult { done: true, .. } => Ok(answer::empty(StatusCode::NO_CONTENT)),
        WriteResult { .. } if condition == Condition::None => Err(absent()),
        WriteResult { revision, .. } => Err(condition::failed(Some(revision))),
    }
}

pub(crate) fn absent() -> Problem {
    Problem::new(
        ProblemKind::KeyNotFound,
        "The key does not exist, or not any more. PUT creates it.",
    )
}

/// Rejects partial, multipart and encoded bodies. A value is stored exactly as it is sent, so a
/// reader would have to decode it.
pub(crate) fn check_representation(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(header::CONTENT_RANGE) {
        return Err(Problem::bad(
            "Content-Range is not supported. Send the whole value in one PUT.",
        ));
    }
    let content_type = headers.get(header::CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
    if content_type.to_ascii_lowercase().starts_with(b"multipart/form-data") {
        return Err(Problem::new(
            ProblemKind::UnsupportedEncoding,
            "Multipart forms (curl -F) are not supported, because the form's boundaries and \
             headers would be stored with the value. Send only the value, as curl -T FILE and \
             curl -X PUT -d VALUE do.",
        ));
    }
    match headers.get(header::CONTENT_ENCODING) {
        Some(encoding) if encoding != "identity" => Err(Problem::new(
            ProblemKind::UnsupportedEncoding,
            "Content-Encoding is not supported, because a GET would return the encoded bytes \
             without that header. Remove the header, and send the exact bytes that you want to \
             read back.",
        )),
        _ => Ok(()),
    }
}

/// The result of `KV.GET`, or a JSON document.
pub(crate) struct FoundValue {
    pub(crate) value: Bytes,
    revision: u64,
    expires_at_ms: Option<i64>,
}

impl FoundValue {
    pub(crate) fn from(reply: Reply) -> Result<Option<Self>, Problem> {
        let fields = match reply {
            Reply::Nil => return Ok(None),
            Reply::Array(fields) => <[Reply; 3]>::try_from(fields).ok(),
            _ => None,
        };
        let Some([Reply::Bulk(value), Reply::Int(revision), expiry]) = fields else {
            return Err(Problem::unexpected_reply());
        };
        let expires_at_ms = match expiry {
            Reply::Nil => None,
            Reply::Int(milliseconds) => Some(milliseconds),
            _ => return Err(Problem::unexpected_reply()),
        };
        let revision = u64::try_from(revision).map_err(|_| Problem::unexpected_reply())?;
        Ok(Some(Self { value, revision, expires_at_ms }))
    }
}

/// The result of `KV.PUT` and `KV.DELETE`. The revision is the new one, or the one that did not
/// match the condition.
struct WriteResult {
    done: bool,
    revision: u64,
}

impl WriteResult {
    fn from(reply: Reply) -> Result<Self, Problem> {
        let Reply::Array(fields) = reply else { return Err(Problem::unexpected_reply()) };
        let [Reply::Int(done @ 0..=1), Reply::Int(revision)] = *fields else {
            return Err(Problem::unexpected_reply());
        };
        let revision = u64::try_from(revision).map_err(|_| Problem::unexpected_reply())?;
        Ok(Self { done: done == 1, revision })
    }
}
