//! Serves `/v1/keys`, which lists keys of all types in byte order, and `/v1/key`, which describes
//! one key. Neither endpoint returns values.

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use quorate_api::limits::DATABASES;
use quorate_api::{Consistency, Kind, Reply};
use serde::Serialize;

use crate::binary::Binary;
use crate::client::{Client, Through};
use crate::error::{Problem, ProblemKind};
use crate::query::Parameters;
use crate::{answer, rights};

/// Its routes.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/keys", get(list)).route("/v1/key", get(one))
}

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

#[derive(Serialize)]
struct Page {
    keys: Vec<Key>,
    prefixes: Vec<Binary>,
    next: Option<Binary>,
}

/// All but the name is missing for a user who may not read the key.
#[derive(Serialize)]
struct Key {
    key: Binary,
    #[serde(rename = "type")]
    kind: Option<String>,
    revision: Option<String>,
    expires_at_ms: Option<i64>,
    size: Option<i64>,
}

async fn list(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    let known = [
        "db",
        "prefix",
        "separator",
        "after",
        "match",
        "type",
        "limit",
        "consistency",
        "max_staleness",
    ];
    let given = Parameters::of(&uri, &known)?;
    let limit = given.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT).to_string();
    let kind = given.bytes("type");
    let types = Kind::ALL.map(Kind::name);
    if kind.is_some_and(|kind| !types.iter().any(|it| it.as_bytes() == kind)) {
        return Err(Problem::bad(format!("The type must be one of {}.", types.join(", "))));
    }
    let parts = [
        b"KV.LIST",
        given.bytes("prefix").unwrap_or_default(),
        given.bytes("separator").unwrap_or_default(),
        given.bytes("match").filter(|pattern| !pattern.is_empty()).unwrap_or(b"*"),
        kind.unwrap_or(b"*"),
        limit.as_bytes(),
    ];
    let parts = parts.into_iter().chain(given.bytes("after"));
    let reply = client.read_in(db(&given)?, parts, given.consistency()?).await?;
    let (caller, has_type) = (Arc::clone(&client), kind.is_some());
    let shape = move |reply| {
        let mut page = page_for(&caller, reply)?;
        page.keys.retain(|key| !has_type || key.kind.is_some());
        Ok(page)
    };
    answer::json_of(&client, reply, shape).await
}

/// What the caller may see of the reply of `KV.LIST`.
fn page_for(client: &Client, reply: Reply) -> Result<Page, Problem> {
    let mut page = Page::of(reply).ok_or_else(Problem::unexpected_reply)?;
    // As with SCAN, every name is shown.
    for key in &mut page.keys {
        let (name, kind) = (key.key.clone(), key.kind.as_deref().unwrap_or_default());
        if !client.is_allowed(|known| rights::check_details(known, kind, &name.0))? {
            *key = Key { key: name, kind: None, revision: None, expires_at_ms: None, size: None };
        }
    }
    Ok(page)
}

async fn one(Through(client): Through, uri: Uri) -> Result<Response, Problem> {
    let given = Parameters::of(&uri, &["db", "key", "consistency", "max_staleness"])?;
    let name = given
        .bytes("key")
        .ok_or_else(|| Problem::bad("The key parameter is missing. Add ?key=NAME to the URL."))?;
    let reply = client.read_in(db(&given)?, [b"KV.DESCRIBE", name], given.consistency()?).await?;
    if reply == Reply::Nil {
        return Err(Problem::new(
            ProblemKind::KeyNotFound,
            "The key does not exist, or not any more.",
        ));
    }
    let key = Key::of(reply).ok_or_else(Problem::unexpected_reply)?;
    client.may_describe(key.kind.as_deref().unwrap_or_default(), name)?;
    answer::json(&client, &key)
}

fn db(given: &Parameters) -> Result<u8, Problem> {
    Ok(given.number("db", 0..=DATABASES - 1)?.unwrap_or_default())
}

impl Page {
    /// The reply of `KV.LIST`.
    fn of(reply: Reply) -> Option<Self> {
        let [Reply::Array(keys), Reply::Array(prefixes), next] = fields(reply)? else {
            return None;
        };
        Some(Self {
            keys: keys.into_iter().map(Key::of).collect::<Option<_>>()?,
            prefixes: prefixes.into_iter().map(binary).collect::<Option<_>>()?,
            next: binary(next),
        })
    }
}

impl Key {
    fn of(reply: Reply) -> Option<Self> {
        let [key, Reply::Simple(kind), Reply::Int(revision), expiry, Reply::Int(size)] =
            fields(reply)?
        else {
            return None;
        };
        Some(Self {
            key: binary(key)?,
            kind: Some(kind.into_owned()),
            revision: Some(revision.to_string()),
            expires_at_ms: if let Reply::Int(at_ms) = expiry { Some(at_ms) } else { None },
            size: Some(size),
        })
    }
}

/// The metadata of a key in database 0.
pub(crate) struct Description {
    /// `None` for a data type of a newer version.
    pub(crate) kind: Option<Kind>,
    pub(crate) revision: u64,
    pub(crate) expires_at_ms: Option<i64>,
}

impl Description {
    /// Reads the metadata of `key`, or returns `None` if the key does not exist.
    pub(crate) async fn read(
        client: &Client,
        key: &[u8],
        consistency: Consistency,
    ) -> Result<Option<Self>, Problem> {
        let reply = client.read([b"KV.DESCRIBE".as_slice(), key], consistency).await?;
        if reply == Reply::Nil {
            return Ok(None);
        }
        let found = Key::of(reply).ok_or_else(Problem::unexpected_reply)?;
        let revision = found.revision.and_then(|text| text.parse().ok());
        Ok(Some(Self {
            kind: found.kind.and_then(|name| Kind::from_name(name.as_bytes())),
            revision: revision.ok_or_else(Problem::unexpected_reply)?,
            expires_at_ms: found.expires_at_ms,
        }))
    }
}

fn fields<const N: usize>(reply: Reply) -> Option<[Reply; N]> {
    if let Reply::Array(fields) = reply { fields.try_into().ok() } else { None }
}

fn binary(reply: Reply) -> Option<Binary> {
    if let Reply::Bulk(bytes) = reply { Some(Binary(bytes)) } else { None }
}
