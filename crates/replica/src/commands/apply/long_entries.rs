//! Applies expensive entries on a worker thread. A command on a million keys takes seconds; on the
//! event loop, it would delay heartbeats and votes and cost the leader its leadership. So the state
//! machine moves to a worker thread with the entry. Meanwhile, reads use a read-only copy of the
//! state before the entry, and later entries wait in the [queue](crate::commands::apply::queue).
//!
//! An entry counts as *long* if it has very many arguments, or if it exceeds its work budget on the
//! event loop. In the second case, its partial changes are rolled back first
//! (`docs/design/event-loop.md`).
//!
//! If the engine can't provide a read-only copy, the event loop applies the entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::limits::{UNREAD_BYTES_FREE, UNREAD_BYTES_MAX};
use quorate_api::{Error, Reply};
use quorate_consensus::{CommittedEntry, NodeId};

use crate::state::error::ApplyError;
use crate::state::machine::{ApplyOutput, ReplyDestination, StateMachine};

use crate::commands::jobs::CommandJobResult;
use crate::commands::write::batch::PendingWrites;
use crate::context::local::ReplicaContext;
use crate::context::session::{Stopwatch, bytes_of};
use crate::state::placed::BatchReads;

/// Moves the state machine to a worker thread to apply `entry`. `copy` serves reads meanwhile.
pub(crate) fn apply_on_lane(
    on: &mut ReplicaContext,
    writes: &PendingWrites,
    copy: StateMachine,
    entry: CommittedEntry,
    placed: Vec<BatchReads>,
) {
    tracing::debug!(index = entry.index.0, "a long entry");
    on.note_spent();
    let mut machine = std::mem::replace(&mut on.machine, copy);
    machine.keyspace_mut().lend_listeners(on.machine.keyspace_mut());
    let is_proposer = writes.in_flight.has_proposed(entry.index, entry.term);
    let mut kept = BufferedReplies::new(on.node, is_proposer, on.settings.live.max_memory_bytes);
    let clock = Arc::clone(&on.env.clock);
    on.jobs.run(&*on.lanes.long_entries, move || {
        let mut stopwatch = Stopwatch::start(&*clock);
        let applied = machine.apply(&entry, &placed, &mut |owner, told| {
            if let ApplyOutput::Answer(_) = told
                && let Some(took) = stopwatch.lap()
            {
                kept.push(owner, ApplyOutput::Took(took));
            }
            kept.push(owner, told);
        });
        if applied.is_ok() {
            // Reset the work count, so that the worker thread's work does not use the event loop's
            // budget.
            machine.keyspace_mut().take_spent();
        }
        CommandJobResult::AppliedOnLane(Box::new(LongEntryResult {
            machine,
            entry,
            answers: kept.answers,
            applied,
        }))
    });
}

/// A reply shares a value above this size with the stored data instead of copying it.
const LONG_BYTES: usize = 1024;

/// The state machine and the entry's results, which the worker thread returns to the event loop.
pub(crate) struct LongEntryResult {
    pub(crate) machine: StateMachine,
    pub(crate) entry: CommittedEntry,
    pub(crate) answers: Vec<(ReplyDestination, ApplyOutput)>,
    pub(crate) applied: Result<(), ApplyError>,
}

/// The replies of an entry that a worker thread applies. They stay in memory until the entry is
/// complete, so only the replies for this node's clients are kept.
#[derive(Default)]
struct BufferedReplies {
    answers: Vec<(ReplyDestination, ApplyOutput)>,
    node: NodeId,
    is_proposer: bool,
    /// The memory of the replies, excluding the large values that they share with the stored data.
    bytes: usize,
    /// The addresses of the replies' large values, so that `value_bytes` counts each only once.
    values: BTreeSet<usize>,
    value_bytes: u64,
    value_bytes_max: u64,
}

impl BufferedReplies {
    /// Creates an empty buffer. The large values in the replies may take the node's whole memory
    /// limit: they were part of the data already, or the leader counted them before they were read
    /// from a disk. A lower limit would drop replies, and dropping the reply to a pop loses the
    /// popped element.
    fn new(node: NodeId, is_proposer: bool, max_memory_bytes: u64) -> Self {
        let value_bytes_max = max_memory_bytes.max(UNREAD_BYTES_MAX as u64);
        Self { node, is_proposer, value_bytes_max, ..Self::default() }
    }

    fn push(&mut self, owner: ReplyDestination, mut told: ApplyOutput) {
        let is_ours = match owner {
            ReplyDestination::Proposer => self.is_proposer,
            ReplyDestination::Origin { node, .. } => node == self.node,
            // The leader needs the reply to a blocked command's retry to learn whether the client
            // is still blocked.
            ReplyDestination::Ticket(_) => true,
        };
        if let ApplyOutput::Answer(Ok(reply)) = &mut told {
            if !is_ours {
                *reply = Reply::Nil;
            } else if !self.keeps(reply) {
                told = ApplyOutput::Answer(Err(Error::unknown(
                    "the command was executed, but its reply was discarded because the node has \
                     reached its memory limit for replies; request less data at a time",
                )));
            }
        }
        self.answers.push((owner, told));
    }

    /// Counts the memory of `reply`. Returns false, and counts nothing, if the reply does not fit.
    fn keeps(&mut self, reply: &Reply) -> bool {
        let (all, mut long) = (bytes_of(reply), BTreeMap::new());
        if all <= UNREAD_BYTES_FREE {
            self.bytes += all;
            return true;
        }
        let own = all.saturating_sub(find_long(reply, &mut long));
        long.retain(|address, _| !self.values.contains(address));
        let fits = (own <= UNREAD_BYTES_FREE || self.bytes <= UNREAD_BYTES_MAX)
            && (long.is_empty() || self.value_bytes <= self.value_bytes_max);
        if fits {
            self.bytes += own;
            self.value_bytes += long.values().sum::<usize>() as u64;
            self.values.extend(long.into_keys());
        }
        fits
    }
}

/// Records the length of each long value of `reply` in `found`, by address. Returns the sum of
/// their lengths, counting a shared value each time it occurs.
fn find_long(reply: &Reply, found: &mut BTreeMap<usize, usize>) -> usize {
    match reply {
        Reply::Bulk(value) if value.len() > LONG_BYTES => {
            found.insert(value.as_ptr().addr(), value.len());
            value.len()
        }
        Reply::Array(items) | Reply::Set(items) => {
            items.iter().map(|item| find_long(item, found)).sum()
        }
        Reply::Map(pairs) => pairs.iter().map(|(_, value)| find_long(value, found)).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of the `replies` to blocked clients fit into the buffer on a node whose
    /// memory limit is `max_memory_bytes`.
    fn kept(max_memory_bytes: u64, replies: impl Iterator<Item = Reply>) -> usize {
        let mut kept = BufferedReplies::new(NodeId(1), false, max_memory_bytes);
        replies.for_each(|reply| {
            kept.push(ReplyDestination::Ticket(1), ApplyOutput::Answer(Ok(reply)));
        });
        kept.answers.iter().filter(|(_, told)| matches!(told, ApplyOutput::Answer(Ok(_)))).count()
    }

    #[test]
    fn large_replies_to_blocked_clients_are_buffered_up_to_a_memory_based_limit() {
        let job = |_| Reply::Array(vec![Reply::Bulk(vec![0; 20 << 20].into())]);
        assert_eq!(kept(2 << 30, (0..16).map(job)), 16);
        assert_eq!(kept(64 << 20, (0..16).map(job)), 13);
        assert_eq!(kept(64 << 20, std::iter::repeat_n(job(0), 150)), 150, "they share one value");
    }
}
