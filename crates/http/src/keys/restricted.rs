//! Lists keys for a user who may read only some of them.
//!
//! A page of `KV.LIST` can reveal other keys through its names, its prefixes, its cursor, and even
//! its length. This module therefore reads pages until it has filled one with readable keys.

use bytes::Bytes;
use quorate_api::acl::ReadableKeys;

use super::{LIMIT_DEFAULT, ListOptions, Page};
use crate::binary::JsonBytes;
use crate::client::Client;
use crate::error::Problem;

/// Returns the page of `listing` that follows `after`, as if only the `readable` keys existed.
pub(super) async fn page(
    client: &Client,
    listing: ListOptions<'_>,
    after: Option<&[u8]>,
    readable: &ReadableKeys,
) -> Result<Page, Problem> {
    let ranges = readable.prefixes_under(listing.prefix);
    let source = ListOptions { limit: listing.limit.max(LIMIT_DEFAULT), ..listing };
    let mut after = after.map(Bytes::copy_from_slice);
    let mut page = Page::default();
    while let Some(range) = ranges.iter().find(|range| !is_passed(range, after.as_deref())) {
        // If the cursor is a common prefix (it ends with the separator), do not advance it: the
        // node itself skips all keys under that prefix.
        if !after.as_ref().is_some_and(|after| is_common_prefix(after, listing.separator)) {
            after = after.max(just_before(range, listing.separator));
        }
        let found = source.page(client, after.as_deref()).await?;
        let is_cut_short = found.len() < source.limit;
        page.keys.extend(found.keys.into_iter().filter(|it| readable.contains(&it.key.0)));
        for prefix in found.prefixes {
            if has_key(client, ListOptions { prefix: &prefix.0, ..source }, readable).await? {
                page.prefixes.push(prefix);
            }
        }
        if page.len() >= listing.limit {
            return Ok(first_names(page, listing.limit));
        }
        let Some(next) = found.next else { break };
        // The node ends a page early after a fixed amount of work. End this page there too, but
        // only if the caller may read the key that the cursor names.
        if is_cut_short && readable.contains(&next.0) {
            page.next = Some(next);
            break;
        }
        after = Some(next.0);
    }
    Ok(page)
}

/// Returns true if the caller may read any key that matches `listing`. At least one key is known to
/// begin with `listing.prefix`.
async fn has_key(
    client: &Client,
    listing: ListOptions<'_>,
    readable: &ReadableKeys,
) -> Result<bool, Problem> {
    if readable.contains_all_under(listing.prefix) {
        return Ok(true);
    }
    for range in readable.prefixes_under(listing.prefix) {
        let flat = ListOptions { prefix: &range, separator: b"", ..listing };
        let mut after = None;
        loop {
            let found = flat.page(client, after.as_deref()).await?;
            if found.keys.iter().any(|it| readable.contains(&it.key.0)) {
                return Ok(true);
            }
            let Some(next) = found.next else { break };
            after = Some(next.0);
        }
    }
    Ok(false)
}

/// Returns true if all keys that begin with `range` precede the cursor `after`.
fn is_passed(range: &[u8], after: Option<&[u8]>) -> bool {
    after.is_some_and(|after| after > range && !after.starts_with(range))
}

/// Returns a cursor that skips nearly all keys before `range`, and none in it.
fn just_before(range: &[u8], separator: &[u8]) -> Option<Bytes> {
    let (last, start) = range.split_last()?;
    let cursor = [start, &[last.checked_sub(1)?, u8::MAX]].concat();
    (!is_common_prefix(&cursor, separator)).then(|| cursor.into())
}

/// Returns true if `cursor` ends with the separator. The node may then treat it as a common prefix,
/// and skip all keys that begin with it.
fn is_common_prefix(cursor: &[u8], separator: &[u8]) -> bool {
    !separator.is_empty() && cursor.ends_with(separator)
}

/// Keeps the first `limit` keys and prefixes, and makes the last of them the cursor.
fn first_names(mut page: Page, limit: usize) -> Page {
    let names = page.keys.iter().map(|it| &it.key).chain(&page.prefixes);
    let mut names = Vec::from_iter(names.map(|name| name.0.clone()));
    names.sort_unstable();
    names.truncate(limit);
    let last = names.pop().unwrap_or_default();
    page.keys.retain(|it| it.key.0 <= last);
    page.prefixes.retain(|it| it.0 <= last);
    Page { next: Some(JsonBytes(last)), ..page }
}
