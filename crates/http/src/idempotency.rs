//! Parses the `Idempotency-Key` header, which makes a write take effect only once even if the
//! client retries it.

use axum::http::HeaderMap;
use bytes::Bytes;
use quorate_api::acl::{DEFAULT_USER, digest};
use quorate_api::{Idempotency, limits};

use crate::error::Problem;

/// The header's name.
const NAME: &str = "idempotency-key";

/// The write's key, if the client has sent one.
///
/// # Errors
/// The key is empty, too long, or specified twice.
pub(crate) fn of(headers: &HeaderMap) -> Result<Option<Idempotency>, Problem> {
    let mut values = headers.get_all(NAME).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Problem::bad(
            "The request has more than one Idempotency-Key header. Send only one.",
        ));
    }
    let limit = limits::IDEMPOTENCY_KEY_BYTES_MAX;
    if value.is_empty() || value.len() > limit {
        let detail =
            format!("An Idempotency-Key must be 1 to {limit} bytes long. Use a UUID, for example.");
        return Err(Problem::bad(detail));
    }
    // A key stands for one request, so there are no sequence numbers.
    Ok(Some(Idempotency { client: Bytes::copy_from_slice(value.as_bytes()), sequence: 0 }))
}

/// Scopes an idempotency key to its user, so that no user can receive another's response or block
/// another's write. The keys of `default` are unchanged, because they are stored in that form.
pub(crate) fn of_user(key: Idempotency, user: &[u8]) -> Idempotency {
    if user == DEFAULT_USER {
        return key;
    }
    // Neither a name nor a header can contain a null byte.
    let hash = digest(&[user, b"\0", &key.client].concat());
    Idempotency { client: format!("\0{hash}").into(), ..key }
}
