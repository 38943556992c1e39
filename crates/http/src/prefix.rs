//! Defines the JSON form of a key prefix, such as `{"database":0,"prefix":"cache:"}`.

use bytes::Bytes;
use quorate_api::limits::PREFIXES_MAX;
use quorate_api::prefix::Prefix;
use serde::{Deserialize, Serialize};

use crate::binary::Binary;
use crate::error::Problem;

/// A prefix in a request or a response. A request may omit one of the two fields.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JsonPrefix {
    database: Option<u8>,
    prefix: Option<Binary>,
}

/// Converts `prefixes` for a response.
pub(crate) fn to_json(prefixes: &[Prefix]) -> Vec<JsonPrefix> {
    let convert = |prefix: &Prefix| JsonPrefix {
        database: Some(prefix.db()),
        prefix: Some(Binary(Bytes::copy_from_slice(prefix.bytes()))),
    };
    prefixes.iter().map(convert).collect()
}

/// Validates the `prefixes` of a request. An empty list is an error.
pub(crate) fn from_json(prefixes: &[JsonPrefix]) -> Result<Vec<Prefix>, Problem> {
    if !(1..=PREFIXES_MAX).contains(&prefixes.len()) {
        return Err(Problem::bad(format!("\"prefixes\" must have 1 to {PREFIXES_MAX} elements.")));
    }
    let convert = |JsonPrefix { database, prefix }: &JsonPrefix| {
        if database.is_none() && prefix.is_none() {
            return Err("each element needs \"database\" or \"prefix\"".to_owned());
        }
        let bytes = prefix.as_ref().map(|bytes| bytes.0.to_vec());
        Prefix::new(database.unwrap_or_default(), bytes.unwrap_or_default())
    };
    let converted: Result<_, String> = prefixes.iter().map(convert).collect();
    converted.map_err(|why| Problem::bad(format!("\"prefixes\" is invalid: {why}.")))
}
