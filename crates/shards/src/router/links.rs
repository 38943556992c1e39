//! The root's end of the ways to the members: it gathers requests into batches, and sorts what
//! comes back by session.

use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use quorate_api::limits::PENDING_BYTES_MAX;
use quorate_api::scope::Scope;
use quorate_api::shards::ShardId;
use quorate_api::tracking::{Invalidation, Invalidations};
use quorate_api::{Call, Error, OwnedArgs, OwnedCall, Span};

use super::exchange::{
    Answered, Batch, Event, Exchange, Other, Request, SessionId, Waiting, weight_of,
    weight_of_transaction,
};
use super::group::{Group, Report};
use super::planted::swap_sets;

/// A batch of this weight is sent without waiting for the end of the turn.
pub(super) const BATCH_BYTES: usize = 256 * 1024;
/// The links share this many bytes of unanswered requests. Beyond it each still has an equal part
/// of as many, so that a shard that stands still can't stop the others.
pub(super) const QUEUED_BYTES_SHARED: usize = PENDING_BYTES_MAX / 2;
/// The memory of a request besides its arguments.
const REQUEST_BYTES: usize = size_of::<(SessionId, Request)>();
/// A session that is idle keeps space for so many answers of each member.
const ANSWERS_KEPT: usize = 64;

struct Link {
    exchange: Arc<Exchange>,
    /// The requests of this turn.
    batch: Batch,
    /// The member's thread has ended.
    is_over: bool,
}

impl Link {
    /// The weight of all requests that are not answered.
    #[inline]
    fn queued_bytes(&self) -> usize {
        let Exchange { queued_bytes, unanswered_bytes, .. } = &*self.exchange;
        let sent = queued_bytes.load(Ordering::Relaxed) + unanswered_bytes.load(Ordering::Relaxed);
        self.batch.weight + sent
    }

    fn send(&mut self) {
        if self.batch.requests.is_empty() {
            return;
        }
        self.exchange.queued_bytes.fetch_add(self.batch.weight, Ordering::Relaxed);
        self.exchange.change(|state| {
            let spare = state.spare.pop().unwrap_or_default();
            state.batches.push_back(std::mem::replace(&mut self.batch, spare));
            state.relay.take()
        });
    }
}

/// What has arrived for one session.
#[derive(Default)]
pub(super) struct Inbox {
    generation: u64,
    /// The answers of each member.
    answers: Vec<VecDeque<Answered>>,
    pub(super) waiting: Waiting,
    pub(super) invalidations: Weak<Invalidations>,
    /// The keys that its next submission reads for a cache.
    pub(super) tracked: Option<OwnedArgs>,
    waker: Option<Waker>,
}

impl Inbox {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

pub(super) struct Links {
    root: Rc<dyn Group>,
    links: Vec<Link>,
    inboxes: Vec<Inbox>,
    /// The places of the inboxes that have no session.
    free: Vec<usize>,
    /// Reused memory.
    events: Vec<(SessionId, Event)>,
    /// The task that sends the batches. It runs after all connections that are ready.
    sender: Option<Waker>,
}

/// The place of a shard in lists that leave the root out.
pub(super) fn place(shard: ShardId) -> usize {
    usize::from(shard.0).wrapping_sub(1)
}

impl Links {
    pub(super) fn new(root: Rc<dyn Group>, exchanges: &[Arc<Exchange>]) -> Self {
        let link = |it| Link { exchange: Arc::clone(it), batch: Batch::default(), is_over: false };
        let links = exchanges.iter().map(link).collect();
        Self { root, links, inboxes: vec![], free: vec![], events: vec![], sender: None }
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> + Clone + use<> {
        (1..).map(ShardId).take(self.links.len())
    }

    pub(super) fn open(&mut self) -> SessionId {
        let index = self.free.pop().unwrap_or_else(|| {
            let answers = self.links.iter().map(|_| VecDeque::new()).collect();
            self.inboxes.push(Inbox { answers, ..Inbox::default() });
            self.inboxes.len() - 1
        });
        SessionId { index, generation: self.inboxes.get(index).map_or(0, |it| it.generation) }
    }

    /// Forgets a session. Its members must have been told.
    pub(super) fn close(&mut self, id: SessionId) {
        let Some(inbox) = self.inboxes.get_mut(id.index) else { return };
        let mut answers = std::mem::take(&mut inbox.answers);
        for queue in &mut answers {
            queue.drain(..).for_each(|answered| discard(&*self.root, answered));
            queue.shrink_to(ANSWERS_KEPT);
        }
        *inbox = Inbox { generation: id.generation + 1, answers, ..Inbox::default() };
        self.free.push(id.index);
    }

    /// `None` once the session is closed.
    #[inline]
    pub(super) fn inbox(&mut self, id: SessionId) -> Option<&mut Inbox> {
        self.inboxes.get_mut(id.index).filter(|inbox| inbox.generation == id.generation)
    }

    /// Checks that more may be queued for `shard`.
    #[inline]
    pub(super) fn admit(&self, shard: ShardId) -> Result<(), Error> {
        let Some(link) = self.links.get(place(shard)) else { return Ok(()) };
        if link.is_over {
            return Err(Error::Stopped { reason: "this node has been shut down".into() });
        }
        if link.queued_bytes().saturating_mul(self.links.len()) < QUEUED_BYTES_SHARED
            || self.links.iter().map(Link::queued_bytes).sum::<usize>() < QUEUED_BYTES_SHARED
        {
            return Ok(());
        }
        let reason = format!("too many commands wait for shard {shard}; retry later, with fewer");
        Err(Error::Overloaded { reason: reason.into() })
    }

    /// Queues a command that was admitted.
    #[inline]
    pub(super) fn call(&mut self, shard: ShardId, id: SessionId, scope: Scope, call: &Call<'_>) {
        let &Call { spec, db, args, consistency, idempotency } = call;
        if idempotency.is_some() {
            let idempotency = idempotency.cloned();
            let call = OwnedCall { spec, db, args: args.into(), consistency, idempotency };
            return self.tell(shard, id, Other::Call(scope, call));
        }
        self.queue(shard, id, |Batch { bytes, spans, .. }| {
            let (first, before) = (spans.len(), bytes.len());
            // A batch is sent long before it has 4 GiB, and no command has as much.
            let offset = |bytes: &Vec<u8>| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
            for arg in args.iter_from(0) {
                let start = offset(bytes);
                bytes.extend_from_slice(arg);
                spans.push(Span { start, end: offset(bytes) });
            }
            let weight = bytes.len() - before + args.len() * size_of::<Span>();
            (Request::Call { scope, spec, db, consistency, spans: first..spans.len() }, weight)
        });
    }

    /// Queues any other request.
    pub(super) fn tell(&mut self, shard: ShardId, id: SessionId, other: Other) {
        let weight = match &other {
            Other::Call(_, call) => weight_of(call.args.as_args()),
            Other::Transact(_, transaction) => weight_of_transaction(transaction),
            Other::TrackKeys(keys) => weight_of(keys.as_args()),
            Other::TrackPrefixes(all) => all.iter().map(|it| size_of_val(it) + it.len()).sum(),
            _ => 0,
        };
        self.queue(shard, id, |_| (Request::Other(Box::new(other)), size_of::<Other>() + weight));
    }

    #[inline]
    fn queue(
        &mut self,
        shard: ShardId,
        id: SessionId,
        make: impl FnOnce(&mut Batch) -> (Request, usize),
    ) {
        let Some(link) = self.links.get_mut(place(shard)).filter(|it| !it.is_over) else { return };
        let (request, weight) = make(&mut link.batch);
        link.batch.requests.push((id, request));
        swap_sets(&mut link.batch.requests);
        link.batch.weight += REQUEST_BYTES + weight;
        if link.batch.weight >= BATCH_BYTES {
            link.send();
        } else if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }

    /// Gives each member an equal part of `keys_max`.
    pub(super) fn limit_tracking(&mut self, keys_max: usize) {
        let part = keys_max.div_ceil(self.links.len().max(1));
        for shard in self.shards() {
            self.tell(shard, SessionId::default(), Other::LimitTracking(part));
        }
    }

    /// Sends the batches of this turn. `cx` is woken when there are more.
    pub(super) fn send(&mut self, cx: &Context<'_>) {
        self.links.iter_mut().for_each(Link::send);
        self.sender = Some(cx.waker().clone());
    }

    /// Takes what the member of `shard` has sent. Ready when it will send no more.
    pub(super) fn receive(&mut self, shard: ShardId, cx: &Context<'_>) -> Poll<()> {
        const EVENTS_KEPT: usize = 16 * 1024;
        let Some(link) = self.links.get_mut(place(shard)) else { return Poll::Ready(()) };
        let mut events = std::mem::take(&mut self.events);
        let is_over = {
            let mut state = link.exchange.lock();
            std::mem::swap(&mut state.events, &mut events);
            state.router = Some(cx.waker().clone());
            state.is_over
        };
        link.is_over = is_over;
        events.drain(..).for_each(|(id, event)| self.deliver(shard, id, event));
        events.shrink_to(EVENTS_KEPT);
        self.events = events;
        if !is_over {
            return Poll::Pending;
        }
        for inbox in &mut self.inboxes {
            inbox.invalidations.upgrade().iter().for_each(|queue| queue.push(Invalidation::All));
            inbox.wake();
        }
        Poll::Ready(())
    }

    #[inline]
    fn deliver(&mut self, shard: ShardId, id: SessionId, event: Event) {
        match (self.inbox(id), event) {
            (Some(inbox), Event::Answer(answered)) => {
                if let Some(answers) = inbox.answers.get_mut(place(shard)) {
                    answers.push_back(answered);
                }
                inbox.wake();
            }
            (Some(inbox), Event::Waiting(waiting)) => {
                inbox.waiting = waiting;
                inbox.wake();
            }
            (Some(inbox), Event::Invalidation(keys, _load)) => {
                if let Some(queue) = inbox.invalidations.upgrade() {
                    queue.push(keys.map_or(Invalidation::All, Invalidation::from_iter));
                }
            }
            (None, Event::Answer(answered)) => discard(&*self.root, answered),
            (None, Event::Waiting(_) | Event::Invalidation(..)) => {}
        }
    }

    /// The next answer of `shard` to a session that has one outstanding there.
    #[inline]
    pub(super) fn poll_answer(
        &mut self,
        shard: ShardId,
        id: SessionId,
        cx: &Context<'_>,
    ) -> Poll<Answered> {
        let is_over = self.links.get(place(shard)).is_none_or(|link| link.is_over);
        let Some(inbox) = self.inbox(id) else { return Poll::Pending };
        if let Some(answered) = inbox.answers.get_mut(place(shard)).and_then(VecDeque::pop_front) {
            return Poll::Ready(answered);
        }
        if is_over {
            let error = Error::unknown("the node was shut down before it answered");
            return Poll::Ready(Err(error).into());
        }
        if inbox.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
            inbox.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    pub(super) fn report(&self, shard: ShardId) -> Report {
        let link = self.links.get(place(shard));
        link.map(|link| link.exchange.lock().report.clone()).unwrap_or_default()
    }

    pub(super) fn reports(&self) -> Vec<Report> {
        self.shards().map(|shard| self.report(shard)).collect()
    }
}

/// Drops an answer that nobody takes. A large one is freed beside the loop.
fn discard(root: &dyn Group, answered: Answered) {
    if answered.load.is_some() {
        root.free(Box::new(answered.answer));
    }
}
