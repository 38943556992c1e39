//! Delivers messages to the queues of this node's subscribers and answers `PUBSUB` queries, with a
//! bounded amount of work per event loop iteration.
//!
//! Once the iteration's budget is exhausted, messages wait in a queue. A message also waits there
//! while a worker thread searches for its subscribers, if that search is too long for the event
//! loop. Later messages wait behind it, which preserves their order.

use std::collections::VecDeque;
use std::ops::Bound;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use quorate_api::buffers::Charge;
use quorate_api::channels::{PubSubQuery, PubSubReply};
use quorate_api::{Delivery, Error, Message, Topic, TopicKind};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::tasks::Job;
use quorate_keyspace::WorkUnits;
use tokio::sync::oneshot;

use super::directory::{
    CostCallback, SubscriberMatches, TopicDirectory, count_reply, lookup_steps,
};
use super::feed::OutgoingFeed;
use super::gaps::MessageKind;
use super::hub::{Hub, State};

/// The work budget of one event loop iteration, in steps of about a nanosecond. Local messages,
/// other members' messages and `PUBSUB` queries each have their own budget, so that none starves
/// the others. When a budget is exhausted, other tasks run and subscribers can read.
pub(super) const ITERATION_STEPS: usize = 1024 * 1024;
/// The maximum cost of a subscription search on the event loop. A longer search is aborted and
/// restarted on the worker thread.
pub(super) const SEARCH_STEPS_MAX: usize = ITERATION_STEPS / 4;
/// The cost of adding a message to one subscriber's queue, or of forwarding it to the other
/// members.
const COPY_STEPS: usize = 256;
/// The cost of examining one subscriber's queue when searching for the slowest subscriber.
const MAILBOX_STEPS: usize = 16;

fn budget(steps: usize) -> usize {
    if planted::is(PlantedBug::NoBudget) { usize::MAX / 2 } else { steps }
}

/// A callback that forwards a message published on this node to the other members.
pub(super) type ForwardFn<'a> = &'a dyn Fn(&Message, &mut OutgoingFeed);

/// Where a message was published. Only local messages are forwarded to the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Local,
    /// The message was published on another member. Keyspace notifications also use this variant,
    /// because every member generates its own and must not forward them.
    Remote,
}

#[derive(Debug)]
enum Stage {
    New,
    Searching(oneshot::Receiver<SubscriberMatches>),
    Copying(FanOut),
}

#[derive(Debug)]
struct FanOut {
    found: SubscriberMatches,
    /// The copy of the message that all subscribers share. It is created for the first subscriber.
    shared: Option<Rc<Message>>,
    /// The number of matching topics whose subscribers have all received the message. The channel
    /// is processed first, then each matching pattern.
    topics_done: usize,
    /// The ID of the last subscriber of the current topic that has received the message.
    last_subscriber: u64,
}

/// A published message that has not yet been delivered to all local subscribers.
#[derive(Debug)]
struct Publication {
    message: Message,
    origin: Origin,
    stage: Stage,
    publisher: Option<Publisher>,
}

/// Sends the number of receivers to the client that is waiting for the reply to `PUBLISH`.
pub(super) type Publisher = oneshot::Sender<Result<usize, Error>>;

/// Creates a deferred reply to `PUBLISH`, and the sender that completes the reply with the number
/// of receivers.
pub(super) fn later_reply() -> (Publisher, PubSubReply) {
    let (publisher, count): (Publisher, _) = oneshot::channel();
    let stopped = |_| Error::unknown("the node stopped while delivering the message");
    let reply = async move { count.await.map_err(stopped)?.map(count_reply) };
    (publisher, PubSubReply::Later(Box::pin(reply)))
}

/// Returns the error for a message that no queue has space for.
pub(super) fn overloaded() -> Error {
    Error::Overloaded {
        reason: "messages are published faster than this node can deliver them".into(),
    }
}

/// A queue of undelivered messages. Local and remote messages have separate queues.
#[derive(Debug, Default)]
pub(super) struct Queue {
    publications: VecDeque<(Publication, Charge)>,
    bytes: usize,
    /// The work spent on this queue's messages since the last event loop iteration.
    pub(super) steps: usize,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.publications.is_empty()
    }
}

/// Runs `search` on the current thread and adds its cost to `steps`. Returns `None` if the search
/// would exceed [`SEARCH_STEPS_MAX`].
fn search_inline<T>(
    steps: &mut usize,
    search: impl FnOnce(CostCallback<'_>) -> Option<T>,
) -> Option<T> {
    let end = *steps + budget(SEARCH_STEPS_MAX);
    search(&mut |cost| {
        if cost > end - *steps {
            return None;
        }
        *steps += cost;
        Some(())
    })
}

impl State {
    fn queue(&mut self, origin: Origin) -> &mut Queue {
        match origin {
            Origin::Local => &mut self.published,
            Origin::Remote => &mut self.arrived,
        }
    }

    /// Returns whether the queue of `origin` and the buffer pool have space for `message`.
    pub(super) fn has_space(&mut self, origin: Origin, message: &Message) -> bool {
        let (queued, added) = (self.queue(origin).bytes, message.weight());
        queued == 0
            || (queued + added <= self.queued.pool().queue_limit()
                && self.queued.check_reply(added).is_ok())
    }

    fn push(&mut self, publication: Publication) {
        let charge = self.queued.charge(publication.message.weight());
        let queue = self.queue(publication.origin);
        queue.bytes += charge.bytes();
        queue.publications.push_back((publication, charge));
    }

    /// Queues `message` for this node's subscribers only.
    pub(super) fn push_remote(&mut self, message: Message) {
        let origin = Origin::Remote;
        self.push(Publication { message, origin, stage: Stage::New, publisher: None });
    }

    /// Queues `messages` for this node's subscribers until the queue is full. Returns how many were
    /// queued, and whether one did not fit.
    pub(super) fn push_all_remote(
        &mut self,
        messages: impl IntoIterator<Item = Message>,
    ) -> (u64, bool) {
        let mut count = 0;
        for message in messages {
            if !self.has_space(Origin::Remote, &message) {
                return (count, true);
            }
            self.push_remote(message);
            count += 1;
        }
        (count, false)
    }

    /// Queues a client's message behind the other messages that were published on this node.
    pub(super) fn push_local(&mut self, message: Message, publisher: Publisher) {
        if !self.has_space(Origin::Local, &message) {
            self.queued.note_refusal();
            return drop(publisher.send(Err(overloaded())));
        }
        let (origin, publisher) = (Origin::Local, Some(publisher));
        self.push(Publication { message, origin, stage: Stage::New, publisher });
        self.wake();
    }

    /// Queues `search` for the worker thread. The search is aborted if the returned receiver is
    /// dropped.
    fn search_on_worker<T: Send + 'static>(
        &mut self,
        search: impl FnOnce(CostCallback<'_>) -> Option<T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.jobs.push(Box::new(move || {
            if let Some(found) = search(&mut |_| (!sender.is_closed()).then_some(())) {
                drop(sender.send(found));
            }
        }));
        self.wake();
        receiver
    }

    /// Continues the delivery of a message, and returns the number of receivers once it is
    /// complete. `Pending` means that the work budget is exhausted, or that the worker thread is
    /// still searching for subscribers and will wake `cx`.
    fn advance(
        &mut self,
        publication: &mut Publication,
        steps: &mut usize,
        forward: ForwardFn<'_>,
        cx: &mut Context<'_>,
    ) -> Poll<usize> {
        while *steps < budget(ITERATION_STEPS) {
            let found = match &mut publication.stage {
                Stage::New => {
                    *steps += COPY_STEPS;
                    if publication.origin == Origin::Local {
                        forward(&publication.message, &mut self.feed);
                    }
                    let own =
                        (publication.origin == Origin::Remote).then(|| self.directory.only_own());
                    let directory = own.as_ref().unwrap_or(&self.directory);
                    let topic = &publication.message.topic;
                    let Some(found) = search_inline(steps, |spend| directory.find(topic, spend))
                    else {
                        let directory = directory.clone();
                        let topic = topic.clone();
                        let search = move |spend: CostCallback<'_>| directory.find(&topic, spend);
                        publication.stage = Stage::Searching(self.search_on_worker(search));
                        continue;
                    };
                    found
                }
                // The result is only missing if the worker thread has dropped the job at shutdown.
                Stage::Searching(found) => ready!(Pin::new(found).poll(cx)).unwrap_or_default(),
                Stage::Copying(copying) => {
                    return self.copy(&mut publication.message, copying, steps);
                }
            };
            publication.stage =
                Stage::Copying(FanOut { found, shared: None, topics_done: 0, last_subscriber: 0 });
        }
        Poll::Pending
    }

    /// Adds a message to the queues of its remaining subscribers, until the work budget is
    /// exhausted. Returns the number of receivers once all local subscribers have the message.
    /// Moves the payload out of `message`, because a first clone would allocate.
    fn copy(&self, message: &mut Message, copying: &mut FanOut, steps: &mut usize) -> Poll<usize> {
        let FanOut { found, shared, topics_done, last_subscriber } = copying;
        while *topics_done <= found.patterns.len() && *steps < budget(ITERATION_STEPS) {
            let pattern = topics_done.checked_sub(1).and_then(|at| found.patterns.get(at));
            let topic = pattern.map(|name| Topic { kind: TopicKind::Pattern, name: name.clone() });
            *steps += pattern.map_or(0, |name| lookup_steps(name));
            let subscribers = self.topic_subscribers.get(topic.as_ref().unwrap_or(&message.topic));
            let later = (Bound::Excluded(*last_subscriber), Bound::Unbounded);
            for (id, mailbox) in subscribers.into_iter().flat_map(|all| all.range(later)) {
                let message = shared.get_or_insert_with(|| {
                    let payload = std::mem::take(&mut message.payload);
                    Rc::new(self.unread.track(Message { topic: message.topic.clone(), payload }))
                });
                mailbox.push(Delivery { message: Rc::clone(message), pattern: pattern.cloned() });
                *last_subscriber = *id;
                *steps += COPY_STEPS;
                if *steps >= budget(ITERATION_STEPS) {
                    return Poll::Pending;
                }
            }
            *topics_done += 1;
            *last_subscriber = 0;
        }
        if *topics_done <= found.patterns.len() {
            return Poll::Pending;
        }
        if shared.take().is_some() && self.unread.is_over_limit(0) {
            *steps += self.mailboxes.len() * MAILBOX_STEPS;
            self.disconnect_slowest();
        }
        Poll::Ready(found.count)
    }

    /// Disconnects the subscriber with the most unread bytes, unless already disconnected
    /// subscribers are about to free enough memory.
    fn disconnect_slowest(&self) {
        let (disconnected, connected): (Vec<_>, Vec<_>) =
            self.mailboxes.values().partition(|mailbox| mailbox.is_disconnected());
        if self.unread.is_over_limit(disconnected.iter().map(|mailbox| mailbox.bytes()).sum())
            && let Some(slowest) = connected.into_iter().max_by_key(|mailbox| mailbox.bytes())
        {
            slowest.disconnect();
            self.unread.0.note_refusal();
        }
    }

    /// Delivers the queued messages of `origin`. Returns true if the work budget is exhausted
    /// before the queue is empty.
    fn deliver_queued(
        &mut self,
        origin: Origin,
        forward: ForwardFn<'_>,
        cx: &mut Context<'_>,
    ) -> bool {
        let mut queue = std::mem::take(self.queue(origin));
        queue.steps = 0;
        while let Some((publication, charge)) = queue.publications.front_mut()
            && let Poll::Ready(count) = self.advance(publication, &mut queue.steps, forward, cx)
        {
            queue.bytes -= charge.bytes();
            // The send fails if the publisher has disconnected, which is harmless.
            let _sent = publication.publisher.take().map(|publisher| publisher.send(Ok(count)));
            queue.publications.pop_front();
        }
        let has_more = !queue.publications.is_empty() && queue.steps >= budget(ITERATION_STEPS);
        if queue.publications.is_empty() {
            queue.publications.shrink_to(1024);
        }
        *self.queue(origin) = queue;
        has_more
    }
}

impl Hub {
    /// Publishes a message from this node. The reply is the number of receivers in the whole
    /// cluster.
    pub(super) fn send(&self, message: Message, forward: ForwardFn<'_>) -> PubSubReply {
        let mut state = self.0.borrow_mut();
        if state.feed.is_closed {
            return PubSubReply::Now(Err(Error::not_applied("this node is shutting down")));
        }
        let mut publication =
            Publication { message, origin: Origin::Local, stage: Stage::New, publisher: None };
        if state.published.publications.is_empty() {
            // A no-op waker is enough: if the message has to wait, the event loop polls it again.
            let mut steps = state.published.steps;
            let mut cx = Context::from_waker(Waker::noop());
            let delivered = state.advance(&mut publication, &mut steps, forward, &mut cx);
            state.published.steps = steps;
            if state.feed.needs_flush() {
                state.wake();
            }
            if let Poll::Ready(count) = delivered {
                return PubSubReply::Now(Ok(count_reply(count)));
            }
        } else if !state.has_space(Origin::Local, &publication.message) {
            state.queued.note_refusal();
            return PubSubReply::Now(Err(overloaded()));
        }
        let (publisher, reply) = later_reply();
        publication.publisher = Some(publisher);
        state.push(publication);
        state.wake();
        reply
    }

    /// Queues `messages` for this node's subscribers only. If the queue is full, instead
    /// disconnects the subscribers that expect messages of the kind `traffic`.
    pub(super) fn enqueue(
        &self,
        messages: impl IntoIterator<Item = Message>,
        traffic: MessageKind,
    ) {
        let mut state = self.0.borrow_mut();
        if let (_, true) = state.push_all_remote(messages) {
            state.queued.note_refusal();
            state.disconnect(traffic, None, "messages arrive too fast to be delivered");
        }
    }

    /// Returns the pub/sub work done since the budgets were last reset, in records, the unit in
    /// which the event loop counts work. Each delivery and each subscription change counts as one
    /// record.
    pub(crate) fn spent(&self) -> WorkUnits {
        let state = self.0.borrow();
        let steps = state.published.steps + state.arrived.steps + state.inquiry_steps;
        let records = (steps / COPY_STEPS + state.changes) as u64;
        WorkUnits { records, excess: records }
    }

    /// Resets the work budgets for a new event loop iteration, and delivers queued messages.
    /// Returns true if messages remain because a budget is exhausted.
    pub(super) fn deliver_queued(&self, forward: ForwardFn<'_>, cx: &mut Context<'_>) -> bool {
        let mut state = self.0.borrow_mut();
        state.inquiry_steps = 0;
        state.deliver_queued(Origin::Local, forward, cx)
            | state.deliver_queued(Origin::Remote, forward, cx)
    }

    pub(super) fn inquire(&self, pubsub_query: PubSubQuery) -> PubSubReply {
        let State { directory, inquiry_steps, .. } = &mut *self.0.borrow_mut();
        if *inquiry_steps < budget(ITERATION_STEPS)
            && let Some(reply) =
                search_inline(inquiry_steps, |spend| directory.answer(&pubsub_query, spend))
        {
            return PubSubReply::Now(Ok(reply));
        }
        // The search starts only when the future is awaited, so each client has at most one search
        // on the worker thread.
        let hub = self.clone();
        PubSubReply::Later(Box::pin(async move {
            let directory = hub.directory();
            let search = move |spend: CostCallback<'_>| directory.answer(&pubsub_query, spend);
            let reply = hub.0.borrow_mut().search_on_worker(search);
            reply.await.map_err(|_| Error::not_applied("the node has stopped"))
        }))
    }

    pub(super) fn directory(&self) -> TopicDirectory {
        let State { root, directory, .. } = &*self.0.borrow();
        root.as_ref().map_or_else(|| directory.clone(), |root| root.lock().directory.clone())
    }

    /// Removes and returns the searches that are waiting to be submitted to the worker thread.
    pub(super) fn take_jobs(&self) -> Vec<Job> {
        std::mem::take(&mut self.0.borrow_mut().jobs)
    }
}
