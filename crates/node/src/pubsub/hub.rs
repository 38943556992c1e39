//! The subscriptions: this node's subscribers with their mailboxes, and the counts of the other
//! members.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::rc::Rc;
use std::task::Waker;

use quorate_api::limits::SUBSCRIPTION_BYTES_MAX;
use quorate_api::{Delivery, Error, Subscriber, Topic, TopicCounts, TopicKind};
use quorate_consensus::NodeId;
use quorate_env::Mono;
use quorate_env::tasks::{Job, Lane, Tasks};
use quorate_replica::{Inquirer, Listeners};

use super::delivery::Queue;
use super::directory::Directory;
use super::event_buffer::EventBuffer;
use super::key_events::Demand;
use super::losses::Losses;
use super::mailbox::{SubscriberQueue, UnreadBytes};
use super::reports::Reports;
use super::root_hub::RootHub;
use super::table::Table;

/// Memory that a subscription takes beside its name.
const SUBSCRIPTION_BYTES: usize = 256;
/// Subscriptions of closed connections that are removed at once.
const STRUCK_MAX: usize = 512;
/// The most topics that one turn handles. It limits the changes here before subscribers are asked
/// to wait, the list sent to a member, and what is taken from the reports of members.
pub(super) const TURN_TOPICS: usize = 1024;
/// Looking at so many letters in a mailbox takes as long as changing a topic.
const LETTERS_PER_TOPIC: usize = 16;

#[derive(Default)]
pub(super) struct State {
    pub(super) directory: Directory,
    /// This node's subscribers of each topic.
    pub(super) audiences: BTreeMap<Topic, BTreeMap<u64, Rc<SubscriberQueue>>>,
    pub(super) mailboxes: BTreeMap<u64, Rc<SubscriberQueue>>,
    /// Subscribers that have gone, with their topics that are not removed yet. These still count
    /// in `subscription_bytes`.
    leaving: Vec<(u64, btree_set::IntoIter<Topic>)>,
    /// Tables of members that are outdated, and not freed yet.
    outdated: Vec<Table>,
    pub(super) reports: Reports,
    last_number: u64,
    counts: TopicCounts,
    subscription_bytes: usize,
    pub(super) waiting: UnreadBytes,
    /// Messages of this node, and of other members, that are not delivered yet.
    pub(super) published: Queue,
    pub(super) arrived: Queue,
    /// The work for inquiries since the last turn.
    pub(super) inquiry_steps: usize,
    /// Searches that the loop will pass to the lane, which is opened for the first one.
    pub(super) jobs: Vec<Job>,
    lane: Option<Box<dyn Lane>>,
    /// Topics whose number of subscribers here has changed since the other members were told.
    changed: BTreeSet<Topic>,
    /// The work for these changes, in topics.
    pub(super) changes: usize,
    /// Members that need the list of all topics, and the last topic that they were told.
    newcomers: BTreeMap<NodeId, Option<Topic>>,
    /// Members that have missed news because the link was full.
    uninformed: BTreeSet<NodeId>,
    /// Messages that were dropped.
    pub(super) losses: Losses,
    /// In a root: how the shards reach this hub.
    pub(super) offered: Option<RootHub>,
    /// In a shard: the hub that has its subscribers.
    pub(super) root: Option<RootHub>,
    /// In a shard: its latest keyspace events.
    pub(super) kept: EventBuffer,
    pub(super) demand: Demand,
    /// Wakes the node's loop.
    waker: Option<Waker>,
}

/// A node has one hub, which its loop and its connections share.
#[derive(Clone, Default)]
pub(crate) struct Hub(pub(super) Rc<RefCell<State>>);

/// Topics, and how many subscribers they have on one node.
pub(super) type Counts = Vec<(Topic, usize)>;

/// Changes of subscriptions for the other members.
#[derive(Debug, Default)]
pub(super) struct News {
    pub(super) changes: Counts,
    /// Members that get the next part of the list of all topics, and whether it is the first.
    pub(super) newcomers: BTreeMap<NodeId, (bool, Counts)>,
}

impl State {
    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn enrol(&mut self, topic: &Topic, number: u64, mailbox: &Rc<SubscriberQueue>) {
        let audience = self.audiences.entry(topic.clone()).or_default();
        audience.insert(number, Rc::clone(mailbox));
        let count = audience.len();
        if count == 1 {
            *self.counts.of(topic.kind) += 1;
            self.demand.count(topic, true);
        }
        self.subscription_bytes += cost(topic);
        self.change(topic, count);
    }

    fn change(&mut self, topic: &Topic, count: usize) {
        self.directory.own.set(topic, count);
        self.changed.insert(topic.clone());
        self.changes += 1;
        self.wake();
    }

    /// Forgets the subscribers of a member.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.outdated.extend(self.directory.others.remove(&node));
    }

    /// Removes some subscriptions of the subscriber that has gone last.
    fn strike_leaving(&mut self) {
        let Some((number, mut topics)) = self.leaving.pop() else { return };
        topics.by_ref().take(STRUCK_MAX).for_each(|topic| self.strike(&topic, number));
        if topics.len() > 0 {
            self.leaving.push((number, topics));
        }
    }

    fn strike(&mut self, topic: &Topic, number: u64) {
        let Some(audience) = self.audiences.get_mut(topic) else { return };
        if audience.remove(&number).is_none() {
            return;
        }
        let count = audience.len();
        if count == 0 {
            self.audiences.remove(topic);
            *self.counts.of(topic.kind) -= 1;
            self.demand.count(topic, false);
        }
        self.subscription_bytes -= cost(topic);
        self.change(topic, count);
    }
}

fn cost(topic: &Topic) -> usize {
    topic.name.len() + SUBSCRIPTION_BYTES
}

impl Listeners for Hub {
    fn frozen(&self) -> Inquirer {
        let directory = self.directory();
        Box::new(move |inquiry, spend| directory.answer(inquiry, spend))
    }
}

impl Hub {
    /// Removes as many subscriptions of closed connections and of other members as one turn allows.
    /// Returns true if more are left.
    pub(super) fn remove_leaving(&self) -> bool {
        const FREED_CHUNKS: usize = 64;
        let mut state = self.0.borrow_mut();
        let end = state.changes + STRUCK_MAX;
        for _ in 0..STRUCK_MAX {
            if state.changes >= end || state.leaving.is_empty() {
                break;
            }
            state.strike_leaving();
        }
        if let Some(table) = state.outdated.last_mut()
            && !(0..FREED_CHUNKS).all(|_| table.free_some())
        {
            state.outdated.pop();
        }
        !state.leaving.is_empty() || !state.outdated.is_empty()
    }

    /// Keeps the loop's own work from waking it, or it would run again before any socket is read.
    /// Only the loop calls this. [`Hub::news`] sets the waker again.
    pub(super) fn mute(&self) {
        self.0.borrow_mut().waker = None;
    }

    /// Passes the long searches to the lane.
    pub(super) fn submit_jobs(&self, tasks: &dyn Tasks) {
        for job in self.take_jobs() {
            self.0.borrow_mut().lane.get_or_insert_with(|| tasks.lane("pubsub")).submit(job);
        }
    }

    /// True when so many subscriptions have changed that the loop should have its turn.
    pub(super) fn is_busy(&self) -> bool {
        self.0.borrow().changes >= TURN_TOPICS
    }

    pub(super) fn enter(&self) -> Box<dyn Subscriber> {
        let mut state = self.0.borrow_mut();
        state.last_number += 1;
        let (number, mailbox) =
            (state.last_number, Rc::new(SubscriberQueue::new(state.waiting.clone())));
        state.mailboxes.insert(number, Rc::clone(&mailbox));
        Box::new(Listener { hub: self.clone(), number, mailbox, topics: BTreeSet::new() })
    }

    /// True when this node has a subscriber, or a machine reads its keyspace events.
    pub(crate) fn has_subscribers(&self) -> bool {
        let State { kept, mailboxes, .. } = &*self.0.borrow();
        !mailboxes.is_empty() || kept.has_readers()
    }

    pub(super) fn counts(&self) -> TopicCounts {
        self.0.borrow().counts
    }

    /// A member has connected, and needs all topics.
    pub(crate) fn meet(&self, node: NodeId) {
        let mut state = self.0.borrow_mut();
        state.directory.absent.remove(&node);
        state.newcomers.insert(node, None);
        state.wake();
    }

    /// A member has missed changes. It gets all topics when its link has space.
    pub(super) fn owe_news(&self, node: NodeId) {
        let mut state = self.0.borrow_mut();
        state.newcomers.remove(&node);
        state.uninformed.insert(node);
    }

    /// Queues all topics for the members that have missed changes, if their links have space now.
    pub(super) fn repeat_news(&self, has_space: impl Fn(NodeId) -> bool) {
        let mut state = self.0.borrow_mut();
        let ready: Vec<_> = state.uninformed.extract_if(.., |node| has_space(*node)).collect();
        if !ready.is_empty() {
            state.newcomers.extend(ready.into_iter().map(|node| (node, None)));
            state.wake();
        }
    }

    /// A message was dropped on its way to `node`, or here.
    pub(super) fn lose(&self, node: Option<NodeId>) {
        self.0.borrow_mut().losses.add(node);
    }

    /// Logs dropped messages from time to time.
    pub(super) fn tell_of_losses(&self, now: Mono) {
        self.0.borrow_mut().losses.tell(now);
    }

    /// Stops counting the subscribers of a member that can't be reached.
    pub(crate) fn miss(&self, node: NodeId) {
        self.0.borrow_mut().directory.absent.insert(node);
    }

    /// Keeps these members, and forgets the others, which have left.
    pub(crate) fn keep(&self, is_member: impl Fn(NodeId) -> bool) {
        let mut state = self.0.borrow_mut();
        state.directory.absent.retain(|node| is_member(*node));
        state.newcomers.retain(|node, _| is_member(*node));
        state.uninformed.retain(|node| is_member(*node));
        state.reports.keep(&is_member);
        let known = state.directory.others.keys().copied();
        let gone: Vec<_> = known.filter(|node| !is_member(*node)).collect();
        gone.into_iter().for_each(|node| state.forget(node));
    }

    /// Takes the changes and topic lists that are not sent yet. `waker` is woken on the next
    /// change.
    pub(super) fn news(&self, waker: &Waker) -> News {
        let State { waker: kept, directory, changed, changes, newcomers, .. } =
            &mut *self.0.borrow_mut();
        kept.get_or_insert_with(|| waker.clone());
        *changes = 0;
        let here = |topic: Topic| {
            let count = directory.own.count(topic.kind, &topic.name);
            (topic, count)
        };
        let changes = std::mem::take(changed).into_iter().map(here).collect();
        let mut news = News { changes, newcomers: BTreeMap::new() };
        newcomers.retain(|node, last| {
            let rows = directory.own.after(last.as_ref()).take(TURN_TOPICS);
            let counts: Counts = rows.map(|row| (row.topic.clone(), row.count)).collect();
            let is_first = last.is_none();
            *last = counts.get(TURN_TOPICS - 1).map(|(topic, _)| topic.clone());
            news.newcomers.insert(*node, (is_first, counts));
            last.is_some()
        });
        news
    }

    /// True while a member has only a part of the list of all topics.
    pub(super) fn has_newcomers(&self) -> bool {
        !self.0.borrow().newcomers.is_empty()
    }
}

/// A subscriber of this node.
struct Listener {
    hub: Hub,
    number: u64,
    mailbox: Rc<SubscriberQueue>,
    topics: BTreeSet<Topic>,
}

impl Subscriber for Listener {
    fn subscribe(&mut self, topics: &[Topic]) -> Result<(), Error> {
        let new: BTreeSet<_> = topics.iter().filter(|topic| !self.topics.contains(topic)).collect();
        let mut state = self.hub.0.borrow_mut();
        let more: usize = new.iter().map(|topic| cost(topic)).sum();
        if state.subscription_bytes + more > SUBSCRIPTION_BYTES_MAX {
            let reason =
                "this node has no memory for more subscriptions; use patterns, or another node";
            return Err(Error::Overloaded { reason: reason.into() });
        }
        for topic in new {
            state.enrol(topic, self.number, &self.mailbox);
            self.topics.insert(topic.clone());
        }
        Ok(())
    }

    fn unsubscribe(&mut self, topics: &[Topic]) {
        let gone: BTreeSet<_> = topics.iter().filter_map(|topic| self.topics.take(topic)).collect();
        let mut state = self.hub.0.borrow_mut();
        for topic in &gone {
            state.strike(topic, self.number);
        }
        if gone.is_empty() {
            return;
        }
        state.changes += self.mailbox.len() / LETTERS_PER_TOPIC;
        self.mailbox.retain(|letter| match &letter.pattern {
            Some(pattern) => {
                !gone.contains(&Topic { kind: TopicKind::Pattern, name: pattern.clone() })
            }
            None => !gone.contains(&letter.message.topic),
        });
    }

    fn take(&mut self) -> Option<Delivery> {
        self.mailbox.take()
    }

    fn is_cut_off(&self) -> bool {
        self.mailbox.is_cut()
    }

    fn wake(&self, waker: &Waker) {
        self.mailbox.keep_waker(waker);
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut state = self.hub.0.borrow_mut();
        state.mailboxes.remove(&self.number);
        self.mailbox.cut();
        state.leaving.push((self.number, std::mem::take(&mut self.topics).into_iter()));
        if state.changes < TURN_TOPICS {
            state.strike_leaving();
        }
        state.wake();
    }
}
