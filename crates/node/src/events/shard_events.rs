//! The events of the shards, in the list of their machine's root.
//!
//! One cause, such as a machine that dies or a FLUSHALL, has the same effect in many shards. So the
//! machine collects their events for a moment, and the root makes one event of each cause.

use std::collections::{BTreeMap, VecDeque};

use quorate_api::shards::{ShardId, by_cause, name_groups, who_leads};
use quorate_api::{CommandId, Event, EventKind};
use quorate_keyspace::Flush;
use quorate_replica::effects::Flushed;

use super::flushes;
use crate::driver::Driver;
use crate::local::LocalNode;
use crate::node::Node;

/// The events that a member holds for its root. That takes them every second.
const WAITING_MAX: usize = 128;

/// What has happened in one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardEvent(EventKind);

#[derive(Clone, Debug, PartialEq, Eq)]
enum EventKind {
    /// The name of the new leader; empty if none is known.
    Leader(String),
    /// `is_thinned`: smaller flushes that came too fast are left out.
    Flush {
        flush: Flush,
        is_thinned: bool,
    },
    Other {
        kind: EventKind,
        member: String,
        text: String,
    },
}

/// In a shard: what the root has not taken yet.
#[derive(Debug, Default)]
pub(super) struct ShardEventQueue {
    /// Each with its entry.
    waiting: VecDeque<(u64, EventKind)>,
    /// Only the last leader counts: each handover has a moment without one.
    has_leader_changed: bool,
    /// The child of a split begins without a leader, which is no news.
    had_leader: bool,
}

impl ShardEventQueue {
    pub(super) fn add(&mut self, local: &LocalNode, event: &Event) {
        let (kind, member) = (event.kind, || event.member.clone());
        let what = match kind {
            _ if !local.is_shard() => return,
            EventKind::LeaderChanged => {
                self.has_leader_changed = true;
                return;
            }
            // Each shard measures another delay.
            EventKind::DiskSlow => {
                let text = format!("the disk of {} is slow or full", event.member);
                EventKind::Other { kind, member: member(), text }
            }
            EventKind::MemberPromoted | EventKind::MemberDemoted | EventKind::MemberRemoved => {
                // A machine may come back to a shard.
                let text = event.text.trim_end_matches(" for good").to_owned();
                EventKind::Other { kind, member: member(), text }
            }
            EventKind::SplitMade => {
                EventKind::Other { kind, member: member(), text: event.text.clone() }
            }
            // Flushes come with their numbers. The rest is about machines, and the root tells it.
            _ => return,
        };
        self.push(event.index, what);
    }

    pub(super) fn add_flush(&mut self, local: &LocalNode, flushed: &Flushed, text: &str) {
        if local.is_shard() {
            let is_thinned = text != flushes::sentence(&flushed.flush);
            self.push(
                flushed.index.0,
                EventKind::Flush { flush: flushed.flush.clone(), is_thinned },
            );
        }
    }

    fn push(&mut self, index: u64, what: EventKind) {
        if self.waiting.len() == WAITING_MAX {
            self.waiting.pop_front();
        }
        self.waiting.push_back((index, what));
    }
}

impl Node {
    /// Takes what has happened in this member's shard since the last call. Entries that were only
    /// applied again after a start are left out, or the audit log would get their flushes twice.
    pub fn take_shard_events(&self) -> Vec<ShardEvent> {
        let Driver { replica, events, .. } = &mut *self.driver.borrow_mut();
        if replica.is_forking() {
            events.for_root = ShardEventQueue::default();
        }
        let replayed = replica.group().map_or(0, |group| group.committed_at_start().0);
        let ShardEventQueue { waiting, has_leader_changed, had_leader } = &mut events.for_root;
        // A new member learns the names with its first snapshot.
        let leader =
            replica.leader().map_or(Some(""), |it| Some(replica.members().get(it)?.name.as_str()));
        *had_leader |= replica.leader().is_some();
        let leader = leader.filter(|_| *had_leader && std::mem::take(has_leader_changed));
        let new = waiting.drain(..).filter(|(index, _)| !(1..=replayed).contains(index));
        let all =
            new.map(|(_, what)| what).chain(leader.map(|name| EventKind::Leader(name.to_owned())));
        all.map(ShardEvent).collect()
    }

    /// Gives the readers of this root's events those of its shards, which have logged them.
    pub fn tell_of_shards(&self, happened: Vec<(ShardId, ShardEvent)>) {
        let Driver { local, replica, events, .. } = &mut *self.driver.borrow_mut();
        let count = replica.layout().map_or(0, |layout| layout.map.count());
        for event in summary(happened, count.into()) {
            events.push(Event {
                number: events.last + 1,
                wall_ms: local.env.clock.wall_ms(),
                ..event
            });
        }
        events.answer(|_| false);
    }
}

/// One event for each cause, without its number and time. The cluster has `count` shards.
fn summary(happened: Vec<(ShardId, ShardEvent)>, count: usize) -> Vec<Event> {
    let (mut leaders, mut all_flushes, mut others) = (Vec::new(), Vec::new(), Vec::new());
    for (shard, ShardEvent(what)) in happened {
        match what {
            EventKind::Leader(name) => leaders.push((shard, name)),
            EventKind::Flush { flush, is_thinned } => all_flushes.push((shard, flush, is_thinned)),
            EventKind::Other { kind, member, text } => others.push((shard, (kind, member, text))),
        }
    }
    let mut events = Vec::new();
    let mut tell = |kind, member: &str, shards: Vec<_>, text: &dyn Fn(String) -> String| {
        let (member, text) = (member.to_owned(), text(name_groups(&shards, count)));
        events.push(Event { number: 0, wall_ms: 0, index: 0, kind, member, text, shards });
    };
    for ((kind, member, text), shards) in by_cause(others) {
        tell(kind, &member, shards, &|place| format!("in {place}, {text}"));
    }
    for (name, shards) in by_cause(leaders) {
        let leader = Some(name.as_str()).filter(|name| !name.is_empty());
        tell(EventKind::LeaderChanged, &name, shards, &|place| who_leads(leader, &place));
    }
    let targets = all_flushes.iter().map(|(shard, flush, _)| (*shard, target(flush)));
    for (wanted, shards) in by_cause(targets) {
        let parts = || all_flushes.iter().filter(|(_, flush, _)| target(flush) == wanted);
        let mut keys = BTreeMap::<u8, u64>::new();
        for (db, removed) in parts().flat_map(|(_, flush, _)| &flush.databases) {
            *keys.entry(*db).or_default() += removed;
        }
        let sum = Flush { command: wanted.0, databases: keys.into_iter().collect() };
        let more = if parts().any(|it| it.2) { "; smaller ones in a row are left out" } else { "" };
        let text = |place| format!("in {place}, {}{more}", flushes::sentence(&sum));
        tell(flushes::kind(&sum), "", shards, &text);
    }
    events
}

/// The command, and the databases that it names.
fn target(flush: &Flush) -> (CommandId, Vec<u8>) {
    let named = flush.databases.iter().filter(|_| flush.command != CommandId::Flushall);
    (flush.command, named.map(|(db, _)| *db).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cause_is_one_event_however_many_shards_it_strikes() {
        let flush = |command, databases| EventKind::Flush {
            flush: Flush { command, databases },
            is_thinned: false,
        };
        let mut happened = Vec::new();
        for shard in 1..=64 {
            let leader = if shard < 64 { "n2" } else { "" };
            let flushed = flush(CommandId::Flushall, vec![(0, 10)]);
            let all = [EventKind::Leader(leader.to_owned()), flushed];
            happened.extend(all.map(|what| (ShardId(shard), ShardEvent(what))));
        }
        happened.push((ShardId(1), ShardEvent(flush(CommandId::Flushdb, vec![(3, 1)]))));
        let texts = Vec::from_iter(summary(happened, 64).into_iter().map(|event| event.text));
        let expected = [
            "n2 leads shards 1-63",
            "in shard 64, nobody leads",
            "in all shards, FLUSHALL has removed 640 keys from database 0",
            "in shard 1, FLUSHDB has removed 1 key from database 3",
        ];
        assert_eq!(texts, expected);
    }
}
