//! The subscriptions: this node's subscribers with their mailboxes, and the counts of the other
//! members.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_set};
use std::rc::Rc;
use std::task::Waker;

use bytes::Bytes;
use quorate_api::limits::{MESSAGE_BYTES_MAX, SUBSCRIPTION_BYTES_MAX};
use quorate_api::{Delivery, Error, Message, Subscriber, Topic, TopicCounts, TopicKind};
use quorate_consensus::NodeId;
use quorate_env::Mono;
use quorate_keyspace::glob;

use super::losses::Losses;
use super::mailbox::{SubscriberQueue, UnreadBytes};
use quorate_replica::Listeners;

/// Memory that a subscription takes beside its name.
const SUBSCRIPTION_BYTES: usize = 256;
/// Copies of messages that are delivered in one turn. Then other tasks run, and subscribers read.
const COPIES_MAX: usize = 4 * 1024;
/// Subscriptions of closed connections that are removed at once, in about as long.
const STRUCK_MAX: usize = 512;

/// The subscribers of one topic.
#[derive(Debug, Default)]
struct Audience {
    here: BTreeMap<u64, Rc<SubscriberQueue>>,
    elsewhere: BTreeMap<NodeId, usize>,
}

#[derive(Debug, Default)]
struct State {
    audiences: BTreeMap<Topic, Audience>,
    mailboxes: BTreeMap<u64, Rc<SubscriberQueue>>,
    /// Subscribers that have gone, with their topics that are not removed yet. These still count
    /// in `subscription_bytes`.
    leaving: Vec<(u64, btree_set::IntoIter<Topic>)>,
    last_number: u64,
    counts: TopicCounts,
    subscription_bytes: usize,
    waiting: UnreadBytes,
    /// Messages of other members that are not delivered yet.
    arrived: VecDeque<Message>,
    arrived_bytes: usize,
    /// Topics whose number of subscribers here has changed since the other members were told.
    changed: BTreeSet<Topic>,
    /// Members that need the list of all topics.
    newcomers: BTreeSet<NodeId>,
    /// Members that have missed news because the link was full.
    uninformed: BTreeSet<NodeId>,
    /// Messages that were dropped.
    losses: Losses,
    /// Members that can't be reached: their subscribers don't count.
    absent: BTreeSet<NodeId>,
    /// Wakes the node's loop.
    waker: Option<Waker>,
}

/// A node has one hub, which its loop and its connections share.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hub(Rc<RefCell<State>>);

/// Changes of subscriptions for the other members.
#[derive(Debug, Default)]
pub(super) struct News {
    /// Topics and how many subscribers they have here now.
    pub(super) changes: Vec<(Topic, usize)>,
    /// Members that get all topics instead.
    pub(super) newcomers: BTreeSet<NodeId>,
}

impl Audience {
    fn is_empty(&self) -> bool {
        self.here.is_empty() && self.elsewhere.is_empty()
    }

    fn len(&self, absent: &BTreeSet<NodeId>) -> usize {
        let present = self.elsewhere.iter().filter(|(node, _)| !absent.contains(node));
        self.here.len() + present.map(|(_, count)| count).sum::<usize>()
    }
}

impl State {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// The audiences of a message: that of its channel, and those of patterns with the pattern.
    fn audiences_of(&self, topic: &Topic) -> impl Iterator<Item = (Option<&Bytes>, &Audience)> {
        let named = self.audiences.get(topic).map(|audience| (None, audience));
        let name = (topic.kind == TopicKind::Channel).then(|| topic.name.clone());
        let matching = name.into_iter().flat_map(|name| {
            let patterns = self.of_kind(TopicKind::Pattern);
            patterns.filter(move |(pattern, _)| glob::matches(&pattern.name, &name))
        });
        named.into_iter().chain(matching.map(|(pattern, audience)| (Some(&pattern.name), audience)))
    }

    fn of_kind(&self, kind: TopicKind) -> impl Iterator<Item = (&Topic, &Audience)> {
        let first = Topic { kind, name: Bytes::new() };
        self.audiences.range(first..).take_while(move |(topic, _)| topic.kind == kind)
    }

    /// Puts a message into the mailboxes of this node. Returns how many, and how many subscribers
    /// there are elsewhere.
    fn deliver(&self, message: Message) -> (usize, usize) {
        let audiences: Vec<_> = self.audiences_of(&message.topic).collect();
        let everybody: usize = audiences.iter().map(|(_, all)| all.len(&self.absent)).sum();
        let copies: usize = audiences.iter().map(|(_, audience)| audience.here.len()).sum();
        if copies == 0 {
            return (0, everybody);
        }
        let message = Rc::new(self.waiting.weigh(message));
        for (pattern, audience) in audiences {
            for mailbox in audience.here.values() {
                let pattern = pattern.cloned();
                mailbox.put(Delivery { message: Rc::clone(&message), pattern });
            }
        }
        if self.waiting.is_too_much(0) {
            self.cut_slowest();
        }
        (copies, everybody - copies)
    }

    /// Disconnects the subscriber with the most unread bytes, unless those that were disconnected
    /// before will free enough.
    fn cut_slowest(&self) {
        let (gone, others): (Vec<_>, Vec<_>) =
            self.mailboxes.values().partition(|mailbox| mailbox.is_cut());
        if self.waiting.is_too_much(gone.iter().map(|mailbox| mailbox.bytes()).sum())
            && let Some(slowest) = others.into_iter().max_by_key(|mailbox| mailbox.bytes())
        {
            slowest.cut();
        }
    }

    fn enrol(&mut self, topic: &Topic, number: u64, mailbox: &Rc<SubscriberQueue>) {
        let audience = self.audiences.entry(topic.clone()).or_default();
        let is_first = audience.here.is_empty();
        audience.here.insert(number, Rc::clone(mailbox));
        if is_first {
            *self.counts.of(topic.kind) += 1;
        }
        self.subscription_bytes += cost(topic);
        self.changed.insert(topic.clone());
        self.wake();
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
        if audience.here.remove(&number).is_none() {
            return;
        }
        let was_last = audience.here.is_empty();
        if audience.is_empty() {
            self.audiences.remove(topic);
        }
        if was_last {
            *self.counts.of(topic.kind) -= 1;
        }
        self.subscription_bytes -= cost(topic);
        self.changed.insert(topic.clone());
        self.wake();
    }
}

fn cost(topic: &Topic) -> usize {
    topic.name.len() + SUBSCRIPTION_BYTES
}

impl Listeners for Hub {
    fn count(&self, topic: &Topic) -> usize {
        let state = self.0.borrow();
        state.audiences_of(topic).map(|(_, audience)| audience.len(&state.absent)).sum()
    }

    fn frozen(&self) -> Box<dyn Fn(&Topic) -> usize + Send> {
        let state = self.0.borrow();
        let all = state.audiences.iter();
        let all: Vec<_> =
            all.map(|(topic, audience)| (topic.clone(), audience.len(&state.absent))).collect();
        Box::new(move |asked| {
            let hears = |topic: &Topic| match (topic.kind, asked.kind) {
                (TopicKind::Pattern, TopicKind::Channel) => glob::matches(&topic.name, &asked.name),
                _ => topic == asked,
            };
            all.iter().filter(|(topic, _)| hears(topic)).map(|(_, count)| count).sum()
        })
    }
}

impl Hub {
    /// Hands a message of this node out. Returns how many subscribers it has in the cluster.
    pub(super) fn publish(&self, message: Message) -> usize {
        let (here, elsewhere) = self.0.borrow().deliver(message);
        here + elsewhere
    }

    /// Another member has published a message.
    pub(super) fn arrive(&self, message: Message) {
        let mut state = self.0.borrow_mut();
        let bytes = message.weight();
        if state.arrived_bytes > 0 && state.arrived_bytes + bytes > MESSAGE_BYTES_MAX {
            state.losses.add(None);
            return;
        }
        state.arrived_bytes += bytes;
        state.arrived.push_back(message);
    }

    /// Delivers as many arrived messages as one turn allows; true if more are left.
    pub(super) fn hand_out(&self) -> bool {
        let mut state = self.0.borrow_mut();
        let mut copies = 0;
        while copies < COPIES_MAX {
            let Some(message) = state.arrived.pop_front() else { return false };
            state.arrived_bytes -= message.weight();
            copies += state.deliver(message).0 + 1;
        }
        !state.arrived.is_empty()
    }

    /// Removes as many subscriptions of closed connections as one turn may; true when more are
    /// left.
    pub(super) fn remove_leaving(&self) -> bool {
        let mut state = self.0.borrow_mut();
        // The caller is the loop. Woken at once, it would go on before any socket is read.
        let waker = state.waker.take();
        state.strike_leaving();
        state.waker = waker;
        !state.leaving.is_empty()
    }

    pub(super) fn enter(&self) -> Box<dyn Subscriber> {
        let mut state = self.0.borrow_mut();
        state.last_number += 1;
        let (number, mailbox) =
            (state.last_number, Rc::new(SubscriberQueue::new(state.waiting.clone())));
        state.mailboxes.insert(number, Rc::clone(&mailbox));
        Box::new(Listener { hub: self.clone(), number, mailbox, topics: BTreeSet::new() })
    }

    /// True when this node has a subscriber.
    pub(super) fn has_subscribers(&self) -> bool {
        !self.0.borrow().mailboxes.is_empty()
    }

    pub(super) fn subscribers(&self, topic: &Topic) -> usize {
        let state = self.0.borrow();
        state.audiences.get(topic).map_or(0, |audience| audience.len(&state.absent))
    }

    pub(super) fn topics(&self, kind: TopicKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        let state = self.0.borrow();
        let pattern = pattern.map(glob::Pattern::new);
        let fits = |name: &Bytes| pattern.as_ref().is_none_or(|pattern| pattern.matches(name));
        let heard = state.of_kind(kind).filter(|(_, audience)| audience.len(&state.absent) > 0);
        heard.map(|(topic, _)| &topic.name).filter(|name| fits(name)).cloned().collect()
    }

    pub(super) fn counts(&self) -> TopicCounts {
        self.0.borrow().counts
    }

    /// A member has connected, and needs all topics.
    pub(crate) fn meet(&self, node: NodeId) {
        let mut state = self.0.borrow_mut();
        state.absent.remove(&node);
        state.newcomers.insert(node);
        state.wake();
    }

    /// A member has missed changes. It gets all topics when its link has room.
    pub(super) fn owe_news(&self, node: NodeId) {
        self.0.borrow_mut().uninformed.insert(node);
    }

    /// Queues all topics for the members that have missed changes, if their links have room now.
    pub(super) fn repeat_news(&self, has_room: impl Fn(NodeId) -> bool) {
        let mut state = self.0.borrow_mut();
        let ready: Vec<_> = state.uninformed.extract_if(.., |node| has_room(*node)).collect();
        if !ready.is_empty() {
            state.newcomers.extend(ready);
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

    /// A member can't be reached.
    pub(crate) fn miss(&self, node: NodeId) {
        self.0.borrow_mut().absent.insert(node);
    }

    /// Keeps these members, and forgets the others, which have left.
    pub(crate) fn keep(&self, is_member: impl Fn(NodeId) -> bool) {
        let mut state = self.0.borrow_mut();
        state.absent.retain(|node| is_member(*node));
        state.newcomers.retain(|node| is_member(*node));
        state.uninformed.retain(|node| is_member(*node));
        state.audiences.retain(|_, audience| {
            audience.elsewhere.retain(|node, _| is_member(*node));
            !audience.is_empty()
        });
    }

    /// The changes that were not sent yet. `waker` is woken when there are more.
    pub(super) fn news(&self, waker: &Waker) -> News {
        let mut state = self.0.borrow_mut();
        if state.waker.is_none() {
            state.waker = Some(waker.clone());
        }
        let changed = std::mem::take(&mut state.changed);
        let here = |topic: Topic| {
            let count = state.audiences.get(&topic).map_or(0, |audience| audience.here.len());
            (topic, count)
        };
        let changes = changed.into_iter().map(here).collect();
        News { changes, newcomers: std::mem::take(&mut state.newcomers) }
    }

    /// All topics that have subscribers here.
    pub(super) fn all(&self) -> Vec<(Topic, usize)> {
        let state = self.0.borrow();
        let heard = state.audiences.iter().filter(|(_, audience)| !audience.here.is_empty());
        heard.map(|(topic, audience)| (topic.clone(), audience.here.len())).collect()
    }

    /// Sets a member's subscriber counts. With `is_first` they replace all earlier ones.
    pub(super) fn hear(&self, node: NodeId, is_first: bool, changes: Vec<(Topic, usize)>) {
        let mut state = self.0.borrow_mut();
        if is_first {
            state.audiences.retain(|_, audience| {
                audience.elsewhere.remove(&node);
                !audience.is_empty()
            });
        }
        for (topic, count) in changes {
            if count > 0 {
                state.audiences.entry(topic).or_default().elsewhere.insert(node, count);
            } else if let Some(audience) = state.audiences.get_mut(&topic) {
                audience.elsewhere.remove(&node);
                if audience.is_empty() {
                    state.audiences.remove(&topic);
                }
            }
        }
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
        state.strike_leaving();
    }
}
