//! Shows the number and the size of the keys that prefixes select, before a command uses the
//! prefixes. A mistyped prefix is valid but selects nothing, so it would otherwise go unnoticed.
//!
//! The node lists keys in byte order, so the cost depends only on the limits below, and not on the
//! size of the database.

use std::time::Duration;

use quorate_api::prefix::Prefix;
use quorate_api::size;
use quorate_client::http::{Cluster, RequestError, operations};
use quorate_client::{progress, shown};
use quorate_cluster::documents::keys::{KeyPage, MemoryUsage};

use super::check_not_pattern;
use crate::failure::Failure;

const PREVIEWED_PREFIXES_MAX: usize = 8;
const PAGES_MAX: usize = 10;
const PAGE_KEYS: usize = 1000;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The keys that were found under one prefix.
#[derive(Debug, Default, PartialEq, Eq)]
struct PrefixUsage {
    keys: usize,
    bytes: u64,
    /// True if the prefix may select more keys than were counted.
    has_more: bool,
}

/// Rejects prefixes that were meant as patterns, and then describes the selected keys.
///
/// # Errors
/// A prefix ends with a `*` that is not meant literally.
pub(crate) async fn review(cluster: &Cluster, prefixes: &[Prefix]) -> Result<Vec<String>, Failure> {
    reject_patterns(cluster, prefixes).await?;
    Ok(describe(cluster, prefixes).await)
}

/// Rejects prefixes that were meant as patterns.
///
/// # Errors
/// A prefix ends with `*`, and nothing in the cluster shows that the `*` is meant literally.
pub(crate) async fn reject_patterns(cluster: &Cluster, prefixes: &[Prefix]) -> Result<(), Failure> {
    for prefix in prefixes {
        if let Err(why) = check_not_pattern(prefix.bytes())
            && !is_in_use(cluster, prefix).await?
        {
            return Err(Failure::usage(format!("no key has the {prefix}: {why}")));
        }
    }
    Ok(())
}

/// Returns true if a key, a namespace or the cache list already has `prefix`. Commands must remain
/// able to name whatever exists.
async fn is_in_use(cluster: &Cluster, prefix: &Prefix) -> Result<bool, RequestError> {
    let changes = cluster.call_any(&operations::changes(), TIMEOUT).await?.document;
    if changes.namespaces.iter().flatten().any(|it| it.prefixes.0.contains(prefix)) {
        return Ok(true);
    }
    let page = cluster.call_any(&operations::keys(prefix, None, 1), TIMEOUT).await?.document;
    if !page.keys.is_empty() || page.next.is_some() {
        return Ok(true);
    }
    let caches = cluster.call_any(&operations::caches(), TIMEOUT).await?.document;
    Ok(caches.prefixes.0.contains(prefix))
}

/// Returns a sentence about the keys of each prefix. The preview only informs, so a failure becomes
/// a sentence too: an operator may be allowed to change the cluster, but not to read keys.
pub(crate) async fn describe(cluster: &Cluster, prefixes: &[Prefix]) -> Vec<String> {
    let (previewed, rest) = prefixes.split_at(prefixes.len().min(PREVIEWED_PREFIXES_MAX));
    let mut lines = Vec::new();
    for prefix in previewed {
        match measure(cluster, prefix).await {
            Ok(measured) => lines.push(sentence(prefix, &measured)),
            Err(why) => {
                lines.push(format!("The keys of {prefix} could not be counted: {why}"));
                return lines;
            }
        }
    }
    if !rest.is_empty() {
        lines.push(format!("The keys of {} were not counted.", Prefix::describe_all(rest)));
    }
    lines
}

/// Prints the `lines` of a preview to standard error.
pub(crate) fn say(lines: &[String]) {
    lines.iter().for_each(|line| progress::say(&shown::text(line.as_bytes())));
}

async fn measure(cluster: &Cluster, prefix: &Prefix) -> Result<PrefixUsage, String> {
    let (mut measured, mut after) = (PrefixUsage::default(), None);
    for _ in 0..PAGES_MAX {
        let listing = operations::keys(prefix, after.as_ref(), PAGE_KEYS);
        let page = cluster.call_any(&listing, TIMEOUT).await.map_err(|error| error.to_string())?;
        let KeyPage { keys, next } = page.document;
        if !keys.is_empty() {
            let usages =
                cluster.call_any(&operations::memory_usages(prefix.db(), &keys), TIMEOUT).await;
            for usage in usages.map_err(|error| error.to_string())?.document.replies {
                match usage {
                    MemoryUsage::Bytes(bytes) => measured.bytes += bytes.unwrap_or(0),
                    MemoryUsage::Failed { error } => return Err(error),
                }
            }
        }
        measured.keys += keys.len();
        measured.has_more = next.is_some();
        if !measured.has_more {
            break;
        }
        after = next;
    }
    Ok(measured)
}

fn sentence(prefix: &Prefix, measured: &PrefixUsage) -> String {
    let PrefixUsage { keys, bytes, has_more } = *measured;
    let size = size::rounded(bytes);
    let names_database = prefix.db() != 0 || prefix.bytes().is_empty();
    let subject =
        if names_database { prefix.to_string() } else { format!("{prefix} in database 0") };
    match keys {
        _ if has_more => {
            format!("Selected by {subject}: at least {keys} keys, and at least {size}.")
        }
        0 => format!(
            "Warning: no key is selected by {subject}. Check the spelling, unless the application \
             has not stored any keys yet."
        ),
        1 => format!("Selected by {subject}: 1 key, about {size}."),
        _ => format!("Selected by {subject}: {keys} keys, about {size}."),
    }
}
