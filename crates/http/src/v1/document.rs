//! Reads a JSON document for `GET /v1/kv/<key>`.
//!
//! No command returns a document together with its revision, so the revision is read separately.

use axum::http::{HeaderMap, header};
use quorate_api::{CommandId, Consistency, Kind, Reply};

use super::FoundValue;
use crate::client::Client;
use crate::condition::{self, ReadDecision};
use crate::error::Problem;
use crate::keys::KeyMetadata;
use crate::rights;

/// Returns whether the caller may run the commands that [`read`] needs.
pub(super) fn may_read(client: &Client, key: &[u8]) -> Result<bool, Problem> {
    client.is_allowed(|known| {
        rights::check_as(known, CommandId::Type, &[key])?;
        rights::check_as(known, CommandId::JsonGet, &[key])
    })
}

/// Returns the document in `key`, or `None` if the key has been deleted since it was found.
///
/// # Errors
/// Returns `wrong_type` if the key holds another data type.
pub(super) async fn read(
    client: &Client,
    key: &[u8],
    consistency: Consistency,
    headers: &HeaderMap,
    wrong_type: Problem,
) -> Result<Option<FoundValue>, Problem> {
    // Order matters: an entity tag that is newer than the document would let a client overwrite a
    // change that it has not seen. An older tag only makes a conditional write fail.
    let Some(before) = KeyMetadata::read(client, key, consistency).await? else { return Ok(None) };
    if before.kind != Some(Kind::Json) {
        return Err(wrong_type);
    }
    let value = match client.read([b"JSON.GET".as_slice(), key], consistency).await? {
        Reply::Bulk(value) => value,
        Reply::Nil => return Ok(None),
        _ => return Err(Problem::unexpected_reply()),
    };
    // `If-Match` asks for one exact revision, so the document must not have changed meanwhile.
    if headers.contains_key(header::IF_MATCH) {
        let Some(after) = KeyMetadata::read(client, key, consistency).await? else {
            return Ok(None);
        };
        if condition::freshness(headers, after.revision)? == ReadDecision::Failed {
            return Err(condition::failed(Some(after.revision)));
        }
    }
    Ok(Some(FoundValue { value, revision: before.revision, expires_at_ms: before.expires_at_ms }))
}
