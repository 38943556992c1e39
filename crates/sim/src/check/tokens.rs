//! Checks the guarantees of `docs/start/guarantees.md` for all command families of the swarm.
//!
//! | property | guarantee |
//! | --- | --- |
//! | `honest` | A token of a refused write never appears. |
//! | `once` | No token is stored twice, delivered twice, or both delivered and left in its queue. |
//! | `durable` | No token of a write that was acknowledged, or whose other token appears, is lost. |
//! | `delivered` | A subscriber receives every acknowledged message, or its connection closes. |
//! | `order` | Logs, streams and messages keep the order of each connection. |
//! | `replies` | No request receives an undocumented error. |

mod losses;
mod messages;
mod order;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use self::losses::LossCauses;
use super::violation::Violation;
use crate::ledger::{
    Container, ContainerKind, ContainerOp, RequestLog, RequestOutcome, RequestRecord, UniqueToken,
};

/// The number of violations of each property that are reported. Further ones have the same cause.
const REPORTED_MAX: usize = 3;

/// The requests that have used one container.
#[derive(Default)]
struct ContainerOps<'a> {
    puts: BTreeMap<UniqueToken, &'a RequestRecord>,
    takes: Vec<(&'a RequestRecord, ContainerOp)>,
    counts: Vec<&'a RequestRecord>,
    subscriptions: Vec<&'a RequestRecord>,
    searches: Vec<(&'a RequestRecord, UniqueToken)>,
    /// The final read. Without one, the liveness check fails instead.
    last: Option<&'a RequestRecord>,
}

impl<'a> ContainerOps<'a> {
    fn deliveries(&self) -> impl Iterator<Item = &'a RequestRecord> {
        self.takes.iter().map(|(record, _)| *record)
    }

    /// All requests whose replies contain tokens.
    fn readers(&self) -> impl Iterator<Item = &'a RequestRecord> {
        let searches = self.searches.iter().map(|(record, _)| *record);
        self.deliveries().chain(self.subscriptions.iter().copied()).chain(searches).chain(self.last)
    }
}

fn uses_by_container(ledger: &RequestLog) -> BTreeMap<&Container, ContainerOps<'_>> {
    let mut all: BTreeMap<&Container, ContainerOps<'_>> = BTreeMap::new();
    for record in &ledger.records {
        for (container, effect) in &record.effects {
            let uses = all.entry(container).or_default();
            match *effect {
                ContainerOp::Put(token) => drop(uses.puts.insert(token, record)),
                ContainerOp::Take(_) | ContainerOp::BlockingTake(_) => {
                    uses.takes.push((record, *effect));
                }
                ContainerOp::Count => uses.counts.push(record),
                ContainerOp::Find(token) => uses.searches.push((record, token)),
                ContainerOp::Listen => uses.subscriptions.push(record),
                ContainerOp::ReadLast if record.is_done() => uses.last = Some(record),
                ContainerOp::ReadLast => {}
            }
        }
    }
    all
}

/// Checks every request in `ledger`. `incidents` are the events that limit a guarantee.
pub fn check(ledger: &RequestLog, incidents: &LossCauses) -> Vec<Violation> {
    let unexpected =
        ledger.records.iter().filter(|it| matches!(it.answer, RequestOutcome::Unexpected(_)));
    let mut found = Vec::from_iter(unexpected.map(|it| Violation::new("replies", it.to_string())));
    let containers = uses_by_container(ledger);
    let readers = containers.values().flat_map(ContainerOps::readers);
    let seen: BTreeSet<UniqueToken> = readers.flat_map(RequestRecord::tokens).copied().collect();
    for (container, uses) in &containers {
        found.extend(refused_tokens(uses));
        found.extend(messages::check(container.shape, uses, incidents));
        found.extend(duplicates(container.shape, uses));
        found.extend(losses::check(container, uses, &seen, incidents));
        found.extend(order::check(container.shape, uses, incidents));
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    found.retain(|violation| {
        let count = counts.entry(violation.property).or_default();
        *count += 1;
        *count <= REPORTED_MAX
    });
    found
}

fn refused_tokens(uses: &ContainerOps<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for reader in uses.readers() {
        for token in reader.tokens() {
            let why = match uses.puts.get(token) {
                None => "nobody wrote there".to_owned(),
                Some(put) if matches!(put.answer, RequestOutcome::Refused(_)) => {
                    format!("was refused: {put}")
                }
                Some(_) => continue,
            };
            found.push(Violation::new("honest", format!("{reader} shows {token}, which {why}")));
        }
    }
    found
}

fn duplicates(shape: ContainerKind, uses: &ContainerOps<'_>) -> Vec<Violation> {
    // A token may appear only once within each of the following groups of replies.
    let groups: Vec<Vec<&RequestRecord>> = match shape {
        ContainerKind::Channel => uses.subscriptions.iter().map(|it| vec![*it]).collect(),
        ContainerKind::Stream => vec![uses.deliveries().collect(), Vec::from_iter(uses.last)],
        ContainerKind::Log
        | ContainerKind::Queue
        | ContainerKind::SortedQueue
        | ContainerKind::StoredSet
        | ContainerKind::Index => {
            vec![uses.deliveries().chain(uses.last).collect()]
        }
    };
    let mut found = Vec::new();
    for group in groups {
        let mut first_readers = BTreeMap::new();
        for reader in group {
            for token in reader.tokens() {
                if let Some(first) = first_readers.insert(token, reader) {
                    let evidence = format!("{token} appears twice: in {first}, and in {reader}");
                    found.push(Violation::new("once", evidence));
                }
            }
        }
    }
    found
}
