//! Reads, writes and lists versioned keys. A single key's value is sent as raw bytes, with its mod
//! revision as the entity tag.

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::Response;
use bytes::Bytes;
use quorate_api::limits;
use quorate_api::versioned::{
    Compare, CompareOp, CompareTarget, DeleteRange, KeyRange, Op, OpResponse, Put, RangeRequest,
    Request as _, Txn,
};
use serde::Serialize;

use super::shapes::{self, Key, StringInt};
use super::write;
use crate::binary::JsonBytes;
use crate::client::{Client, ClientExtractor};
use crate::condition::{self, Condition, ReadDecision};
use crate::error::Problem;
use crate::query::{self, Parameters};
use crate::{answer, body, path, v1};

const PREFIX: &str = "/v1/versioned/keys/";
const LIMIT_DEFAULT: i64 = 100;
const LIMIT_MAX: i64 = 10_000;

/// The revision of the state that was read or written.
const REVISION: HeaderName = HeaderName::from_static("quorate-revision");
const CREATE_REVISION: HeaderName = HeaderName::from_static("quorate-create-revision");
const VERSION: HeaderName = HeaderName::from_static("quorate-version");
const LEASE: HeaderName = HeaderName::from_static("quorate-lease");

#[derive(Serialize)]
struct Page {
    revision: StringInt,
    count: i64,
    keys: Vec<Key>,
    next: Option<JsonBytes>,
}

pub(super) async fn list(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
) -> Result<Response, Problem> {
    let known =
        ["prefix", "after", "limit", "revision", "keys_only", "consistency", "max_staleness"];
    let given = Parameters::of(&uri, &known)?;
    let prefix = Bytes::copy_from_slice(given.bytes("prefix").unwrap_or_default());
    let mut range = KeyRange::prefix(prefix);
    if let Some(after) = given.bytes("after") {
        // A key of the maximum length can't be extended, so skip to the end of its prefix range.
        let next = match after.len() {
            ..limits::KEY_BYTES_MAX => [after, b"\0"].concat().into(),
            _ => KeyRange::prefix(Bytes::copy_from_slice(after)).range_end,
        };
        range.key = range.key.max(next);
    }
    let request = RangeRequest {
        limit: given.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT),
        revision: given.number("revision", 1..=i64::MAX)?.unwrap_or(0),
        keys_only: given.is_on("keys_only")?,
        ..RangeRequest::new(range)
    };
    let reply = client.versioned_reply(request.call(), given.consistency()?, None).await?;
    let shape = move |reply| {
        let found = RangeRequest::parse(reply)?;
        Ok(Page {
            revision: StringInt(if request.revision > 0 {
                request.revision
            } else {
                found.revision
            }),
            count: found.count,
            next: found.kvs.last().filter(|_| found.more).map(|kv| JsonBytes(kv.key.clone())),
            keys: shapes::keys(found.kvs, request.keys_only),
        })
    };
    answer::json_of(&client, reply, shape).await
}

pub(super) async fn read(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let range = KeyRange::key(path::rest(&head.uri, PREFIX)?);
    let given = Parameters::of(&head.uri, &["revision", "consistency", "max_staleness"])?;
    let revision = given.number("revision", 1..=i64::MAX)?;
    let request = RangeRequest { revision: revision.unwrap_or(0), ..RangeRequest::new(range) };
    let mut found = client.versioned(&request, given.consistency()?, None).await?;
    let revision = HeaderValue::from(revision.unwrap_or(found.revision));
    let Some(kv) = found.kvs.pop() else {
        if head.headers.contains_key(header::IF_MATCH) {
            return Err(condition::failed(Some(0)));
        }
        return Err(v1::absent().with_header(REVISION, revision));
    };
    let tag = kv.mod_revision.unsigned_abs();
    let mut response = match condition::freshness(&head.headers, tag)? {
        ReadDecision::Failed => return Err(condition::failed(Some(tag))),
        ReadDecision::NotModified => answer::empty(StatusCode::NOT_MODIFIED),
        ReadDecision::Send => answer::value(&head.headers, client.hold(kv.value)),
    };
    let headers = response.headers_mut();
    headers.insert(header::ETAG, condition::etag(tag));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(REVISION, revision);
    headers.insert(CREATE_REVISION, kv.create_revision.into());
    headers.insert(VERSION, kv.version.into());
    if kv.lease != 0 {
        headers.insert(LEASE, kv.lease.into());
    }
    Ok(response)
}

pub(super) async fn put(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let key = Bytes::from(path::rest(&head.uri, PREFIX)?);
    let lease = Parameters::of(&head.uri, &["lease"])?.number("lease", i64::MIN..=i64::MAX)?;
    let condition = Condition::of_put(&head.headers)?;
    v1::check_representation(&head.headers)?;
    let held = body::read(&client, body, limits::VALUE_BYTES_MAX).await?;
    let put = Put { lease: lease.unwrap_or(0), ..Put::new(key.clone(), held.bytes.clone()) };
    let revision = match condition {
        Condition::None => write(&client, &head, &put).await?.revision,
        _ => write_if(&client, &head, key, &condition, Op::Put(put)).await?,
    };
    let created = condition == Condition::Absent;
    let mut response =
        done(if created { StatusCode::CREATED } else { StatusCode::NO_CONTENT }, revision);
    response.headers_mut().insert(header::ETAG, condition::etag(revision.unsigned_abs()));
    Ok(response)
}

pub(super) async fn delete(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let key = Bytes::from(path::rest(&head.uri, PREFIX)?);
    query::none(&head.uri)?;
    let delete = DeleteRange { range: KeyRange::key(key.clone()), prev_kv: false };
    let revision = match Condition::of_delete(&head.headers)? {
        Condition::None => {
            let deleted = Some(write(&client, &head, &delete).await?).filter(|it| it.deleted > 0);
            deleted.ok_or_else(v1::absent)?.revision
        }
        condition => write_if(&client, &head, key, &condition, Op::DeleteRange(delete)).await?,
    };
    Ok(done(StatusCode::NO_CONTENT, revision))
}

fn done(status: StatusCode, revision: i64) -> Response {
    let mut response = answer::empty(status);
    response.headers_mut().insert(REVISION, revision.into());
    response
}

/// Executes `op` if `key` meets `condition`. Returns the revision of the write.
async fn write_if(
    client: &Client,
    head: &Parts,
    key: Bytes,
    condition: &Condition,
    op: Op,
) -> Result<i64, Problem> {
    let (compared, revision) = match *condition {
        Condition::None => (CompareOp::Greater, -1),
        Condition::Absent => (CompareOp::Equal, 0),
        Condition::Exists => (CompareOp::Greater, 0),
        Condition::Revision(tag) => (CompareOp::Equal, i64::try_from(tag).unwrap_or(-1)),
        Condition::Never => return Err(condition::failed(None)),
    };
    let range = KeyRange::key(key);
    let look = RangeRequest { keys_only: true, ..RangeRequest::new(range.clone()) };
    let compare = vec![Compare { range, target: CompareTarget::Mod(revision), op: compared }];
    let txn = Txn { compare, success: vec![op], failure: vec![Op::Range(look)] };
    let response = write(client, head, &txn).await?;
    match response.responses.first() {
        _ if response.succeeded => Ok(response.revision),
        Some(OpResponse::Range(found)) => {
            let current = found.kvs.first().map_or(0, |kv| kv.mod_revision.unsigned_abs());
            Err(condition::failed(Some(current)))
        }
        _ => Err(Problem::unexpected_reply()),
    }
}
