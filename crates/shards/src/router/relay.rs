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

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::limits::{OUTPUT_BYTES_PAUSE, UNREAD_BYTES_FREE};
use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::tracking::{INVALIDATIONS_BYTES_MAX, Invalidation, Invalidations, Tracker};
use quorate_api::versioned::first;
use quorate_api::{Answer, Args, Call, Error, Transaction};
use quorate_env::Env;
use quorate_env::clock::Sleep;
use quorate_keyspace::reply_size::bytes_of;
use quorate_node::shards::Share;
use tokio::sync::watch;

use super::client_table::BATCH_BYTES;
use super::exchange::{
    Answered, Batch, BoxedRequest, Caller, Event, Exchange, Request, SessionId, Signal, Waiting,
    weight_of, weight_of_transaction,
};
use super::group::Group;
use crate::Member;

/// After requests of this weight, the member's loop gets a turn.
const TURN_BYTES: usize = 4 * BATCH_BYTES;
/// Smaller answers are limited only by their number, as in a node.
const WEIGHED_BYTES_MIN: usize = 4 * 1024;
/// The most empty batches that are kept.
const SPARE_MAX: usize = 4;
const REPORT_EVERY: Duration = Duration::from_millis(200);
/// How long a relay that retires waits for its router, whose machine may stand still.
const RETIRE_TIME: Duration = Duration::from_secs(30);

/// Serves `exchange` on the thread of `member`.
pub(super) fn start(member: &Member, exchange: Arc<Exchange>) {
    let (end, retirement) = (End(exchange), member.retirement());
    member.spawn(move |env, node| {
        let share = node.share();
        let relay = Relay::new(env, Box::new(node), Arc::clone(&end.0));
        let running = relay.keep_to(share).retires_with(retirement).run();
        Box::pin(async move {
            running.await;
            drop(end);
        })
    });
}

/// Ends an exchange from the member's side, also if the member never starts its relay.
struct End(Arc<Exchange>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.end();
    }
}

pub(super) struct Relay {
    env: Env,
    member: Box<dyn Group>,
    exchange: Arc<Exchange>,
    clients: Vec<Option<Box<Client>>>,
    /// The places of the clients that may have something to tell.
    due: Vec<usize>,
    events: Vec<(SessionId, Event)>,
    /// The bytes of the invalidations that wait on this thread, and the other members' parts.
    invalidation_bytes: Rc<Cell<usize>>,
    unanswered_bytes: Rc<Cell<usize>>,
    /// As of the last report.
    has_leader: bool,
    retirement: Option<watch::Receiver<bool>>,
    /// Once it has told the router to leave: the end of its patience.
    leaving: Option<Sleep>,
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
    /// Prefixes for which the member had no space.
    lacking: Vec<Bytes>,
}

impl Tracking {
    /// The client's root has accepted the prefixes, but this member may also have those of other
    /// machines. While it lacks some, the client loses its cache again and again.
    fn add_lacking(&mut self) {
        if self.tracker.add_prefixes(&self.lacking).is_ok() {
            self.lacking = Vec::new();
        }
    }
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
            retirement: None,
            leaving: None,
        }
    }

    /// Keeps the invalidations that wait on this thread to the member's part of their limit.
    pub(super) fn keep_to(self, share: Share) -> Self {
        let of_others = INVALIDATIONS_BYTES_MAX - share.of(INVALIDATIONS_BYTES_MAX);
        self.invalidation_bytes.set(of_others);
        self
    }

    /// It retires when its member does.
    pub(super) fn retires_with(mut self, retirement: watch::Receiver<bool>) -> Self {
        self.retirement = Some(retirement);
        self
    }

    /// Runs until the router has closed the exchange.
    pub(super) async fn run(mut self) {
        let (retirement, exchange) = (self.retirement.clone(), Arc::clone(&self.exchange));
        let following = async move {
            if let Some(mut retirement) = retirement
                && retirement.wait_for(|retires| *retires).await.is_ok()
            {
                exchange.lock().is_retiring = true;
            }
            std::future::pending::<()>().await;
        };
        let mut tick = self.env.clock.sleep(Duration::ZERO);
        let serving = poll_fn(|cx| {
            while tick.as_mut().poll(cx).is_ready() {
                tick = self.env.clock.sleep(REPORT_EVERY);
                self.report();
            }
            self.turn(cx)
        });
        first(following, serving).await;
    }

    fn report(&mut self) {
        let report = self.member.report();
        self.exchange.lock().report = report;
        let trackings = self.clients.iter_mut().flatten().filter_map(|it| it.tracking.as_mut());
        for tracking in trackings.filter(|it| !it.lacking.is_empty()) {
            tracking.add_lacking();
            tracking.queue.push(Invalidation::All);
        }
        let blocked = self.clients.iter().flatten().filter(|it| it.waiting != Waiting::No);
        let blocked = Vec::from_iter(blocked.map(|client| client.id.index));
        let had_leader = self.has_leader;
        self.has_leader = blocked.is_empty() || self.member.has_leader();
        if !(had_leader && self.has_leader) {
            self.due.extend(blocked);
        }
    }

    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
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
        let (is_closed, is_retiring) = {
            let state = self.exchange.lock();
            (state.is_closed, state.is_retiring)
        };
        if is_retiring && self.leaving.is_none() {
            self.leaving = Some(self.env.clock.sleep(RETIRE_TIME));
            self.events.push((SessionId::default(), Event::Retired));
            self.due.extend(0..self.clients.len());
        }
        // A client that reads slowly must not keep the router from leaving.
        let untaken_max = if is_retiring { usize::MAX } else { OUTPUT_BYTES_PAUSE };
        for index in self.due.drain(..) {
            if let Some(Some(client)) = self.clients.get_mut(index) {
                client.take_answers(&*self.member, &self.exchange, untaken_max, &mut self.events);
                client.collect(self.has_leader, &mut self.events);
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
        let is_late = self.leaving.as_mut().is_some_and(|it| it.as_mut().poll(cx).is_ready());
        if is_late && !is_closed {
            let unanswered: usize =
                self.clients.iter().flatten().map(|it| it.unanswered.len()).sum();
            tracing::warn!(unanswered, "a router has not left this member in time, and is cut off");
        }
        if is_closed || is_late { Poll::Ready(()) } else { Poll::Pending }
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
                Request::BoxedRequest(other) => self.execute_other(id, *other),
            }
            if self.due.last() != Some(&id.index) {
                self.due.push(id.index);
            }
        }
    }

    /// `None` if it is closed: a tracker may outlive its session.
    #[inline]
    fn client(&mut self, id: SessionId) -> Option<&mut Client> {
        self.clients.get_mut(id.index)?.as_deref_mut().filter(|client| client.id == id)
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
            *place = Some(Box::new(client));
        }
    }

    fn execute_other(&mut self, id: SessionId, other: BoxedRequest) {
        match other {
            BoxedRequest::LimitTracking(keys_max) => return self.member.limit_tracking(keys_max),
            BoxedRequest::Close => {
                return drop(self.clients.get_mut(id.index).and_then(Option::take));
            }
            BoxedRequest::Caller(_) if self.client(id).is_none() => self.open(id),
            _ => {}
        }
        let Some(Some(client)) = self.clients.get_mut(id.index) else { return };
        let client = &mut **client;
        match (other, &mut client.tracking) {
            _ if client.id != id => {}
            (BoxedRequest::Caller(caller), _) => client.act_for(caller),
            (BoxedRequest::Call(scope, call), _) => client.submit(scope, call.as_call()),
            (BoxedRequest::Transact(scope, transaction), _) => client.transact(scope, transaction),
            (BoxedRequest::CutShort, _) => client.session.cut_short(),
            (BoxedRequest::BeginTracking, tracking) => {
                *tracking = None;
                let queue = Rc::new(Invalidations::new(Rc::clone(&self.invalidation_bytes)));
                let tracker = client.session.track(Rc::clone(&queue));
                let tracker = tracker.expect("a node that is open can track");
                let signal = Signal::new(&self.exchange, id.index);
                *tracking = Some(Tracking { tracker, queue, signal, lacking: Vec::new() });
            }
            (BoxedRequest::TrackKeys(keys), Some(tracking)) => {
                tracking.tracker.read(&Vec::from_iter(keys.as_args().iter_from(0)));
            }
            (BoxedRequest::TrackPrefixes(prefixes), Some(tracking)) => {
                tracking.lacking.extend(prefixes);
                tracking.add_lacking();
            }
            (BoxedRequest::HearOwnWrites(hears), Some(tracking)) => {
                tracking.tracker.hear_own_writes(hears);
            }
            (BoxedRequest::EndTracking, tracking) => *tracking = None,
            (
                BoxedRequest::TrackKeys(_)
                | BoxedRequest::TrackPrefixes(_)
                | BoxedRequest::HearOwnWrites(_),
                None,
            )
            | (BoxedRequest::LimitTracking(_) | BoxedRequest::Close, _) => {}
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.exchange.end();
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
        self.session.act_under(acl_version.unwrap_or(AclVersion::TRUSTED));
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

    /// Adds answers to `events`, while less than `untaken_max` bytes of them are not taken.
    fn take_answers(
        &mut self,
        member: &dyn Group,
        exchange: &Exchange,
        untaken_max: usize,
        events: &mut Vec<(SessionId, Event)>,
    ) {
        // What is left in the member's session counts there, and holds its next long read back.
        while let Some(&Unanswered { is_write, weight }) = self.unanswered.front()
            && self.signal.has_space(untaken_max)
            && let Poll::Ready(answer) =
                self.session.poll_answer(&mut Context::from_waker(&self.waker))
        {
            self.unanswered.pop_front();
            self.unanswered_bytes.set(self.unanswered_bytes.get() - weight);
            events.push((self.id, Event::Answer(self.weigh(answer, is_write, member, exchange))));
        }
    }

    /// Adds whatever else there is to tell to `events`.
    fn collect(&mut self, has_leader: bool, events: &mut Vec<(SessionId, Event)>) {
        if self.may_wait {
            self.may_wait = !self.unanswered.is_empty();
            let waiting = match self.may_wait && self.session.is_waiting() {
                false => Waiting::No,
                // With a leader, it may be served before the router has heard of it.
                true if has_leader || self.session.may_be_served() => Waiting::MayBeServed,
                true => Waiting::Unserved,
            };
            if self.waiting == Waiting::No && waiting != Waiting::No {
                events.extend(self.session.awaited_ids().map(|it| (self.id, Event::Resolved(it))));
            }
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
        // Its shard has moved while this machine stood still, and the machine itself goes on.
        if matches!(answer, Err(Error::Stopped { .. })) && member.was_removed() {
            return Err(Error::moved()).into();
        }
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
