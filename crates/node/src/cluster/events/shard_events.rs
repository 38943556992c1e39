//! Merges the events of a node's shard members into the event list of its root group member.
//!
//! One cause, such as a node failure or a FLUSHALL, has the same effect in many shards. The node
//! therefore collects shard events for a short time, and reports one combined event per cause.

use std::collections::{BTreeMap, VecDeque};

use quorate_api::shards::{ShardId, by_cause, name_groups, who_leads};
use quorate_api::{CommandId, Event, EventKind};
use quorate_keyspace::FlushEvent;
use quorate_replica::Replica;
use quorate_replica::effects::AppliedFlush;

use super::flushes;
use crate::context::local::LocalNode;

/// The maximum number of events that a shard member queues for the root group, which collects them
/// every second. When the queue is full, the oldest event is dropped.
const QUEUED_MAX: usize = 128;

/// An event in one shard, before it is merged with the matching events of other shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardEvent(Payload);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Payload {
    /// The shard's leader has changed. Holds the new leader's name, which is empty if no leader is
    /// known.
    Leader(String),
    /// A FLUSHALL, FLUSHDB or SWAPDB. `is_rate_limited` is true if the rate limit has suppressed
    /// smaller flushes in favour of this one.
    Flush {
        flush: FlushEvent,
        is_rate_limited: bool,
    },
    Other {
        kind: EventKind,
        member: String,
        text: String,
    },
}

/// The events of a shard member that the root group has not collected yet.
#[derive(Debug, Default)]
pub(crate) struct ShardEventQueue {
    /// The queued events, each with the index of its log entry, or 0 if it has none.
    queue: VecDeque<(u64, Payload)>,
    /// The leader has changed since the last collection. Only the latest leader is reported,
    /// because every leadership transfer includes a moment without a leader.
    has_leader_changed: bool,
    /// Whether the shard has had a leader yet. A shard created by a split starts without one, which
    /// is not worth an event.
    had_leader: bool,
}

impl ShardEventQueue {
    pub(super) fn add(&mut self, local: &LocalNode, event: &Event) {
        if !local.is_shard() {
            return;
        }
        let kind = event.kind;
        let payload = match kind {
            EventKind::LeaderChanged => {
                self.has_leader_changed = true;
                return;
            }
            // Omit the measured latency, which differs between shards and would prevent merging
            // their events.
            EventKind::DiskSlow => {
                let text = format!("the disk of {} is slow or full", event.member);
                Payload::Other { kind, member: event.member.clone(), text }
            }
            EventKind::MemberPromoted | EventKind::MemberDemoted | EventKind::MemberRemoved => {
                // Removal from a shard is not permanent: the node may join the shard again.
                let text = event.text.trim_end_matches(" for good").to_owned();
                Payload::Other { kind, member: event.member.clone(), text }
            }
            EventKind::SplitMade => {
                Payload::Other { kind, member: event.member.clone(), text: event.text.clone() }
            }
            // `add_flush` queues flushes with their key counts. The remaining events concern whole
            // nodes, and the root group reports them itself.
            _ => return,
        };
        self.push(event.index, payload);
    }

    pub(super) fn add_flush(&mut self, local: &LocalNode, flushed: &AppliedFlush, text: &str) {
        if local.is_shard() {
            let is_rate_limited = text != flushes::describe(&flushed.flush);
            self.push(
                flushed.index.0,
                Payload::Flush { flush: flushed.flush.clone(), is_rate_limited },
            );
        }
    }

    /// Removes the queued events, except for those of entries that were replayed at startup.
    pub(crate) fn take(&mut self, replica: &Replica) -> Vec<ShardEvent> {
        if replica.is_forking() {
            *self = Self::default();
        }
        let replayed = replica.group().map_or(0, |group| group.committed_at_start().0);
        let Self { queue, has_leader_changed, had_leader } = self;
        // A new member cannot report the leader until its first snapshot has supplied the member
        // names.
        let leader = match replica.leader() {
            Some(node) => replica.members().get(node).map(|member| member.name.as_str()),
            None => Some(""),
        };
        *had_leader |= replica.leader().is_some();
        let reports_leader = leader.is_some() && *had_leader && std::mem::take(has_leader_changed);
        let leader = if reports_leader { leader } else { None };
        let new = queue.drain(..).filter(|(index, _)| !(1..=replayed).contains(index));
        let all = new
            .map(|(_, payload)| payload)
            .chain(leader.map(|name| Payload::Leader(name.to_owned())));
        all.map(ShardEvent).collect()
    }

    fn push(&mut self, index: u64, payload: Payload) {
        if self.queue.len() == QUEUED_MAX {
            self.queue.pop_front();
        }
        self.queue.push_back((index, payload));
    }
}

/// Merges shard events into one event per cause. The caller sets the event numbers and timestamps.
/// `shard_count` is the number of shards in the cluster.
pub(crate) fn merge_by_cause(
    shard_events: Vec<(ShardId, ShardEvent)>,
    shard_count: usize,
) -> Vec<Event> {
    let mut leaders = Vec::new();
    let mut all_flushes = Vec::new();
    let mut others = Vec::new();
    for (shard, ShardEvent(payload)) in shard_events {
        match payload {
            Payload::Leader(name) => leaders.push((shard, name)),
            Payload::Flush { flush, is_rate_limited } => {
                all_flushes.push((shard, flush, is_rate_limited));
            }
            Payload::Other { kind, member, text } => others.push((shard, (kind, member, text))),
        }
    }
    let mut events = Vec::new();
    let mut emit = |kind, member: &str, shards: Vec<_>, text: &dyn Fn(String) -> String| {
        let member = member.to_owned();
        let text = text(name_groups(&shards, shard_count));
        events.push(Event { number: 0, wall_ms: 0, index: 0, kind, member, text, shards });
    };
    for ((kind, member, text), shards) in by_cause(others) {
        emit(kind, &member, shards, &|place| format!("in {place}, {text}"));
    }
    for (name, shards) in by_cause(leaders) {
        let leader = Some(name.as_str()).filter(|name| !name.is_empty());
        emit(EventKind::LeaderChanged, &name, shards, &|place| who_leads(leader, &place));
    }
    let targets = all_flushes.iter().map(|(shard, flush, _)| (*shard, target(flush)));
    for (wanted, shards) in by_cause(targets) {
        let parts = || all_flushes.iter().filter(|(_, flush, _)| target(flush) == wanted);
        let mut keys = BTreeMap::<u8, u64>::new();
        for (db, removed) in parts().flat_map(|(_, flush, _)| &flush.databases) {
            *keys.entry(*db).or_default() += removed;
        }
        let sum = FlushEvent { command: wanted.0, databases: keys.into_iter().collect() };
        let is_rate_limited = parts().any(|(_, _, is_rate_limited)| *is_rate_limited);
        let more = if is_rate_limited { "; smaller ones in a row are left out" } else { "" };
        let text = |place| format!("in {place}, {}{more}", flushes::describe(&sum));
        emit(flushes::kind(&sum), "", shards, &text);
    }
    events
}

/// Returns the flush command and the databases that it specifies (none for FLUSHALL). Flushes in
/// different shards are merged if these are equal.
fn target(flush: &FlushEvent) -> (CommandId, Vec<u8>) {
    if flush.command == CommandId::Flushall {
        return (flush.command, Vec::new());
    }
    (flush.command, flush.databases.iter().map(|(db, _)| *db).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_events_with_the_same_cause_are_merged_into_one() {
        let flush = |command, databases| Payload::Flush {
            flush: FlushEvent { command, databases },
            is_rate_limited: false,
        };
        let mut shard_events = Vec::new();
        for shard in 1..=64 {
            let leader = if shard < 64 { "n2" } else { "" };
            let flushed = flush(CommandId::Flushall, vec![(0, 10)]);
            let all = [Payload::Leader(leader.to_owned()), flushed];
            shard_events.extend(all.map(|payload| (ShardId(shard), ShardEvent(payload))));
        }
        shard_events.push((ShardId(1), ShardEvent(flush(CommandId::Flushdb, vec![(3, 1)]))));
        let texts =
            Vec::from_iter(merge_by_cause(shard_events, 64).into_iter().map(|event| event.text));
        let expected = [
            "n2 leads shards 1-63",
            "in shard 64, nobody leads",
            "in all shards, FLUSHALL has removed 640 keys from database 0",
            "in shard 1, FLUSHDB has removed 1 key from database 3",
        ];
        assert_eq!(texts, expected);
    }
}
