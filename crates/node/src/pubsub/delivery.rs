//! Takes messages to the mailboxes of this node, and answers inquiries, with a bounded amount of
//! work between two turns of the loop.
//!
//! Once the turn's steps are used up, a message waits in a queue. A message whose search is too
//! long for the loop waits there while a lane searches. Later messages wait behind it, so that the
//! order holds.

use std::collections::VecDeque;
use std::ops::Bound;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use quorate_api::channels::{Inquiry, Told};
use quorate_api::limits::MESSAGE_BYTES_MAX;
use quorate_api::{Delivery, Error, Message, Topic, TopicKind};
use quorate_consensus::planted::{self, Planted};
use quorate_env::tasks::Job;
use quorate_keyspace::Spent;
use tokio::sync::oneshot;

use super::directory::{Directory, Found, Spend, lookup_steps, number};
use super::hub::{Hub, State};
use super::losses::Losses;

/// The steps allowed between two turns. This node's messages, other members' messages and inquiries
/// each get this many, so that none starves another. When they are used up, other tasks run, and
/// subscribers read.
pub(super) const TURN_STEPS: usize = 1024 * 1024;
/// The most steps of a search on the loop. A longer search starts anew on the lane.
pub(super) const SEARCH_STEPS_MAX: usize = TURN_STEPS / 4;
/// The steps for putting a message into a mailbox, or onto the links.
const COPY_STEPS: usize = 256;
/// The steps for looking at a mailbox, in the search for the slowest subscriber.
const MAILBOX_STEPS: usize = 16;

fn allowed(steps: usize) -> usize {
    if planted::is(Planted::NoBudget) { usize::MAX / 2 } else { steps }
}

/// Sends a message of this node to the other members.
pub(super) type Spread<'a> = &'a dyn Fn(&Message, &mut Losses);

/// Where a message was published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Here,
    /// On another member. Keyspace notifications count as such too, because each member makes its
    /// own and must not send them on.
    Elsewhere,
}

#[derive(Debug)]
enum Stage {
    New,
    Searching(oneshot::Receiver<Found>),
    Copying(Copying),
}

#[derive(Debug)]
struct Copying {
    found: Found,
    /// The message that all subscribers share. It is made when the first one gets it.
    shared: Option<Rc<Message>>,
    /// How many topics are done. The channel comes first, then the patterns.
    topics: usize,
    /// The last subscriber of the current topic that has got the message.
    subscriber: u64,
}

/// A message on its way.
#[derive(Debug)]
struct Post {
    message: Message,
    origin: Origin,
    stage: Stage,
    /// Tells the publisher the number of subscribers.
    publisher: Option<oneshot::Sender<usize>>,
}

/// Messages of one origin that are not delivered yet.
#[derive(Debug, Default)]
pub(super) struct Queue {
    posts: VecDeque<Post>,
    bytes: usize,
    /// The work since the last turn.
    pub(super) steps: usize,
}

impl Queue {
    fn has_space(&self, message: &Message) -> bool {
        self.bytes == 0 || self.bytes + message.weight() <= MESSAGE_BYTES_MAX
    }

    fn push(&mut self, post: Post) {
        self.bytes += post.message.weight();
        self.posts.push_back(post);
    }
}

/// Searches on the loop, unless that is too much work.
fn search_here<T>(steps: &mut usize, search: impl FnOnce(Spend<'_>) -> Option<T>) -> Option<T> {
    let end = *steps + allowed(SEARCH_STEPS_MAX);
    search(&mut |more| (more <= end - *steps).then(|| *steps += more))
}

impl State {
    fn queue(&mut self, origin: Origin) -> &mut Queue {
        match origin {
            Origin::Here => &mut self.published,
            Origin::Elsewhere => &mut self.arrived,
        }
    }

    /// Queues `search` for the lane. The search gives up once nobody waits for its result.
    fn search_elsewhere<T: Send + 'static>(
        &mut self,
        search: impl FnOnce(Spend<'_>) -> Option<T> + Send + 'static,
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

    /// Works on a message until it is delivered, and returns its subscribers. `Pending` means that
    /// the steps are used up, or that `cx` will be woken.
    fn advance(
        &mut self,
        post: &mut Post,
        steps: &mut usize,
        spread: Spread<'_>,
        cx: &mut Context<'_>,
    ) -> Poll<usize> {
        while *steps < allowed(TURN_STEPS) {
            let found = match &mut post.stage {
                Stage::New => {
                    *steps += COPY_STEPS;
                    if post.origin == Origin::Here {
                        spread(&post.message, &mut self.losses);
                    }
                    let own = (post.origin == Origin::Elsewhere).then(|| self.directory.only_own());
                    let (directory, topic) =
                        (own.as_ref().unwrap_or(&self.directory), &post.message.topic);
                    let Some(found) = search_here(steps, |spend| directory.find(topic, spend))
                    else {
                        let (directory, topic) = (directory.clone(), topic.clone());
                        let search = move |spend: Spend<'_>| directory.find(&topic, spend);
                        post.stage = Stage::Searching(self.search_elsewhere(search));
                        continue;
                    };
                    found
                }
                // The lane drops its jobs only when the node ends.
                Stage::Searching(found) => ready!(Pin::new(found).poll(cx)).unwrap_or_default(),
                Stage::Copying(copying) => return self.copy(&post.message, copying, steps),
            };
            post.stage = Stage::Copying(Copying { found, shared: None, topics: 0, subscriber: 0 });
        }
        Poll::Pending
    }

    /// Puts a message into the next mailboxes.
    fn copy(&self, message: &Message, copying: &mut Copying, steps: &mut usize) -> Poll<usize> {
        let Copying { found, shared, topics, subscriber } = copying;
        while *topics <= found.patterns.len() && *steps < allowed(TURN_STEPS) {
            let pattern = topics.checked_sub(1).and_then(|at| found.patterns.get(at));
            let topic = pattern.map(|name| Topic { kind: TopicKind::Pattern, name: name.clone() });
            *steps += pattern.map_or(0, |name| lookup_steps(name));
            let audience = self.audiences.get(topic.as_ref().unwrap_or(&message.topic));
            let later = (Bound::Excluded(*subscriber), Bound::Unbounded);
            for (number, mailbox) in audience.into_iter().flat_map(|all| all.range(later)) {
                let message =
                    shared.get_or_insert_with(|| Rc::new(self.waiting.weigh(message.clone())));
                mailbox.put(Delivery { message: Rc::clone(message), pattern: pattern.cloned() });
                (*subscriber, *steps) = (*number, *steps + COPY_STEPS);
                if *steps >= allowed(TURN_STEPS) {
                    return Poll::Pending;
                }
            }
            (*topics, *subscriber) = (*topics + 1, 0);
        }
        if *topics <= found.patterns.len() {
            return Poll::Pending;
        }
        if shared.take().is_some() && self.waiting.is_too_much(0) {
            *steps += self.mailboxes.len() * MAILBOX_STEPS;
            self.cut_slowest();
        }
        Poll::Ready(found.count)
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

    /// Delivers from a queue; true if its steps are used up before it is empty.
    fn hand_out(&mut self, origin: Origin, spread: Spread<'_>, cx: &mut Context<'_>) -> bool {
        let mut queue = std::mem::take(self.queue(origin));
        queue.steps = 0;
        while let Some(post) = queue.posts.front_mut()
            && let Poll::Ready(count) = self.advance(post, &mut queue.steps, spread, cx)
        {
            queue.bytes -= post.message.weight();
            // A publisher that has gone needs no count.
            let _told = post.publisher.take().map(|publisher| publisher.send(count));
            queue.posts.pop_front();
        }
        let has_more = !queue.posts.is_empty() && queue.steps >= allowed(TURN_STEPS);
        if queue.posts.is_empty() {
            queue.posts.shrink_to(1024);
        }
        *self.queue(origin) = queue;
        has_more
    }
}

impl Hub {
    /// Publishes a message of this node. The answer is the number of subscribers in the cluster.
    pub(super) fn send(&self, message: Message, spread: Spread<'_>) -> Told {
        let mut state = self.0.borrow_mut();
        let mut post = Post { message, origin: Origin::Here, stage: Stage::New, publisher: None };
        if state.published.posts.is_empty() {
            // A no-op waker is enough: if the message has to wait, the loop polls it again.
            let (mut steps, mut cx) = (state.published.steps, Context::from_waker(Waker::noop()));
            let delivered = state.advance(&mut post, &mut steps, spread, &mut cx);
            state.published.steps = steps;
            if let Poll::Ready(count) = delivered {
                return Told::Now(Ok(number(count)));
            }
        } else if !state.published.has_space(&post.message) {
            let reason = "messages are published faster than this node can deliver them".into();
            return Told::Now(Err(Error::Overloaded { reason }));
        }
        let (publisher, count) = oneshot::channel();
        post.publisher = Some(publisher);
        state.published.push(post);
        state.wake();
        let stopped = |_| Error::unknown("the node has stopped while it delivered the message");
        Told::Later(Box::pin(async move { count.await.map(number).map_err(stopped) }))
    }

    /// Queues a message for this node's subscribers only, or drops it if the queue is full.
    pub(super) fn arrive(&self, message: Message) {
        let mut state = self.0.borrow_mut();
        if !state.arrived.has_space(&message) {
            return state.losses.add(None);
        }
        let origin = Origin::Elsewhere;
        state.arrived.push(Post { message, origin, stage: Stage::New, publisher: None });
    }

    /// The work since the last turn began to deliver, in the unit of the loop's other work. A copy
    /// of a message and the change of a topic each count as a record.
    pub(crate) fn spent(&self) -> Spent {
        let state = self.0.borrow();
        let steps = state.published.steps + state.arrived.steps + state.inquiry_steps;
        let records = (steps / COPY_STEPS + state.changes) as u64;
        Spent { records, excess: records }
    }

    /// Starts a turn: delivers as many waiting messages as it allows. True if it could do more.
    pub(super) fn hand_out(&self, spread: Spread<'_>, cx: &mut Context<'_>) -> bool {
        let mut state = self.0.borrow_mut();
        state.inquiry_steps = 0;
        state.hand_out(Origin::Here, spread, cx) | state.hand_out(Origin::Elsewhere, spread, cx)
    }

    pub(super) fn inquire(&self, inquiry: Inquiry) -> Told {
        let State { directory, inquiry_steps, .. } = &mut *self.0.borrow_mut();
        if *inquiry_steps < allowed(TURN_STEPS)
            && let Some(reply) =
                search_here(inquiry_steps, |spend| directory.answer(&inquiry, spend))
        {
            return Told::Now(Ok(reply));
        }
        // The search begins when it is awaited, so that each client has one at a time on the lane.
        let hub = self.clone();
        Told::Later(Box::pin(async move {
            let directory = hub.directory();
            let search = move |spend: Spend<'_>| directory.answer(&inquiry, spend);
            let reply = hub.0.borrow_mut().search_elsewhere(search);
            reply.await.map_err(|_| Error::not_applied("the node has stopped"))
        }))
    }

    pub(super) fn directory(&self) -> Directory {
        let State { root, directory, .. } = &*self.0.borrow();
        root.as_ref().map_or_else(|| directory.clone(), |root| root.lock().directory.clone())
    }

    /// The searches for the lane.
    pub(super) fn take_jobs(&self) -> Vec<Job> {
        std::mem::take(&mut self.0.borrow_mut().jobs)
    }
}
