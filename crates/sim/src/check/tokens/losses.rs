//! Checks that no token is lost, except by a pop whose reply the client did not receive.
//!
//! A plain pop with an unknown outcome may always have consumed tokens. A blocking pop must return
//! its tokens, except in the cases that "Blocking commands" in `docs/start/guarantees.md` lists.

use std::collections::{BTreeMap, BTreeSet};

use super::ContainerOps;
use crate::check::violation::Violation;
use crate::ledger::{
    Container, ContainerKind, ContainerOp, RequestOutcome, RequestRecord, UniqueToken,
};
use crate::world::SimTime;

/// The events of a run that limit a guarantee. Most allow a blocking pop to lose its elements.
#[derive(Clone, Debug, Default)]
pub struct LossCauses {
    /// Every interrupted pop may lose its elements: a node was unreachable for more than a minute,
    /// or the run cannot observe the nodes.
    pub affect_all: bool,
    /// Maps the address of each node whose process has exited to the time of its latest exit.
    pub deaths: BTreeMap<String, SimTime>,
    /// The address of each node that has installed a snapshot, with the time of its last one.
    pub installs: BTreeMap<String, SimTime>,
    /// The leader may lack the log entry of a pop that was sent before this time, because a later
    /// leader had already compacted the entry, or because a disk was full.
    pub log_lost_until: SimTime,
    /// A pop may pass through a second node, whose death also loses the element.
    pub has_relays: bool,
    /// The bytes that the nodes wrote to each client address, whether or not the client read them.
    pub written: BTreeMap<String, Vec<u8>>,
}

impl LossCauses {
    /// True if the node has written a reply with `token` to the client of `pop`.
    fn was_written(&self, pop: &RequestRecord, token: UniqueToken) -> bool {
        let Some(bytes) = self.written.get(&*pop.route.client) else { return false };
        let text = String::from_utf8_lossy(bytes);
        text.contains(&format!("\n{token}\r")) || text.contains(&format!("\n{token} "))
    }

    fn has_interrupted(&self, pop: &RequestRecord) -> bool {
        let serves = |node: &str| self.has_relays || node == &*pop.route.node;
        let follows = |times: &BTreeMap<String, SimTime>| {
            times.iter().any(|(node, at)| serves(node) && *at >= pop.sent.at)
        };
        let is_skipped = pop.sent.at <= self.log_lost_until && follows(&self.installs);
        self.affect_all || follows(&self.deaths) || is_skipped
    }
}

/// True if `put` has taken effect. Its effects are atomic, so one token that was `seen` proves it.
fn has_taken_effect(put: &RequestRecord, seen: &BTreeSet<UniqueToken>) -> bool {
    let is_seen = |(_, op): &(_, _)| matches!(op, ContainerOp::Put(it) if seen.contains(it));
    put.is_done() || put.effects.iter().any(is_seen)
}

/// Reports the tokens that are missing from `container`. `seen` contains the tokens of all replies.
pub(super) fn check(
    container: &Container,
    uses: &ContainerOps<'_>,
    seen: &BTreeSet<UniqueToken>,
    incidents: &LossCauses,
) -> Vec<Violation> {
    let Some(last) = uses.last else { return Vec::new() };
    let mut present: BTreeSet<&UniqueToken> = last.tokens().iter().collect();
    let mut interrupted = Vec::new();
    // Reading a stream does not remove its entries.
    if container.shape != ContainerKind::Stream {
        present.extend(uses.deliveries().flat_map(RequestRecord::tokens));
        interrupted.extend(
            uses.takes.iter().filter(|it| matches!(it.0.answer, RequestOutcome::Unknown(_))),
        );
    }
    let mut excuses: usize = 0;
    for (pop, effect) in &interrupted {
        excuses += match *effect {
            ContainerOp::Take(count) => count,
            // The node does not put popped elements back once the pop's connection has executed a
            // later write.
            ContainerOp::BlockingTake(count) if pop.precedes_write => count,
            ContainerOp::BlockingTake(count) if incidents.has_interrupted(pop) => count,
            _ => 0,
        };
    }
    let is_lost = |(token, put): &(&UniqueToken, &&RequestRecord)| {
        !present.contains(token)
            && has_taken_effect(put, seen)
            && !interrupted.iter().any(|(pop, _)| incidents.was_written(pop, **token))
    };
    let lost = Vec::from_iter(uses.puts.iter().filter(is_lost));
    if lost.len() <= excuses {
        return Vec::new();
    }
    let report = |(token, put): &(&UniqueToken, &&RequestRecord)| {
        let (name, count) = (&container.name, lost.len());
        let evidence =
            format!("{name} lost {count} tokens and may lose {excuses}: {token} of {put}");
        Violation::new("durable", evidence)
    };
    lost.iter().map(report).collect()
}
