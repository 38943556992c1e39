//! Implements VKV.RANGE, which reads a range of versioned keys. Filters, sorting, the limit and the
//! count interact as they do in etcd.

use bytes::Bytes;
use quorate_api::versioned::{KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget};

use super::layout::{self, KeyHeader};
use super::view::{Order, View, continue_if, size_of_key};
use crate::context::counts::KeySpan;
use crate::context::stop::EarlyExit;

/// Executes the range read `request`.
pub(super) fn read(view: &View<'_>, request: &RangeRequest) -> Result<RangeResponse, EarlyExit> {
    read_at(view, request, view.revision(request.revision)?)
}

/// Executes `request` at a `revision` that the caller has already checked.
pub(super) fn read_at(
    view: &View<'_>,
    request: &RangeRequest,
    revision: i64,
) -> Result<RangeResponse, EarlyExit> {
    let mut response = RangeResponse { revision: view.state.revision, ..RangeResponse::default() };
    if request.range.is_empty() {
        return Ok(response);
    }
    if request.count_only && !request.range.is_single() {
        response.count = view.count(&KeySpan::of(&request.range), revision)?;
        return Ok(response);
    }
    let limit = usize::try_from(request.limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
    let (mut kvs, count) = collect(view, request, revision, limit)?;
    sort(&mut kvs, request);
    response.more = kvs.len() > limit;
    kvs.truncate(if request.count_only { 0 } else { limit });
    if request.keys_only {
        kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
    }
    response.count =
        count.map_or_else(|| view.count(&KeySpan::of(&request.range), revision), Ok)?;
    let is_page = response.more && is_in_key_order(request) && !has_filter(request);
    if let Some((counts, last)) = view.counts.zip(kvs.last()).filter(|_| is_page) {
        let next = KeySpan { from: layout::after(&last.key), to: request.range.end() };
        counts.remember(next, revision, response.count - request.limit);
    }
    Ok(RangeResponse { kvs, ..response })
}

/// Collects the keys that can be in the response, plus at least one more if any is left, to tell
/// whether there are more. Also returns the count, if the whole range was walked.
fn collect(
    view: &View<'_>,
    request: &RangeRequest,
    revision: i64,
    limit: usize,
) -> Result<(Vec<KeyValue>, Option<i64>), EarlyExit> {
    let by_key = request.sort_target == SortTarget::Key;
    let order =
        if by_key && !is_in_key_order(request) { Order::Descending } else { Order::Ascending };
    // Without a sort order and a filter, etcd applies the limit before sorting, so only the first
    // keys of the range are needed.
    let takes_first = by_key || (request.sort_order == SortOrder::None && !has_filter(request));
    let needs_values = !request.keys_only || request.sort_target == SortTarget::Value;
    let (mut kvs, mut count) = (Vec::new(), 0);
    let (mut held_bytes, mut counted_bytes) = (0, 0);
    view.walk(&request.range, revision, order, &mut |key, record| {
        count += 1;
        let head = KeyHeader::of(record)?;
        if !passes_filters(request, &head) {
            return Ok(continue_if(true));
        }
        let kv = if needs_values {
            layout::key_value(key, record)?
        } else {
            head.key_value(key, Bytes::new())
        };
        // While sorting, later keys displace earlier keys and may be larger, so charge the peak
        // size of the collected keys to the reply's memory limit.
        if kvs.len() < limit || !takes_first {
            held_bytes += size_of_key(&kv);
            (view.keep)(held_bytes.saturating_sub(counted_bytes))?;
            counted_bytes = counted_bytes.max(held_bytes);
        }
        kvs.push(kv);
        if kvs.len() / 2 > limit {
            sort(&mut kvs, request);
            kvs.truncate(limit + 1);
            held_bytes = kvs.iter().map(size_of_key).sum();
        }
        Ok(continue_if(!takes_first || kvs.len() <= limit))
    })?;
    let is_whole = !takes_first || kvs.len() <= limit;
    Ok((kvs, is_whole.then_some(count)))
}

fn is_in_key_order(request: &RangeRequest) -> bool {
    request.sort_target == SortTarget::Key && request.sort_order != SortOrder::Descend
}

fn has_filter(request: &RangeRequest) -> bool {
    let RangeRequest { min_mod_revision, max_mod_revision, .. } = *request;
    [min_mod_revision, max_mod_revision, request.min_create_revision, request.max_create_revision]
        != [0; 4]
}

fn passes_filters(request: &RangeRequest, head: &KeyHeader) -> bool {
    let is_within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
    is_within(head.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && is_within(head.create_revision, request.min_create_revision, request.max_create_revision)
}

/// A stable sort. Sorting by key does nothing, because the walk already gave that order.
fn sort(kvs: &mut [KeyValue], request: &RangeRequest) {
    let compare: fn(&KeyValue, &KeyValue) -> _ = match request.sort_target {
        SortTarget::Key => return,
        SortTarget::Version => |a, b| a.version.cmp(&b.version),
        SortTarget::Create => |a, b| a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => |a, b| a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => |a, b| a.value.cmp(&b.value),
    };
    if request.sort_order == SortOrder::Descend {
        kvs.sort_by(|a, b| compare(b, a));
    } else {
        kvs.sort_by(compare);
    }
}
