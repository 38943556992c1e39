//! Routes `SCAN`, and merges the pages of several namespaces.
//!
//! A cursor is a position in an order that depends only on key names. Every namespace continues
//! from the same cursor, so a cursor remains valid across any split.

use std::rc::Rc;

use quorate_api::namespace::{NamespaceId, SLOTS_ONLY};
use quorate_api::scope::{Scope, matched_start};
use quorate_api::slot::SLOTS;
use quorate_api::{Call, Reply};
use quorate_keyspace::{cursor_of_slot, is_before_cursor, slot_of_cursor};
use quorate_node::planted::{self, PlantedBug};

use super::layout::Layout;
use super::part::{RequestPart, SplitSide};

/// Returns one part for each namespace that can have matching keys. If the parts replace an
/// `outdated` part, they cover only the keys of that part.
pub(super) fn parts(
    layout: &Rc<Layout>,
    call: &Call<'_>,
    outdated: Option<&RequestPart>,
) -> Vec<RequestPart> {
    let table = layout.map.namespaces();
    let mut namespaces = table.under(call.db, matched_start(call.spec, call.args));
    if let Some(part) = outdated {
        let before = part.routed_with.as_ref().map_or(&SLOTS_ONLY, |it| it.map.namespaces());
        let successors = table.overlapping(before, part.namespace());
        namespaces.retain(|namespace| successors.contains(namespace));
    }
    namespaces.into_iter().map(|namespace| part_in(layout, call, namespace)).collect()
}

/// Routes a `SCAN` to the shard that owns the cursor's slot. Any other cursor goes to the owner of
/// the last slot, which rejects a malformed cursor and returns no keys for an out-of-range cursor.
fn part_in(layout: &Rc<Layout>, call: &Call<'_>, namespace: NamespaceId) -> RequestPart {
    let slot = slot_of_cursor(call.args.at(1)).unwrap_or(SLOTS - 1);
    let mut full = layout.map.namespaces().scope_in(namespace, call.db, || slot);
    if matches!(full.scope, Scope::Slots { .. }) {
        let range = layout.range_at(namespace, slot);
        full.scope = Scope::Slots { first: range.first, last: range.last };
    }
    RequestPart::for_scope(layout, full, |_| SplitSide::Both)
}

/// Merges the `pages` of all `parts`. The result continues at the lowest of their cursors, and
/// omits the keys from that position on, which a later page returns.
pub(super) fn merge(pages: Vec<Vec<Reply>>, parts: &[RequestPart]) -> Option<Reply> {
    let mut all_keys = Vec::new();
    let mut cursors = Vec::new();
    for (mut page, part) in pages.into_iter().zip(parts) {
        let [Reply::Bulk(cursor), Reply::Array(keys)] = page.as_mut_slice() else { return None };
        all_keys.append(keys);
        let own: u64 = str::from_utf8(cursor).ok()?.parse().ok()?;
        // The slot after the part's range may belong to another shard.
        let end_of_range = match part.scope()?.scope {
            Scope::Slots { last, .. } => cursor_of_slot(last + 1),
            _ => 0,
        };
        // Ignore cursors of 0, which mean that the scan has passed the last slot.
        cursors.extend([own, end_of_range].into_iter().filter(|cursor| *cursor != 0).min());
    }
    let cursors = cursors.into_iter();
    let next =
        if planted::is(PlantedBug::ScanTakesHighestCursor) { cursors.max() } else { cursors.min() };
    if let Some(next) = next {
        all_keys.retain(|key| matches!(key, Reply::Bulk(key) if is_before_cursor(key, next)));
    }
    let cursor = Reply::Bulk(next.unwrap_or(0).to_string().into());
    Some(Reply::Array(vec![cursor, Reply::Array(all_keys)]))
}
