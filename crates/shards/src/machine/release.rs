//! Finds the machines that no shard needs. The root removes no others.
//!
//! The reports of this machine's members only suggest that. A member may be cut off or behind, and
//! know nothing of a vote. So a linearizable read of each shard has to confirm it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Api as _;
use quorate_api::status::MemberStatus;
use quorate_env::Mono;
use quorate_node::Node;
use quorate_node::planted::{self, Planted};
use quorate_node::shards::ShardReport;

use super::Machine;
use super::rounds::since;
use super::votes::is_needed;
use crate::member::REPORT_EVERY;

/// For so long after the root has taken a vote, a shard may still be about to give it.
const SETTLING: Duration = REPORT_EVERY.saturating_mul(2);

#[derive(Default)]
pub(super) struct Release {
    /// Since when the reports need each member of the root no more.
    unneeded: BTreeMap<u64, Mono>,
    reads: Rc<RefCell<Reads>>,
}

/// The last reads that all shards have answered.
#[derive(Default)]
struct Reads {
    began: Mono,
    voters: Vec<Option<Vec<String>>>,
    /// The next ones have begun.
    are_under_way: bool,
}

impl Release {
    /// Tells the root which of its members it may remove.
    pub(super) fn round(
        &mut self,
        machine: &Machine,
        root: &[MemberStatus],
        reports: &[Arc<ShardReport>],
    ) {
        let now = machine.0.env.clock.now();
        let reported = Vec::from_iter(reports.iter().map(|report| report.voters.as_deref()));
        let unneeded = root.iter().filter(|row| !is_needed(root, row, &reported));
        self.unneeded = since(&self.unneeded, unneeded.map(|row| row.node), now);
        let reads = &mut *self.reads.borrow_mut();
        let confirmed = Vec::from_iter(reads.voters.iter().map(Option::as_deref));
        let settled = root.iter().filter_map(|row| {
            Some((row, *self.unneeded.get(&row.node)? + SETTLING)).filter(|(_, at)| *at <= now)
        });
        let (released, open): (Vec<_>, Vec<_>) = settled.partition(|(row, at)| {
            planted::is(Planted::RemovalOnStaleShard)
                || (*at <= reads.began && !is_needed(root, row, &confirmed))
        });
        machine.root().release(released.iter().map(|(row, _)| row.node));
        if !open.is_empty() && !std::mem::replace(&mut reads.are_under_way, true) {
            machine.0.env.tasks.spawn(Box::pin(read(machine.clone(), Rc::clone(&self.reads))));
        }
    }
}

async fn read(machine: Machine, reads: Rc<RefCell<Reads>>) {
    let began = machine.0.env.clock.now();
    let current = |node: Node| async move {
        node.catch_up().await.ok()?;
        node.shard_report().voters
    };
    let mut voters = Vec::new();
    for answer in Vec::from_iter(machine.members().iter().map(|member| member.ask(current))) {
        voters.push(answer.await.flatten());
    }
    let reads = &mut *reads.borrow_mut();
    reads.are_under_way = false;
    if voters.iter().all(Option::is_some) {
        (reads.began, reads.voters) = (began, voters);
    }
}
