//! Parses JSON request bodies. The content type is ignored, because `curl -d` labels the body as
//! form data.

use std::collections::BTreeMap;
use std::fmt;

use axum::body::Body;
use quorate_api::limits;
use serde::Deserialize;
use serde::de::{DeserializeOwned, Error as _, MapAccess, Visitor};

use crate::body::{self, ChargedBody};
use crate::client::{Client, LARGE_BYTES};
use crate::error::{Problem, ProblemKind};

/// The size limit of an administrative request's body, which holds only names and addresses.
pub(crate) const ADMIN_BYTES_MAX: usize = 64 * 1024;

/// Reads the JSON in `body`. `expected` shows the caller what it should look like.
///
/// # Errors
/// As [`body::read`], or the JSON is not what is expected.
pub(crate) async fn read<T: DeserializeOwned>(
    client: &Client,
    body: Body,
    bytes_max: usize,
    expected: &str,
) -> Result<T, Problem> {
    debug_assert!(bytes_max <= LARGE_BYTES, "a large body needs `read_large`");
    parse(&body::read(client, body, bytes_max).await?, expected)
}

/// Reads a body that may contain keys and values, and passes it to `decode`, on a worker thread if
/// it is large. The body stays charged to the buffer pool until the caller drops it.
///
/// # Errors
/// As [`body::read`], or `decode` failed.
pub(crate) async fn read_large<T: Send + 'static>(
    client: &Client,
    body: Body,
    decode: impl FnOnce(&ChargedBody) -> Result<T, Problem> + Send + 'static,
) -> Result<(T, ChargedBody), Problem> {
    let held = body::read(client, body, limits::COMMAND_BYTES_MAX).await?;
    client.work(held.bytes.len(), move || Ok((decode(&held)?, held))).await
}

/// The JSON in `held`; `expected` as for [`read`].
///
/// # Errors
/// The JSON is not what is expected.
pub(crate) fn parse<T: DeserializeOwned>(held: &ChargedBody, expected: &str) -> Result<T, Problem> {
    let bytes = &held.bytes[..];
    // Detect UTF-16. JSON begins with ASCII, so a zero among the first two bytes means that each
    // character has two bytes.
    if matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, _, ..] | [_, 0, ..]) {
        let detail = format!("The body is UTF-16. Send it as UTF-8: {expected}.");
        return Err(Problem::bad(detail));
    }
    // Removes the byte-order mark that some editors put in front of UTF-8.
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    serde_json::from_slice(bytes).map_err(|error| {
        Problem::bad(format!("The request body is invalid: {error}. Send {expected}."))
    })
}

/// Pairs of strings. If a key comes several times, the last value counts.
#[derive(Debug)]
pub(crate) struct Pairs(pub(crate) BTreeMap<String, String>);

/// MSET has one argument for its name and two for each pair.
const PAIRS_MAX: usize = (limits::ARGS_MAX - 1) / 2;

impl<'de> Deserialize<'de> for Pairs {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(PairsVisitor)
    }
}

struct PairsVisitor;

impl<'de> Visitor<'de> for PairsVisitor {
    type Value = Pairs;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object whose values are strings")
    }

    /// Counts the pairs while reading, because a body of the allowed size could have so many that
    /// they need gigabytes of memory.
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Pairs, A::Error> {
        let mut pairs = BTreeMap::new();
        while let Some((key, value)) = map.next_entry::<String, String>()? {
            pairs.insert(key, value);
            if pairs.len() > PAIRS_MAX {
                return Err(A::Error::custom(format_args!("more than {PAIRS_MAX} pairs")));
            }
        }
        Ok(Pairs(pairs))
    }
}

/// Checks a key and a value that came in a body.
///
/// # Errors
/// The key or the value exceeds its size limit.
pub(crate) fn check_pair(key: &str, value: &str) -> Result<(), Problem> {
    if key.len() > limits::KEY_BYTES_MAX {
        let detail = format!(
            "A key has {} bytes; at most {} are allowed. Shorten it.",
            key.len(),
            limits::KEY_BYTES_MAX
        );
        return Err(Problem::bad(detail));
    }
    check_value(value)
}

/// Checks a value that came in a body.
///
/// # Errors
/// The value exceeds its size limit.
pub(crate) fn check_value(value: &str) -> Result<(), Problem> {
    if value.len() > limits::VALUE_BYTES_MAX {
        let detail = format!(
            "A value has {} bytes; at most {} are allowed. Split it over several keys.",
            value.len(),
            limits::VALUE_BYTES_MAX
        );
        return Err(Problem::new(ProblemKind::TooLarge, detail));
    }
    Ok(())
}
