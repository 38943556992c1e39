//! Logs cluster events, such as membership and leader changes, and retains them for clients that
//! long-poll for events.
//!
//! Every node reports a membership change or a flush when it applies the log entry, and includes
//! the entry's index. Events about the leader and about unreachable members reflect this node's own
//! view. Events are not durable: after a restart, a reader receives all events of the new process.

mod flushes;
mod layout;
pub(crate) mod shard_events;

use std::collections::VecDeque;
use std::time::Duration;

use quorate_api::{AdminReply, Event, EventKind, EventPlace};
use quorate_consensus::{CommittedEntry, EntryBody, Index, MembershipConfig, NodeId};
use quorate_env::Mono;
use quorate_replica::effects::AppliedFlush;
use quorate_replica::members::{ConfChangeMetadata, DesiredRole, Member, Members};
use quorate_replica::{ClusterState, Replica};
use tokio::sync::oneshot;

use self::flushes::FlushLimiter;
use self::shard_events::ShardEventQueue;
use crate::context::local::LocalNode;
use crate::context::outcome::AdminResult;

/// The number of cluster events retained for readers that are behind. The same number of shard
/// events is retained in addition.
const EVENTS_MAX: usize = 1024;
/// The number of retained FLUSHALL, FLUSHDB and SWAPDB events. They have their own limit, so that
/// they never evict other events.
const FLUSH_EVENTS_MAX: usize = 32;
/// A waiting reader gets an empty response after this time, which shows that the node is alive.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of readers that can wait for events at the same time.
const READERS_MAX: usize = 1024;

/// A client that has seen all cluster events and is waiting for the next one.
#[derive(Debug)]
struct EventWaiter {
    place: EventPlace,
    reply_to: oneshot::Sender<AdminResult>,
    since: Mono,
}

#[derive(Debug, Default)]
pub(crate) struct EventLog {
    /// Identifies this run of the process, because event numbers start over after a restart.
    run: u64,
    retained: VecDeque<Event>,
    pub(crate) last: u64,
    readers: Vec<EventWaiter>,
    /// The leader that the last leader change event reported.
    leader: Option<NodeId>,
    flushes: FlushLimiter,
    pub(crate) for_root: ShardEventQueue,
}

impl EventLog {
    pub(crate) fn new(run: u64) -> Self {
        Self { run, ..Self::default() }
    }

    fn place(&self) -> EventPlace {
        EventPlace { run: self.run, number: self.last }
    }

    /// Returns the retained events that a reader at position `place` has not seen.
    fn since(&self, place: EventPlace) -> Vec<Event> {
        // A position from before this node's restart means that the reader has seen none of the
        // events.
        let seen = if place.run == self.run { place.number } else { 0 };
        self.retained.iter().filter(|event| event.number > seen).cloned().collect()
    }

    pub(crate) fn push(&mut self, event: Event) {
        assert!(event.number > self.last, "readers rely on increasing event numbers");
        self.last = event.number;
        // Flushes, shard events and all other events each have their own retention limit.
        let class = |event: &Event| (!event.kind.is_flush()).then_some(event.shards.is_empty());
        let is_same_class = |other: &Event| class(other) == class(&event);
        let limit = if event.kind.is_flush() { FLUSH_EVENTS_MAX } else { EVENTS_MAX };
        if self.retained.iter().filter(|other| is_same_class(other)).count() == limit
            && let Some(oldest) = self.retained.iter().position(is_same_class)
        {
            self.retained.remove(oldest);
        }
        self.retained.push_back(event);
    }

    /// Responds with the events after position `after`, as soon as there are any. Without `after`,
    /// the reader immediately gets the current position, so that it cannot miss a later event.
    fn read(
        &mut self,
        after: Option<EventPlace>,
        reply_to: oneshot::Sender<AdminResult>,
        now: Mono,
    ) {
        let Some(place) = after else {
            let reply = AdminReply::Events { place: self.place(), events: Vec::new() };
            // The send fails if the reader has disconnected, which is harmless.
            return drop(reply_to.send(Ok(reply)));
        };
        if self.readers.len() >= READERS_MAX {
            let reason = "too many readers of events wait at this node".into();
            return drop(reply_to.send(Err(quorate_api::Error::Overloaded { reason })));
        }
        self.readers.push(EventWaiter { place, reply_to, since: now });
        self.respond(|_| false);
    }

    /// Responds to each waiting reader that has new events or has timed out.
    pub(crate) fn respond(&mut self, has_timed_out: impl Fn(Mono) -> bool) {
        for reader in std::mem::take(&mut self.readers) {
            let events = self.since(reader.place);
            if events.is_empty() && !has_timed_out(reader.since) {
                self.readers.push(reader);
            } else {
                let reply = AdminReply::Events { place: self.place(), events };
                // The send fails if the reader has disconnected, which is harmless.
                drop(reader.reply_to.send(Ok(reply)));
            }
        }
    }

    pub(crate) fn fail_all(&mut self, error: &quorate_api::Error) {
        for reader in self.readers.drain(..) {
            drop(reader.reply_to.send(Err(error.clone())));
        }
    }

    /// Logs a cluster event, retains it, and sends it to the waiting readers.
    pub(crate) fn tell(
        &mut self,
        local: &LocalNode,
        kind: EventKind,
        index: Index,
        member: &str,
        text: String,
    ) {
        tracing::info!(member, index = index.0, text, "{}", kind.as_str());
        let number = self.last + 1;
        let wall_ms = local.env.clock.wall_ms();
        let member = member.to_owned();
        let shards = Vec::new();
        let event = Event { number, wall_ms, index: index.0, kind, member, text, shards };
        self.for_root.add(local, &event);
        self.push(event);
        self.respond(|_| false);
    }

    /// Emits events for the changes since `before` to the members, voters, shard layout, member
    /// policy and cluster format.
    pub(crate) fn tell_of_change(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        before: &ClusterState,
    ) {
        let after = (replica.members(), replica.configuration());
        let index = replica.applied();
        let mut found = differences((&before.members, &before.configuration), after);
        if let Some(current) = replica.layout() {
            found.extend(layout::differences(&before.layout.clone().unwrap_or_default(), current));
        }
        for TopologyChange { kind, member, text } in found {
            self.tell(local, kind, index, &member, text);
        }
        let policy = replica.members().policy();
        if policy != before.members.policy() {
            let text = policy.map_or_else(
                || "the policy for members is removed".to_owned(),
                |policy| format!("the policy for members is: {policy}"),
            );
            self.tell(local, EventKind::PolicyChanged, index, "", text);
        }
        let format = replica.format();
        if format != before.format {
            let text = format!(
                "the cluster writes format {format} now; binaries that do not know it can't come \
                 back"
            );
            self.tell(local, EventKind::FormatRaised, index, "", text);
        }
    }

    /// If the member policy has caused the membership change in `entry`, emits an event with the
    /// policy's reason.
    pub(crate) fn tell_of_step(
        &mut self,
        local: &LocalNode,
        before: &Members,
        entry: &CommittedEntry,
    ) {
        if let EntryBody::Change { change, .. } = &entry.body
            && let Ok(
                ConfChangeMetadata::Reason(node, reason)
                | ConfChangeMetadata::Forgotten(node, reason),
            ) = ConfChangeMetadata::decode(change.context.clone())
        {
            let name = before.get(node).map_or("", |member| &member.name);
            self.tell(local, EventKind::PolicyStep, entry.index, name, reason);
        }
    }

    /// Emits the event for a split, after this member of the parent group has applied the SPLIT
    /// entry.
    pub(crate) fn tell_of_split(&mut self, local: &LocalNode, replica: &Replica) {
        if let Some(record) = replica.catalog().split()
            && !replica.is_forking()
        {
            let keys = layout::moved_keys(&record.plan);
            let child = record.plan.child;
            let text = format!("{keys} were handed over to shard {child}");
            self.tell(local, EventKind::SplitMade, replica.applied(), "", text);
        }
    }

    /// Emits an event for a FLUSHALL, FLUSHDB or SWAPDB. Above the rate limit, the event is
    /// delayed, and only the largest of the delayed flushes is reported.
    pub(crate) fn tell_of_flush(&mut self, local: &LocalNode, flushed: AppliedFlush) {
        self.flushes.add(flushed, local.identity.shard);
        self.emit_due_flush(local, local.now());
    }

    fn emit_due_flush(&mut self, local: &LocalNode, now: Mono) {
        if let Some((flushed, text)) = self.flushes.take_due(now) {
            self.for_root.add_flush(local, &flushed, &text);
            self.tell(local, flushes::kind(&flushed.flush), flushed.index, "", text);
            flushes::log_sender(&flushed);
        }
    }

    /// Emits an event if the leader has changed, or if there is no longer a leader.
    pub(crate) fn tell_of_leader(&mut self, local: &LocalNode, replica: &Replica) {
        let leader = replica.leader();
        if leader == self.leader {
            return;
        }
        self.leader = leader;
        let name = leader
            .and_then(|leader| replica.members().get(leader))
            .map(|member| member.name.clone());
        let what = if local.identity.shards == 0 { "" } else { " the root" };
        let text = match (&name, leader) {
            (Some(name), _) => format!("{name} leads{what}, in term {}", replica.term()),
            (None, Some(_)) => format!("another member leads{what}, in term {}", replica.term()),
            (None, None) => format!("nobody leads{what}"),
        };
        self.tell(local, EventKind::LeaderChanged, Index(0), &name.unwrap_or_default(), text);
    }

    /// Registers a client that is waiting for cluster events, or rejects it if the node is shutting
    /// down.
    pub(crate) fn read_events(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        after: Option<EventPlace>,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        if replica.is_ending() {
            let reason = "this node is shutting down".into();
            return drop(reply_to.send(Err(quorate_api::Error::Stopped { reason })));
        }
        let now = local.now();
        self.read(after, reply_to, now);
    }

    /// Emits a flush event that the rate limit has delayed, and sends an empty response to readers
    /// that have timed out.
    pub(crate) fn on_tick(&mut self, local: &LocalNode) {
        let now = local.now();
        self.emit_due_flush(local, now);
        self.respond(|since| now.since(since) > LONG_POLL_TIMEOUT);
    }
}

/// One change to the membership or the shard layout, to be reported as an event.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TopologyChange {
    kind: EventKind,
    member: String,
    text: String,
}

/// Compares two member tables and their Raft configurations, matching members by node ID.
fn differences(
    (before, voters_before): (&Members, &MembershipConfig),
    (after, voters_after): (&Members, &MembershipConfig),
) -> Vec<TopologyChange> {
    let mut found = Vec::new();
    let mut record = |kind, member: &Member, text: String| {
        found.push(TopologyChange { kind, member: member.name.clone(), text });
    };
    for (node, member) in after.iter() {
        let name = &member.name;
        let addr = &member.peer_addr;
        let previous = before.get(node);
        match previous {
            None => {
                record(
                    EventKind::MemberAdded,
                    member,
                    describe_addition(name, addr, member.desired_role, after),
                );
            }
            // An initial member has no address in the first member table. Its first address is not
            // reported as an address change.
            Some(old) if !old.peer_addr.is_empty() => {
                if let Some(text) = describe_address_change(old, member) {
                    record(EventKind::MemberMoved, member, text);
                }
            }
            Some(_) => {}
        }
        if previous.is_some() && before.zone(node) != after.zone(node) {
            let zone = Some(after.zone(node)).filter(|zone| !zone.is_empty());
            let text = format!("{name} is in {} now", zone.unwrap_or("no zone"));
            record(EventKind::MemberMoved, member, text);
        }
        match (voters_before.voters.contains(&node), voters_after.voters.contains(&node)) {
            (false, true) => {
                record(EventKind::MemberPromoted, member, format!("{name} has a vote now"));
            }
            (true, false) => {
                let is_spare = after.policy().is_some() && member.desired_role == DesiredRole::Vote;
                let role = if is_spare { "spare" } else { "learner" };
                let text = format!("{name} has lost its vote and stays as a {role}");
                record(EventKind::MemberDemoted, member, text);
            }
            _ => {}
        }
    }
    for (_, member) in before.iter().filter(|(node, _)| after.get(*node).is_none()) {
        let name = &member.name;
        let text = if after.by_name(name).is_some() {
            format!("{name} came back with an empty disk, and copies the data")
        } else {
            format!("{name} has left for good")
        };
        record(EventKind::MemberRemoved, member, text);
    }
    found
}

/// Describes the change to a member's peer address or client address, if either has changed.
fn describe_address_change(old: &Member, new: &Member) -> Option<String> {
    let Member { name, peer_addr, client_addr, .. } = new;
    if old.peer_addr != *peer_addr {
        Some(format!("{name} is reached at {peer_addr} now, no longer at {}", old.peer_addr))
    } else if old.client_addr != *client_addr {
        Some(format!("clients reach {name} at {client_addr} now"))
    } else {
        None
    }
}

fn describe_addition(
    name: &str,
    addr: &str,
    desired_role: DesiredRole,
    members: &Members,
) -> String {
    let until = match desired_role {
        DesiredRole::Vote if members.policy().is_some() => {
            "is a spare until the policy gives it a vote".to_owned()
        }
        DesiredRole::Vote => "has no vote until it has caught up".to_owned(),
        DesiredRole::StaysLearner => "stays a learner".to_owned(),
        DesiredRole::Replaces(node) => {
            let old = members.get(node).map_or("a member that has left", |old| &old.name);
            format!("takes the place of {old} when it has caught up")
        }
    };
    format!("{name} was added at {addr}; it {until}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str) -> Member {
        let addr = format!("{name}:1");
        Member { name: name.to_owned(), peer_addr: addr, ..Member::default() }
    }

    fn state(rows: &[(u64, Member)], voters: &[u64]) -> (Members, MembershipConfig) {
        let mut members = Members::default();
        for (node, member) in rows {
            members.apply(&ConfChangeMetadata::Put(NodeId(*node), member.clone()));
        }
        let voters = voters.iter().copied().map(NodeId).collect();
        (members, MembershipConfig { voters, ..MembershipConfig::default() })
    }

    fn reported(
        before: &(Members, MembershipConfig),
        after: &(Members, MembershipConfig),
    ) -> Vec<String> {
        let found = differences((&before.0, &before.1), (&after.0, &after.1));
        found.into_iter().map(|one| format!("{} {}", one.kind.as_str(), one.member)).collect()
    }

    #[test]
    fn every_membership_change_emits_an_event() {
        let two = state(&[(1, member("a")), (2, member("b"))], &[1, 2]);
        let learner = state(&[(1, member("a")), (2, member("b")), (3, member("c"))], &[1, 2]);
        let three = state(&[(1, member("a")), (2, member("b")), (3, member("c"))], &[1, 2, 3]);
        assert_eq!(reported(&two, &learner), ["member-added c"]);
        assert_eq!(reported(&learner, &three), ["member-promoted c"]);
        assert_eq!(reported(&three, &learner), ["member-demoted c"]);
        assert_eq!(reported(&three, &two), ["member-removed c"]);
        let elsewhere = Member { peer_addr: "x:9".to_owned(), ..member("b") };
        let moved = state(&[(1, member("a")), (2, elsewhere)], &[1, 2]);
        assert_eq!(reported(&two, &moved), ["member-moved b"]);
        let elsewhere = Member { client_addr: "x:8".to_owned(), ..member("b") };
        let moved = state(&[(1, member("a")), (2, elsewhere)], &[1, 2]);
        assert_eq!(reported(&two, &moved), ["member-moved b"]);
        assert_eq!(reported(&two, &two), Vec::<String>::new());
    }

    #[test]
    fn learning_the_first_address_of_an_initial_member_emits_no_event() {
        let initial_member = |name: &str| Member { peer_addr: String::new(), ..member(name) };
        let bootstrapped = state(&[(1, initial_member("a")), (2, initial_member("b"))], &[1, 2]);
        let known = state(&[(1, initial_member("a")), (2, member("b"))], &[1, 2]);
        assert_eq!(reported(&bootstrapped, &known), Vec::<String>::new());
    }

    #[test]
    fn a_new_event_log_reader_starts_at_the_current_position_and_misses_no_later_event() {
        let mut events = EventLog { run: 7, ..EventLog::default() };
        (1..=3).for_each(|number| events.push(event(number)));
        let (reply_to, mut answer) = oneshot::channel();
        events.read(None, reply_to, Mono::default());
        let place = EventPlace { run: 7, number: 3 };
        let here = AdminReply::Events { place, events: Vec::new() };
        assert_eq!(answer.try_recv().unwrap(), Ok(here));
        // This event occurs between two requests of the reader.
        events.push(event(4));
        let (reply_to, mut answer) = oneshot::channel();
        events.read(Some(place), reply_to, Mono::default());
        let place = EventPlace { run: 7, number: 4 };
        let expected = AdminReply::Events { place, events: vec![event(4)] };
        assert_eq!(answer.try_recv().unwrap(), Ok(expected));
        // A reader that has seen all events waits for the next one.
        let (reply_to, mut answer) = oneshot::channel();
        events.read(Some(place), reply_to, Mono::default());
        assert!(answer.try_recv().is_err());
        events.push(event(5));
        events.respond(|_| false);
        assert!(answer.try_recv().is_ok());
    }

    fn event(number: u64) -> Event {
        let kind = EventKind::LeaderChanged;
        let member = String::new();
        let text = String::new();
        Event { number, wall_ms: 0, index: 0, kind, member, text, shards: Vec::new() }
    }

    #[test]
    fn a_reader_gets_unseen_events_and_all_events_after_a_node_restart() {
        let mut events = EventLog { run: 7, ..EventLog::default() };
        (1..=3).for_each(|number| events.push(event(number)));
        let numbers = |run, number| {
            let found = events.since(EventPlace { run, number });
            found.into_iter().map(|event| event.number).collect::<Vec<_>>()
        };
        assert_eq!(numbers(7, 1), [2, 3]);
        assert_eq!(numbers(7, 3), Vec::<u64>::new());
        assert_eq!(numbers(6, 3), [1, 2, 3]);
    }

    #[test]
    fn old_events_are_forgotten() {
        let mut events = EventLog::default();
        let last = EVENTS_MAX as u64 + 5;
        (1..=last).for_each(|number| events.push(event(number)));
        let found = events.since(EventPlace::default());
        assert_eq!((found.len(), found[0].number), (EVENTS_MAX, 6));
    }

    #[test]
    fn flush_events_evict_only_other_flush_events() {
        let mut events = EventLog::default();
        events.push(event(1));
        (2..3000).for_each(|it| events.push(Event { kind: EventKind::Flushed, ..event(it) }));
        let found = events.since(EventPlace::default());
        assert_eq!((found.len(), found[0].number), (1 + FLUSH_EVENTS_MAX, 1));
        assert_eq!(found[FLUSH_EVENTS_MAX].number, 2999);
    }
}
