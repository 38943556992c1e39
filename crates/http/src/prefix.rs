//! Validates the key prefixes in the body of a request.

use quorate_api::limits::PREFIXES_MAX;
use quorate_api::prefix::Prefix;
pub(crate) use quorate_cluster::documents::prefix::JsonPrefix;

use crate::error::Problem;

/// Validates the `prefixes` of a request. An empty list is an error.
pub(crate) fn from_json(prefixes: &[JsonPrefix]) -> Result<Vec<Prefix>, Problem> {
    if !(1..=PREFIXES_MAX).contains(&prefixes.len()) {
        return Err(Problem::bad(format!("\"prefixes\" must have 1 to {PREFIXES_MAX} elements.")));
    }
    let converted: Result<_, String> = prefixes.iter().map(Prefix::try_from).collect();
    converted.map_err(|why| Problem::bad(format!("\"prefixes\" is invalid: {why}.")))
}
