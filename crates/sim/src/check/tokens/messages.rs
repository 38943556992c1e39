//! Checks that a subscriber misses no acknowledged message while its connection stays open.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::order::is_ordered_message;
use super::{ContainerOps, LossCauses};
use crate::check::violation::Violation;
use crate::ledger::{ContainerKind, RequestRecord};

/// After the faults have ended, a node needs at most this long to obtain a message or to notice its
/// loss.
const REPAIR_TIME: Duration = Duration::from_secs(3);

pub(super) fn check(
    shape: ContainerKind,
    uses: &ContainerOps<'_>,
    incidents: &LossCauses,
) -> Vec<Violation> {
    uses.subscriptions.iter().filter_map(|it| missed(shape, uses, it, incidents)).collect()
}

/// Finds a message that `subscription` lacks, although it has a later message of the same
/// connection, or was still open at the end of the run.
fn missed(
    shape: ContainerKind,
    uses: &ContainerOps<'_>,
    subscription: &RequestRecord,
    incidents: &LossCauses,
) -> Option<Violation> {
    let received: BTreeSet<_> = subscription.tokens().iter().collect();
    let puts = subscription.tokens().iter().filter_map(|token| uses.puts.get(token));
    // `XREAD` may resolve `$` at any time before the first entry that it returns.
    let since = match shape {
        ContainerKind::Stream => puts.clone().filter_map(|put| put.answered).min()?,
        _ => subscription.sent,
    };
    let ordered = puts.filter(|put| is_ordered_message(put, incidents));
    let last_received: BTreeMap<_, _> = ordered.map(|put| (&put.route, put.sent)).collect();
    let open_at = subscription.answered.filter(|_| subscription.answer.number() == Some(1));
    let (token, put) = uses.puts.iter().find(|(token, put)| {
        let is_overtaken = last_received.get(&put.route).is_some_and(|last| put.sent < *last);
        let is_overdue = put.answered.zip(open_at).is_some_and(|(a, b)| a.at + REPAIR_TIME < b.at);
        put.is_done()
            && put.sent > since
            && !received.contains(token)
            && (is_overtaken || is_overdue)
    })?;
    Some(Violation::new("delivered", format!("{token} of {put} is missing in {subscription}")))
}
