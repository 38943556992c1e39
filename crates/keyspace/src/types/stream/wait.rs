//! Tells the replica which entries a blocked XREAD or XREADGROUP is waiting for, and how many
//! entries are available to a consumer group.

use std::ops::ControlFlow;

use quorate_api::{Args, CommandId as Id, Kind, Spec};
use quorate_engine::EngineError;

use super::group::PendingEntry;
use super::id::Range;
use super::request::XreadArgs;
use super::view::{Order, StreamView};
use crate::context::awaited::{AwaitedType, BlockCondition};
use crate::context::reading::ReadContext;

/// What XREAD or XREADGROUP waits for; `None` if it does not wait.
pub(crate) fn awaits(spec: &Spec, args: Args<'_>) -> Option<BlockCondition> {
    let request = XreadArgs::parse(args, spec.name, spec.id == Id::Xreadgroup, true).ok()?;
    let (group, _) = request.group.unwrap_or_default();
    let kind = match request.claim_ms {
        None => AwaitedType::Entries(group.into()),
        Some(idle_ms) => AwaitedType::EntriesOrIdle(group.into(), idle_ms),
    };
    let most = u64::try_from(request.count).unwrap_or(u64::MAX);
    Some(BlockCondition { patience: request.patience?, kind, most })
}

/// Returns the earliest delivery time among the pending entries of `group` that still exist.
pub(crate) fn first_delivery_ms(
    on: &ReadContext<'_>,
    key: &[u8],
    group: &[u8],
) -> Result<Option<u64>, EngineError> {
    let record = on.peek(key)?.filter(|record| record.kind() == Kind::Stream);
    let Some(record) = record else { return Ok(None) };
    let stream = StreamView::of(on.reader, &record)?;
    let Some(groups) = stream.groups() else { return Ok(None) };
    let Some(group) = groups.find(group)? else { return Ok(None) };
    let mut pending = groups.pending_in(group.number, Range::ALL, usize::MAX, |_| true)?;
    pending.sort_by_key(|(_, pending)| pending.delivered_ms);
    for (id, PendingEntry { delivered_ms, .. }) in pending {
        if stream.has(id)? {
            return Ok(Some(delivered_ms));
        }
    }
    Ok(None)
}

/// How many entries are new to `group`, up to `most`. If the group does not exist, returns `most`,
/// so that all waiting clients are woken and get the error.
pub(crate) fn supply(
    on: &ReadContext<'_>,
    key: &[u8],
    group: &[u8],
    most: u64,
) -> Result<u64, EngineError> {
    let record = on.peek(key)?.filter(|record| record.kind() == Kind::Stream);
    let Some(record) = record else { return Ok(most) };
    let stream = StreamView::of(on.reader, &record)?;
    let group = stream.groups().map(|groups| groups.find(group)).transpose()?.flatten();
    let Some(group) = group else { return Ok(most) };
    let mut count = 0;
    let counted = stream.visit(Range::behind(group.last), Order::Forwards, &mut |_, _| {
        count += 1;
        if count < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    // If a deferred read cut the count short, report the entries seen so far. The remaining entries
    // go to the blocked clients that are tried next.
    match counted {
        Err(EngineError::Deferred(_)) if count > 0 => Ok(count),
        counted => counted.map(|()| count),
    }
}
