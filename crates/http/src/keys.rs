//! Serves `/v1/keys`, which lists keys of all types in byte order, and `/v1/key`, which describes
//! one key. Neither endpoint returns values.

mod restricted;

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use quorate_api::limits::DATABASES;
use quorate_api::{CommandId, Consistency, Kind, Reply};
use serde::Serialize;

use crate::binary::JsonBytes;
use crate::client::{Client, ClientExtractor};
use crate::error::{Problem, ProblemKind};
use crate::query::Parameters;
use crate::{answer, rights};

/// Returns the routes of `/v1/keys` and `/v1/key`.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new().route("/v1/keys", get(list)).route("/v1/key", get(one))
}

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

/// The parameters of `KV.LIST`, without the cursor.
#[derive(Clone, Copy)]
struct ListOptions<'a> {
    db: u8,
    prefix: &'a [u8],
    separator: &'a [u8],
    pattern: &'a [u8],
    kind: &'a [u8],
    limit: usize,
    consistency: Consistency,
}

impl ListOptions<'_> {
    async fn read(&self, client: &Client, after: Option<&[u8]>) -> Result<Reply, Problem> {
        let Self { db, prefix, separator, pattern, kind, limit, consistency } = *self;
        let limit = limit.to_string();
        let parts = [b"KV.LIST", prefix, separator, pattern, kind, limit.as_bytes()];
        client.read_in(db, parts.into_iter().chain(after), consistency).await
    }

    async fn page(&self, client: &Client, after: Option<&[u8]>) -> Result<Page, Problem> {
        Page::of(self.read(client, after).await?).ok_or_else(Problem::unexpected_reply)
    }
}

#[derive(Default, Serialize)]
struct Page {
    keys: Vec<ListedKey>,
    prefixes: Vec<JsonBytes>,
    next: Option<JsonBytes>,
}

/// A listed key. Only the name is set if the user may not run the commands that show the details.
#[derive(Serialize)]
struct ListedKey {
    key: JsonBytes,
    #[serde(rename = "type")]
    kind: Option<String>,
    revision: Option<String>,
    expires_at_ms: Option<i64>,
    size: Option<i64>,
}

async fn list(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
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
    let limit = given.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT);
    let kind = given.bytes("type");
    let types = Kind::ALL.map(Kind::name);
    if kind.is_some_and(|kind| !types.iter().any(|it| it.as_bytes() == kind)) {
        return Err(Problem::bad(format!("The type must be one of {}.", types.join(", "))));
    }
    let listing = ListOptions {
        db: db(&given)?,
        prefix: given.bytes("prefix").unwrap_or_default(),
        separator: given.bytes("separator").unwrap_or_default(),
        pattern: given.bytes("match").filter(|pattern| !pattern.is_empty()).unwrap_or(b"*"),
        kind: kind.unwrap_or(b"*"),
        limit,
        consistency: given.consistency()?,
    };
    let (after, has_type) = (given.bytes("after"), kind.is_some());
    client.may_run(CommandId::KvList, &[])?;
    let readable = client.readable_keys()?.filter(|it| !it.contains_all_under(listing.prefix));
    if let Some(readable) = readable {
        let page = restricted::page(&client, listing, after, &readable).await?;
        return answer::json(&client, &hide_details(&client, page, has_type)?);
    }
    let (reply, caller) = (listing.read(&client, after).await?, Arc::clone(&client));
    let shape = move |reply| {
        let page = Page::of(reply).ok_or_else(Problem::unexpected_reply)?;
        hide_details(&caller, page, has_type)
    };
    answer::json_of(&client, reply, shape).await
}

/// Removes the key metadata that the caller may not see. If the request filters by data type
/// (`has_type`), also removes the affected keys, because listing them would reveal their type.
fn hide_details(client: &Client, mut page: Page, has_type: bool) -> Result<Page, Problem> {
    for key in &mut page.keys {
        let (name, kind) = (key.key.clone(), key.kind.as_deref().unwrap_or_default());
        if !client.is_allowed(|known| rights::check_details(known, kind, &name.0))? {
            *key = ListedKey {
                key: name,
                kind: None,
                revision: None,
                expires_at_ms: None,
                size: None,
            };
        }
    }
    page.keys.retain(|key| !has_type || key.kind.is_some());
    Ok(page)
}

async fn one(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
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
    let key = ListedKey::of(reply).ok_or_else(Problem::unexpected_reply)?;
    client.may_describe(key.kind.as_deref().unwrap_or_default(), name)?;
    answer::json(&client, &key)
}

fn db(given: &Parameters) -> Result<u8, Problem> {
    Ok(given.number("db", 0..=DATABASES - 1)?.unwrap_or_default())
}

impl Page {
    fn len(&self) -> usize {
        self.keys.len() + self.prefixes.len()
    }

    /// Parses the reply of `KV.LIST`.
    fn of(reply: Reply) -> Option<Self> {
        let [Reply::Array(keys), Reply::Array(prefixes), next] = fields(reply)? else {
            return None;
        };
        Some(Self {
            keys: keys.into_iter().map(ListedKey::of).collect::<Option<_>>()?,
            prefixes: prefixes.into_iter().map(binary).collect::<Option<_>>()?,
            next: binary(next),
        })
    }
}

impl ListedKey {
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
pub(crate) struct KeyMetadata {
    /// `None` for a data type of a newer version.
    pub(crate) kind: Option<Kind>,
    pub(crate) revision: u64,
    pub(crate) expires_at_ms: Option<i64>,
}

impl KeyMetadata {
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
        let found = ListedKey::of(reply).ok_or_else(Problem::unexpected_reply)?;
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

fn binary(reply: Reply) -> Option<JsonBytes> {
    if let Reply::Bulk(bytes) = reply { Some(JsonBytes(bytes)) } else { None }
}
