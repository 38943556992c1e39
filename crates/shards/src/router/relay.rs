//! The member's end of a link: a task on its thread that has one session of the member for each
//! client, submits what arrives, and sends the answers back.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_api::limits::{OUTPUT_BYTES_PAUSE, UNREAD_BYTES_FREE};
use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::tracking::{INVALIDATIONS_BYTES_MAX, Invalidation, Invalidations, Tracker};
use quorate_api::{Answer, Args, Call, Transaction};
use quorate_env::Env;
use quorate_keyspace::reply_size::bytes_of;
use quorate_node::shards::Share;

use super::exchange::{
    Answered, Batch, Caller, Event, Exchange, Other, Request, SessionId, Signal, Waiting,
    weight_of, weight_of_transaction,
};
use super::group::Group;
use super::links::BATCH_BYTES;

/// After requests of this weight, the member's loop gets a turn.
const TURN_BYTES: usize = 4 * BATCH_BYTES;
/// Smaller answers are limited only by their number, as in a node.
const WEIGHED_BYTES_MIN: usize = 4 * 1024;
/// The most empty batches that are kept.
const SPARE_MAX: usize = 4;
const REPORT_EVERY: Duration = Duration::from_millis(200);

pub(super) struct Relay {
    env: Env,
    member: Box<dyn Group>,
    exchange: Arc<Exchange>,
    clients: Vec<Option<Client>>,
    /// The places of the clients that may have something to tell.
    due: Vec<usize>,
    events: Vec<(SessionId, Event)>,
    /// The bytes of the invalidations that wait on this thread, and the other members' parts.
    invalidation_bytes: Rc<Cell<usize>>,
    unanswered_bytes: Rc<Cell<usize>>,
    /// As of the last report.
    has_leader: bool,
}

/// A client's session on this member.
struct Client {
    id: SessionId,
    tracking: Option<Tracking>,
    session: Box<dyn ScopedSession>,
    signal: Arc<Signal>,
    waker: Waker,
    unanswered: VecDeque<Unanswered>,
    /// Their weight, with that of all other clients.
    unanswered_bytes: Rc<Cell<usize>>,
    /// One of them is that of a blocking command.
    may_wait: bool,
    /// What the router was told last.
    waiting: Waiting,
}

/// A submission whose answer the member owes.
#[derive(Clone, Copy)]
struct Unanswered {
    is_write: bool,
    weight: usize,
}

struct Tracking {
    tracker: Box<dyn Tracker>,
    queue: Rc<Invalidations>,
    /// One of its own, so that answers which wait for another shard's hold no invalidation back.
    signal: Arc<Signal>,
}

impl Relay {
    pub(super) fn new(env: Env, member: Box<dyn Group>, exchange: Arc<Exchange>) -> Self {
        let (clients, due, events, invalidation_bytes, unanswered_bytes) = Default::default();
        Self {
            env,
            member,
            exchange,
            clients,
            due,
            events,
            invalidation_bytes,
            unanswered_bytes,
            has_leader: true,
        }
    }

    /// Keeps the invalidations that wait on this thread to the member's part of their limit.
    pub(super) fn keep_to(self, share: Share) -> Self {
        let of_others = INVALIDATIONS_BYTES_MAX - share.of(INVALIDATIONS_BYTES_MAX);
        self.invalidation_bytes.set(of_others);
        self
    }

    pub(super) async fn run(mut self) {
        let mut tick = self.env.clock.sleep(Duration::ZERO);
        poll_fn(|cx| {
            while tick.as_mut().poll(cx).is_ready() {
                tick = self.env.clock.sleep(REPORT_EVERY);
                self.report();
            }
            self.turn(cx);
            Poll::Pending::<()>
        })
        .await;
    }

    fn report(&mut self) {
        let report = self.member.report();
        self.exchange.lock().report = report;
        let blocked = self.clients.iter().flatten().filter(|it| it.waiting != Waiting::No);
        let blocked = Vec::from_iter(blocked.map(|client| client.id.index));
        let had_leader = self.has_leader;
        self.has_leader = blocked.is_empty() || self.member.has_leader();
        if !(had_leader && self.has_leader) {
            self.due.extend(blocked);
        }
    }

    fn turn(&mut self, cx: &Context<'_>) {
        let (mut weight, mut spare) = (0, None);
        while let Some(mut batch) = self.next_batch(spare.take(), weight < TURN_BYTES, cx) {
            self.execute(&mut batch);
            self.tell_of_unanswered();
            self.exchange.queued_bytes.fetch_sub(batch.weight, Ordering::Relaxed);
            weight += batch.weight;
            batch.bytes.clear();
            batch.spans.clear();
            spare = (std::mem::take(&mut batch.weight) <= 2 * BATCH_BYTES).then_some(batch);
        }
        if weight >= TURN_BYTES {
            self.env.tasks.wake_later(cx.waker());
        }
        for index in self.due.drain(..) {
            if let Some(Some(client)) = self.clients.get_mut(index) {
                client.collect(&*self.member, &self.exchange, self.has_leader, &mut self.events);
            }
        }
        if !self.events.is_empty() {
            self.tell_of_unanswered();
            self.exchange.change(|state| {
                if state.events.is_empty() {
                    std::mem::swap(&mut state.events, &mut self.events);
                } else {
                    state.events.append(&mut self.events);
                }
                state.router.take()
            });
        }
    }

    fn tell_of_unanswered(&self) {
        self.exchange.unanswered_bytes.store(self.unanswered_bytes.get(), Ordering::Relaxed);
    }

    /// Gives an empty batch back, and takes the next one if `wants_more`. After the last one it
    /// notes the clients that were woken.
    fn next_batch(
        &mut self,
        spare: Option<Batch>,
        wants_more: bool,
        cx: &Context<'_>,
    ) -> Option<Batch> {
        let state = &mut *self.exchange.lock();
        state.spare.extend(spare.filter(|_| state.spare.len() < SPARE_MAX));
        let next = state.batches.pop_front_if(|_| wants_more);
        if next.is_none() {
            self.due.append(&mut state.woken);
            state.relay = Some(cx.waker().clone());
        }
        next
    }

    fn execute(&mut self, batch: &mut Batch) {
        for (id, request) in batch.requests.drain(..) {
            match request {
                Request::Call { scope, spec, db, consistency, spans } => {
                    let args = batch.spans.get(spans).and_then(|it| Args::new(&batch.bytes, it));
                    let Some(args) = args else { unreachable!("a span outside of its batch") };
                    let call = Call { spec, db, args, consistency, idempotency: None };
                    self.client(id).into_iter().for_each(|client| client.submit(scope, call));
                }
                Request::Other(other) => self.execute_other(id, *other),
            }
            if self.due.last() != Some(&id.index) {
                self.due.push(id.index);
            }
        }
    }

    /// `None` if it is closed: a tracker may outlive its session.
    #[inline]
    fn client(&mut self, id: SessionId) -> Option<&mut Client> {
        self.clients.get_mut(id.index)?.as_mut().filter(|client| client.id == id)
    }

    fn open(&mut self, id: SessionId) {
        let signal = Signal::new(&self.exchange, id.index);
        let client = Client {
            id,
            tracking: None,
            session: self.member.open_scoped(),
            waker: Arc::clone(&signal).into(),
            signal,
            unanswered: VecDeque::new(),
            unanswered_bytes: Rc::clone(&self.unanswered_bytes),
            may_wait: false,
            waiting: Waiting::No,
        };
        self.clients.resize_with(self.clients.len().max(id.index + 1), || None);
        if let Some(place) = self.clients.get_mut(id.index) {
            *place = Some(client);
        }
    }

    fn execute_other(&mut self, id: SessionId, other: Other) {
        match other {
            Other::LimitTracking(keys_max) => return self.member.limit_tracking(keys_max),
            Other::Close => return drop(self.clients.get_mut(id.index).and_then(Option::take)),
            Other::Caller(_) if self.client(id).is_none() => self.open(id),
            _ => {}
        }
        let Some(Some(client)) = self.clients.get_mut(id.index) else { return };
        match (other, &mut client.tracking) {
            _ if client.id != id => {}
            (Other::Caller(caller), _) => client.act_for(caller),
            (Other::Call(scope, call), _) => client.submit(scope, call.as_call()),
            (Other::Transact(scope, transaction), _) => client.transact(scope, transaction),
            (Other::CutShort, _) => client.session.cut_short(),
            (Other::BeginTracking, tracking) => {
                *tracking = None;
                let queue = Rc::new(Invalidations::new(Rc::clone(&self.invalidation_bytes)));
                let tracker = client.session.track(Rc::clone(&queue));
                let tracker = tracker.expect("a node that is open can track");
                let signal = Signal::new(&self.exchange, id.index);
                *tracking = Some(Tracking { tracker, queue, signal });
            }
            (Other::TrackKeys(keys), Some(tracking)) => {
                tracking.tracker.read(&Vec::from_iter(keys.as_args().iter_from(0)));
            }
            (Other::TrackPrefixes(prefixes), Some(tracking)) => {
                // The root has taken them, and has the same prefixes and the same limit.
                if let Err(error) = tracking.tracker.add_prefixes(&prefixes) {
                    tracing::error!(%error, "a shard does not track a client's prefixes");
                }
            }
            (Other::HearOwnWrites(hears), Some(tracking)) => {
                tracking.tracker.hear_own_writes(hears);
            }
            (Other::EndTracking, tracking) => *tracking = None,
            (Other::TrackKeys(_) | Other::TrackPrefixes(_) | Other::HearOwnWrites(_), None)
            | (Other::LimitTracking(_) | Other::Close, _) => {}
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.exchange.change(|state| {
            state.is_over = true;
            state.router.take()
        });
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let weight: usize = self.unanswered.iter().map(|it| it.weight).sum();
        self.unanswered_bytes.set(self.unanswered_bytes.get() - weight);
    }
}

impl Client {
    fn act_for(&mut self, Caller { consistency, acl_version, sender }: Caller) {
        self.session.set_consistency(consistency);
        acl_version.into_iter().for_each(|acl_version| self.session.act_under(acl_version));
        sender.into_iter().for_each(|sender| self.session.act_as(sender));
    }

    #[inline]
    fn expect(&mut self, is_write: bool, weight: usize) {
        self.unanswered.push_back(Unanswered { is_write, weight });
        self.unanswered_bytes.set(self.unanswered_bytes.get() + weight);
    }

    #[inline]
    fn submit(&mut self, scope: Scope, call: Call<'_>) {
        self.expect(call.spec.asked_for(call.args).is_write(), weight_of(call.args));
        self.may_wait |= call.spec.may_wait(call.args);
        self.session.act_in(scope);
        self.session.submit(call);
    }

    fn transact(&mut self, scope: Scope, transaction: Transaction) {
        let mut calls = transaction.calls.iter();
        let is_write = calls.any(|it| it.spec.asked_for(it.args.as_args()).is_write());
        self.expect(is_write, weight_of_transaction(&transaction));
        self.session.act_in(scope);
        self.session.transact(transaction);
    }

    /// Adds what there is to tell to `events`.
    fn collect(
        &mut self,
        member: &dyn Group,
        exchange: &Exchange,
        has_leader: bool,
        events: &mut Vec<(SessionId, Event)>,
    ) {
        // What is left in the member's session counts there, and holds its next long read back.
        while let Some(&Unanswered { is_write, weight }) = self.unanswered.front()
            && self.signal.has_space(OUTPUT_BYTES_PAUSE)
            && let Poll::Ready(answer) =
                self.session.poll_answer(&mut Context::from_waker(&self.waker))
        {
            self.unanswered.pop_front();
            self.unanswered_bytes.set(self.unanswered_bytes.get() - weight);
            events.push((self.id, Event::Answer(self.weigh(answer, is_write, member, exchange))));
        }
        if self.may_wait {
            self.may_wait = !self.unanswered.is_empty();
            let waiting = match self.may_wait && self.session.is_waiting() {
                false => Waiting::No,
                // With a leader, it may be served before the router has heard of it.
                true if has_leader || self.session.may_be_served() => Waiting::MayBeServed,
                true => Waiting::Unserved,
            };
            if std::mem::replace(&mut self.waiting, waiting) != waiting {
                events.push((self.id, Event::Waiting(waiting)));
            }
        }
        let Some(Tracking { queue, signal, .. }) = &self.tracking else { return };
        queue.wake(&self.waker);
        while signal.has_space(UNREAD_BYTES_FREE)
            && let Some(invalidation) = queue.take()
        {
            let load = signal.put(invalidation.weight());
            let keys = match invalidation {
                Invalidation::Keys(keys) => Some(keys.names().to_vec()),
                Invalidation::All => None,
            };
            events.push((self.id, Event::Invalidation(keys, load)));
        }
    }

    /// Counts a large answer, or refuses it if there is no space. The answer to a write is never
    /// refused, because the write has happened.
    #[inline]
    fn weigh(
        &self,
        answer: Answer,
        is_write: bool,
        member: &dyn Group,
        exchange: &Exchange,
    ) -> Answered {
        let (took, bytes) = (self.session.execution_time(0), answer.as_ref().map_or(0, bytes_of));
        if bytes < WEIGHED_BYTES_MIN {
            return Answered { answer, took, load: None };
        }
        if !is_write && let Err(error) = exchange.check_space(bytes) {
            member.free(Box::new(answer));
            return Answered { answer: Err(error), took, load: None };
        }
        let mut load = self.signal.put(bytes);
        load.is_of_read = !is_write;
        Answered { answer, took, load: Some(load) }
    }
}
