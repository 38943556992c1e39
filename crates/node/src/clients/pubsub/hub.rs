//! A node's pub/sub state: its own subscribers with their message queues, and the subscriber counts
//! of the other members.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::rc::Rc;
use std::task::Waker;

use quorate_api::buffers::{Account, Charge, Pool, SharedBufferKind};
use quorate_api::{Delivery, Error, Subscriber, Topic, TopicCounts, TopicKind};
use quorate_consensus::NodeId;
use quorate_env::tasks::{Job, Lane, Tasks};
use quorate_env::{Env, Mono};
use quorate_replica::{PubSubQueryFn, SubscriberCounts};

use super::delivery::Queue;
use super::directory::TopicDirectory;
use super::event_buffer::EventBuffer;
use super::feed::OutgoingFeed;
use super::gaps::MessageKind;
use super::key_events::KeyEventInterest;
use super::mailbox::{SubscriberQueue, UnreadBytesAccount};
use super::reports::PendingReports;
use super::root_hub::RootHub;
use super::sources::PeerFeeds;
use super::table::TopicTable;

/// The estimated memory overhead of a subscription, excluding its channel name or pattern.
const SUBSCRIPTION_BYTES: usize = 256;
/// The subscriptions of closed connections are removed in batches of this size.
const REMOVAL_BATCH: usize = 512;
/// The work budget for subscriptions in one event loop iteration, in topics (channels or patterns).
/// Clients must wait after this many subscription changes. The value also sets the batch sizes for
/// sending subscriber counts to other members and for applying their counts.
pub(super) const ITERATION_TOPICS: usize = 1024;
/// Scanning this many messages in a subscriber's queue costs as much as one subscription change.
const MESSAGES_PER_CHANGE: usize = 16;

#[derive(Default)]
pub(super) struct State {
    pub(super) directory: TopicDirectory,
    /// The queues of this node's subscribers, by topic and then by subscriber ID.
    pub(super) topic_subscribers: BTreeMap<Topic, BTreeMap<u64, Rc<SubscriberQueue>>>,
    /// The queues of all of this node's subscribers, by subscriber ID.
    pub(super) mailboxes: BTreeMap<u64, Rc<SubscriberQueue>>,
    /// The IDs of disconnected subscribers, each with the subscriptions that are still to be
    /// removed. These subscriptions count towards `subscriptions` until then.
    disconnected: Vec<(u64, btree_set::IntoIter<Topic>)>,
    /// Obsolete tables of other members' subscriber counts, which are freed incrementally.
    obsolete_tables: Vec<TopicTable>,
    pub(super) reports: PendingReports,
    last_id: u64,
    counts: TopicCounts,
    /// The memory of all subscriptions, in the buffer pool.
    subscriptions: Charge,
    pub(super) unread: UnreadBytesAccount,
    /// The account in the buffer pool for `published` and `arrived`.
    pub(super) queued: Account,
    /// Undelivered messages that were published on this node.
    pub(super) published: Queue,
    /// Undelivered messages for this node's subscribers only, such as messages from other members.
    pub(super) arrived: Queue,
    /// The work spent on `PUBSUB` queries since the last event loop iteration, in steps of about a
    /// nanosecond.
    pub(super) inquiry_steps: usize,
    /// Long subscription searches that the event loop has yet to submit to the worker thread. The
    /// thread is started for the first such search.
    pub(super) jobs: Vec<Job>,
    lane: Option<Box<dyn Lane>>,
    /// Topics whose local subscriber count has changed since the last update to the other members.
    changed: BTreeSet<Topic>,
    /// The work spent on subscribing and unsubscribing since the last event loop iteration. Each
    /// subscription change counts as 1.
    pub(super) changes: usize,
    /// Members that need this node's complete list of subscriber counts, each with the last topic
    /// that it has been sent so far.
    full_syncs: BTreeMap<NodeId, Option<Topic>>,
    /// Members that have missed a subscriber count update because their link was full.
    out_of_sync: BTreeSet<NodeId>,
    pub(super) feed: OutgoingFeed,
    pub(super) sources: PeerFeeds,
    /// True while the other members either receive this node's messages or notice their loss.
    pub(super) is_heard: bool,
    /// The boot time at the last tick.
    pub(super) now: Mono,
    /// Set only in the root group: the handle through which this node's shard members reach this
    /// hub.
    pub(super) shard_handle: Option<RootHub>,
    /// Set only in a shard: the handle to the root group's hub, which holds all of the node's
    /// subscribers.
    pub(super) root: Option<RootHub>,
    /// The shard's recent keyspace events. Empty unless this member belongs to a shard.
    pub(super) event_buffer: EventBuffer,
    pub(super) demand: KeyEventInterest,
    /// Wakes the node's event loop.
    waker: Option<Waker>,
}

/// A handle to the pub/sub state, shared by the node's event loop and its client connections.
#[derive(Clone, Default)]
pub(crate) struct Hub(pub(super) Rc<RefCell<State>>);

/// Topics, each with its number of subscribers on one node.
pub(super) type TopicSubscribers = Vec<(Topic, usize)>;

/// The subscriber counts to send to the other members in one event loop iteration.
#[derive(Debug, Default)]
pub(super) struct SubscriptionUpdates {
    pub(super) changes: TopicSubscribers,
    /// For each member that needs the complete list of counts: whether this is the first batch of
    /// the list, and the batch.
    pub(super) full_syncs: BTreeMap<NodeId, (bool, TopicSubscribers)>,
}

impl State {
    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn add_subscription(&mut self, topic: &Topic, id: u64, mailbox: &Rc<SubscriberQueue>) {
        let subscribers = self.topic_subscribers.entry(topic.clone()).or_default();
        let previous = subscribers.insert(id, Rc::clone(mailbox));
        assert!(previous.is_none(), "a duplicate subscription would be counted twice");
        let count = subscribers.len();
        if count == 1 {
            *self.counts.of(topic.kind) += 1;
            self.demand.count(topic, true);
        }
        self.subscriptions.set(self.subscriptions.bytes() + cost(topic));
        self.record_change(topic, count);
    }

    fn record_change(&mut self, topic: &Topic, count: usize) {
        self.directory.own.set(topic, count);
        self.changed.insert(topic.clone());
        self.changes += 1;
        self.wake();
    }

    /// Discards the subscriber counts that member `node` has reported.
    pub(super) fn discard_counts(&mut self, node: NodeId) {
        self.obsolete_tables.extend(self.directory.others.remove(&node));
    }

    /// Removes one batch of subscriptions of the most recently disconnected subscriber.
    fn remove_disconnected(&mut self) {
        let Some((id, mut topics)) = self.disconnected.pop() else { return };
        for topic in topics.by_ref().take(REMOVAL_BATCH) {
            self.remove_subscription(&topic, id);
        }
        if topics.len() > 0 {
            self.disconnected.push((id, topics));
        }
    }

    fn remove_subscription(&mut self, topic: &Topic, id: u64) {
        let Some(subscribers) = self.topic_subscribers.get_mut(topic) else { return };
        if subscribers.remove(&id).is_none() {
            return;
        }
        let count = subscribers.len();
        if count == 0 {
            self.topic_subscribers.remove(topic);
            *self.counts.of(topic.kind) -= 1;
            self.demand.count(topic, false);
        }
        let rest = self.subscriptions.bytes().checked_sub(cost(topic));
        self.subscriptions.set(rest.expect("the total includes every subscription"));
        self.record_change(topic, count);
    }
}

fn cost(topic: &Topic) -> usize {
    topic.name.len() + SUBSCRIPTION_BYTES
}

impl SubscriberCounts for Hub {
    fn frozen(&self) -> PubSubQueryFn {
        let directory = self.directory();
        Box::new(move |pubsub_query, spend| directory.answer(pubsub_query, spend))
    }
}

impl Hub {
    /// Creates a hub whose messages count in `pool`.
    pub(super) fn new(pool: &Pool) -> Self {
        Self(Rc::new(RefCell::new(State {
            unread: UnreadBytesAccount(pool.account_of(SharedBufferKind::UnreadMessages)),
            queued: pool.account_of(SharedBufferKind::QueuedMessages),
            subscriptions: pool.account_of(SharedBufferKind::Subscriptions).charge(0),
            ..State::default()
        })))
    }

    /// Creates the hub of a starting process. `node` is 0 unless an earlier process was a member.
    pub(crate) fn start(env: &Env, pool: &Pool, node: NodeId) -> Self {
        let (hub, now, is_member) = (Self::new(pool), env.clock.boottime(), node.0 != 0);
        let mut state = hub.0.borrow_mut();
        state.feed = OutgoingFeed::new(
            env.rng.next_u64(),
            is_member.then(|| env.clock.now()),
            state.queued.charge(0),
        );
        (state.sources, state.now) = (PeerFeeds::new(now), now);
        drop(state);
        hub
    }

    /// Removes subscriptions of closed connections and frees obsolete tables of subscriber counts,
    /// within the budget of one event loop iteration. Returns true if work remains.
    pub(super) fn collect_garbage(&self) -> bool {
        const FREED_CHUNKS: usize = 64;
        let mut state = self.0.borrow_mut();
        let end = state.changes + REMOVAL_BATCH;
        for _ in 0..REMOVAL_BATCH {
            if state.changes >= end || state.disconnected.is_empty() {
                break;
            }
            state.remove_disconnected();
        }
        if let Some(table) = state.obsolete_tables.last_mut()
            && !(0..FREED_CHUNKS).all(|_| table.free_chunk())
        {
            state.obsolete_tables.pop();
        }
        !state.disconnected.is_empty() || !state.obsolete_tables.is_empty()
    }

    /// Prevents the event loop from waking itself through its own pub/sub work, which would make it
    /// run again before any socket is read. Only the event loop calls this method.
    /// [`Hub::take_updates`] registers the waker again.
    pub(super) fn clear_waker(&self) {
        self.0.borrow_mut().waker = None;
    }

    /// Submits the pending long subscription searches to the worker thread.
    pub(super) fn submit_jobs(&self, tasks: &dyn Tasks) {
        for job in self.take_jobs() {
            self.0.borrow_mut().lane.get_or_insert_with(|| tasks.lane("pubsub")).submit(job);
        }
    }

    /// Returns true if so many subscriptions have changed that clients should yield to the event
    /// loop.
    pub(super) fn is_busy(&self) -> bool {
        self.0.borrow().changes >= ITERATION_TOPICS
    }

    pub(super) fn new_subscriber(&self) -> Box<dyn Subscriber> {
        let mut state = self.0.borrow_mut();
        state.last_id += 1;
        let id = state.last_id;
        let mailbox = Rc::new(SubscriberQueue::new(&state.unread, state.now));
        state.mailboxes.insert(id, Rc::clone(&mailbox));
        Box::new(LocalSubscriber { hub: self.clone(), id, mailbox, topics: BTreeSet::new() })
    }

    /// Returns true if this hub has a subscriber, or if any node is reading this member's buffered
    /// keyspace events.
    pub(crate) fn has_subscribers(&self) -> bool {
        let State { event_buffer, mailboxes, .. } = &*self.0.borrow();
        !mailboxes.is_empty() || event_buffer.has_readers()
    }

    pub(super) fn counts(&self) -> TopicCounts {
        self.0.borrow().counts
    }

    /// Handles a new connection to member `node`: counts its subscribers again, and starts sending
    /// it the complete list of this node's subscriber counts.
    pub(crate) fn meet(&self, node: NodeId) {
        let mut state = self.0.borrow_mut();
        state.directory.unreachable.remove(&node);
        state.full_syncs.insert(node, None);
        state.wake();
    }

    /// Records that member `node` has missed a subscriber count update. The member is sent the
    /// complete list again when its link has capacity.
    pub(super) fn mark_out_of_sync(&self, node: NodeId) {
        let mut state = self.0.borrow_mut();
        state.full_syncs.remove(&node);
        state.out_of_sync.insert(node);
    }

    /// Starts resending all subscriber counts to each member that has missed an update, if its link
    /// has capacity again.
    pub(super) fn restart_full_syncs(&self, has_space: impl Fn(NodeId) -> bool) {
        let mut state = self.0.borrow_mut();
        let ready: Vec<_> = state.out_of_sync.extract_if(.., |node| has_space(*node)).collect();
        if !ready.is_empty() {
            state.full_syncs.extend(ready.into_iter().map(|node| (node, None)));
            state.wake();
        }
    }

    /// Stops counting the subscribers of member `node`, which has become unreachable.
    pub(crate) fn miss(&self, node: NodeId) {
        self.0.borrow_mut().directory.unreachable.insert(node);
    }

    /// Discards all pub/sub state about nodes that are no longer members.
    pub(crate) fn keep(&self, is_member: impl Fn(NodeId) -> bool) {
        let mut state = self.0.borrow_mut();
        state.directory.unreachable.retain(|node| is_member(*node));
        state.full_syncs.retain(|node, _| is_member(*node));
        state.out_of_sync.retain(|node| is_member(*node));
        state.reports.retain(&is_member);
        if state.sources.retain(&is_member) {
            state.disconnect(
                MessageKind::Published,
                None,
                "a member was removed while it was unreachable",
            );
        }
        let known = state.directory.others.keys().copied();
        let removed: Vec<_> = known.filter(|node| !is_member(*node)).collect();
        for node in removed {
            state.discard_counts(node);
        }
    }

    /// Removes and returns the subscriber counts that are due to be sent to other members.
    /// Registers `waker` to be woken by the next subscription change.
    pub(super) fn take_updates(&self, waker: &Waker) -> SubscriptionUpdates {
        let State { waker: registered, directory, changed, changes, full_syncs, .. } =
            &mut *self.0.borrow_mut();
        registered.get_or_insert_with(|| waker.clone());
        *changes = 0;
        let with_local_count = |topic: Topic| {
            let count = directory.own.count(topic.kind, &topic.name);
            (topic, count)
        };
        let changes = std::mem::take(changed).into_iter().map(with_local_count).collect();
        let mut updates = SubscriptionUpdates { changes, full_syncs: BTreeMap::new() };
        full_syncs.retain(|node, last| {
            let rows = directory.own.after(last.as_ref()).take(ITERATION_TOPICS);
            let counts: TopicSubscribers = rows.map(|row| (row.topic.clone(), row.count)).collect();
            let is_first = last.is_none();
            *last = counts.get(ITERATION_TOPICS - 1).map(|(topic, _)| topic.clone());
            updates.full_syncs.insert(*node, (is_first, counts));
            last.is_some()
        });
        updates
    }

    /// Returns true while some member is still waiting for part of this node's complete list of
    /// subscriber counts.
    pub(super) fn has_full_syncs(&self) -> bool {
        !self.0.borrow().full_syncs.is_empty()
    }
}

/// A subscriber that is connected to this node. Dropping it ends its subscriptions.
struct LocalSubscriber {
    hub: Hub,
    id: u64,
    mailbox: Rc<SubscriberQueue>,
    topics: BTreeSet<Topic>,
}

impl Subscriber for LocalSubscriber {
    fn subscribe(&mut self, topics: &[Topic]) -> Result<(), Error> {
        let new: BTreeSet<_> = topics.iter().filter(|topic| !self.topics.contains(topic)).collect();
        let mut state = self.hub.0.borrow_mut();
        state.subscriptions.account().check_lasting(new.iter().map(|topic| cost(topic)).sum())?;
        for topic in new {
            state.add_subscription(topic, self.id, &self.mailbox);
            self.mailbox.count(topic, 1);
            self.topics.insert(topic.clone());
        }
        Ok(())
    }

    fn unsubscribe(&mut self, topics: &[Topic]) {
        let removed: BTreeSet<_> =
            topics.iter().filter_map(|topic| self.topics.take(topic)).collect();
        let mut state = self.hub.0.borrow_mut();
        for topic in &removed {
            state.remove_subscription(topic, self.id);
            self.mailbox.count(topic, -1);
        }
        if removed.is_empty() {
            return;
        }
        state.changes += self.mailbox.len() / MESSAGES_PER_CHANGE;
        self.mailbox.retain(|delivery| match &delivery.pattern {
            Some(pattern) => {
                !removed.contains(&Topic { kind: TopicKind::Pattern, name: pattern.clone() })
            }
            None => !removed.contains(&delivery.message.topic),
        });
    }

    fn take(&mut self) -> Option<Delivery> {
        self.mailbox.take()
    }

    fn queued_bytes(&self) -> usize {
        self.mailbox.queued_bytes()
    }

    fn is_cut_off(&self) -> bool {
        self.mailbox.is_disconnected()
    }

    fn has_gap(&self) -> bool {
        self.mailbox.has_gap()
    }

    fn wake(&self, waker: &Waker) {
        self.mailbox.register_waker(waker);
    }
}

impl Drop for LocalSubscriber {
    fn drop(&mut self) {
        let mut state = self.hub.0.borrow_mut();
        state.mailboxes.remove(&self.id);
        self.mailbox.disconnect();
        state.disconnected.push((self.id, std::mem::take(&mut self.topics).into_iter()));
        if state.changes < ITERATION_TOPICS {
            state.remove_disconnected();
        }
        state.wake();
    }
}
