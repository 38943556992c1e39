//! Defines the JSON types that several `/v1/versioned` endpoints share.

use std::fmt;

use quorate_api::versioned::{KeyRange, KeyValue};
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::binary::JsonBytes;
use crate::error::Problem;

/// A revision or the id of a lease. It is written as a string, because JavaScript's numbers are
/// exact only up to 2^53. A request may also give it as an integer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StringInt(pub(super) i64);

impl Serialize for StringInt {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for StringInt {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default())
    }
}

impl Visitor<'_> for StringInt {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a 64-bit integer, with or without quotes")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self, E> {
        text.parse().map(Self).map_err(|_| E::invalid_value(Unexpected::Other("text"), &self))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Self, E> {
        Ok(Self(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self, E> {
        let too_large = |_| E::invalid_value(Unexpected::Unsigned(number), &self);
        i64::try_from(number).map(Self).map_err(too_large)
    }
}

/// A versioned key in a response.
#[derive(Serialize)]
pub(super) struct Key {
    key: JsonBytes,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<JsonBytes>,
    create_revision: StringInt,
    mod_revision: StringInt,
    version: i64,
    lease: Option<StringInt>,
}

impl From<KeyValue> for Key {
    fn from(kv: KeyValue) -> Self {
        Self {
            key: JsonBytes(kv.key),
            value: Some(JsonBytes(kv.value)),
            create_revision: StringInt(kv.create_revision),
            mod_revision: StringInt(kv.mod_revision),
            version: kv.version,
            lease: (kv.lease != 0).then_some(StringInt(kv.lease)),
        }
    }
}

/// The keys of a range. Values that were not asked for are left out, so that they don't look empty.
pub(super) fn keys(kvs: Vec<KeyValue>, keys_only: bool) -> Vec<Key> {
    let key = |kv| {
        let key = Key::from(kv);
        Key { value: key.value.filter(|_| !keys_only), ..key }
    };
    kvs.into_iter().map(key).collect()
}

/// The keys that a request names: `key`, `key` with `range_end`, or `prefix`.
pub(super) fn range(
    key: Option<JsonBytes>,
    range_end: Option<JsonBytes>,
    prefix: Option<JsonBytes>,
) -> Result<KeyRange, Problem> {
    match (key, range_end, prefix) {
        (Some(key), None, None) => Ok(KeyRange::key(key.0)),
        (Some(key), Some(end), None) => Ok(KeyRange { key: key.0, range_end: end.0 }),
        (None, None, Some(prefix)) => Ok(KeyRange::prefix(prefix.0)),
        _ => Err(Problem::bad(
            "The key range is invalid. Specify key, or key and range_end, or prefix.",
        )),
    }
}
