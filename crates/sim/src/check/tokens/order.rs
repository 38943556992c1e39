//! Checks the order of the tokens in logs, streams and channels.
//!
//! The final contents of a log reveal the order of its writes, and a reported length places a read
//! between two writes. No request may take effect before an acknowledged request that its
//! connection sent earlier. Except for messages, no request may take effect before a request that
//! was acknowledged before it was sent.

use std::collections::BTreeMap;

use super::{ContainerOps, LossCauses};
use crate::check::violation::Violation;
use crate::ledger::{ClientConnection, ContainerKind, ContainerOp, RequestRecord, UniqueToken};

/// The requests whose order is guaranteed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OrderGuarantee {
    Connection,
    AllClients,
}

pub(super) fn check(
    shape: ContainerKind,
    uses: &ContainerOps<'_>,
    incidents: &LossCauses,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for subscription in &uses.subscriptions {
        let puts = subscription.tokens().iter().filter_map(|token| uses.puts.get(token).copied());
        let ordered = puts.filter(|put| is_ordered_message(put, incidents));
        found.extend(inversion(ordered.collect(), OrderGuarantee::Connection));
    }
    for (search, token) in &uses.searches {
        let Some(put) = uses.puts.get(token).filter(|put| put.is_done()) else { continue };
        let is_later = put.answered < Some(search.sent)
            || (put.route == search.route && put.sent < search.sent);
        if is_later && search.is_done() && !search.tokens().contains(token) {
            found.push(Violation::new("order", format!("{search} took effect before {put}")));
        }
    }
    let Some(last) =
        uses.last.filter(|_| matches!(shape, ContainerKind::Log | ContainerKind::Stream))
    else {
        return found;
    };
    // The write at index `n` has the position `2n + 1`, and a read of length `n` the position `2n`.
    let mut sequence = Vec::new();
    for (index, token) in last.tokens().iter().enumerate() {
        let Some(put) = uses.puts.get(token) else { continue };
        sequence.push((2 * index + 1, *put));
        found.extend(wrong_length(put, *token, index + 1));
    }
    for count in &uses.counts {
        let Some(length) = count.answer.number() else { continue };
        sequence.push((2 * length, *count));
        if length > last.tokens().len() {
            found.push(Violation::new("durable", format!("{count} counts more than {last}")));
        }
    }
    sequence.sort_by_key(|(position, record)| (*position, record.sent));
    found.extend(inversion(
        sequence.into_iter().map(|(_, record)| record).collect(),
        OrderGuarantee::AllClients,
    ));
    found
}

/// Returns whether the message of `put` must follow its connection's earlier messages. If a script
/// fails with an unknown outcome, a shard publishes its message without waiting for other shards.
pub(super) fn is_ordered_message(put: &RequestRecord, incidents: &LossCauses) -> bool {
    put.is_done() || !put.is_script() || !incidents.has_relays
}

/// Reports `put` if its reply contradicts the `length` of the log up to its `token`.
fn wrong_length(put: &RequestRecord, token: UniqueToken, length: usize) -> Option<Violation> {
    let is_first =
        put.effects.first().is_some_and(|(_, effect)| *effect == ContainerOp::Put(token));
    put.answer.number().filter(|replied| is_first && *replied != length)?;
    Some(Violation::new("order", format!("{token} is element {length} of its log, but {put}")))
}

/// Finds a request in `sequence` that took effect too early.
fn inversion(sequence: Vec<&RequestRecord>, scope: OrderGuarantee) -> Option<Violation> {
    // Among the acknowledged requests that took effect later: the one that was answered first, and
    // for each connection, the one that was sent first.
    let mut answered_first: Option<&RequestRecord> = None;
    let mut sent_first: BTreeMap<&ClientConnection, &RequestRecord> = BTreeMap::new();
    for record in sequence.into_iter().rev() {
        let by_time = answered_first.filter(|later| later.answered < Some(record.sent));
        let by_connection = sent_first.get(&record.route).filter(|later| later.sent < record.sent);
        if let Some(later) = by_connection.copied().or(by_time) {
            return Some(Violation::new("order", format!("{record} took effect before {later}")));
        }
        if record.is_done() {
            sent_first.insert(&record.route, record);
            let is_first = answered_first.is_none_or(|later| record.answered < later.answered);
            if is_first && scope == OrderGuarantee::AllClients {
                answered_first = Some(record);
            }
        }
    }
    None
}
