//! The relay: a task on a shard member's thread that receives a router's requests, submits them to
//! the member, and sends the responses back. The relay opens one session on the member per client.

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
use quorate_api::delivery::{BlockingPop, consumes};
use quorate_api::limits::{OUTPUT_BYTES_PAUSE, UNREAD_BYTES_FREE};
use quorate_api::scope::{FullScope, ScopedSession};
use quorate_api::tracking::{Invalidation, Invalidations, Tracker};
use quorate_api::versioned::first;
use quorate_api::{Answer, Args, Call, Error, Transaction};
use quorate_env::Env;
use quorate_env::clock::Sleep;
use tokio::sync::watch;

use super::client_table::BATCH_BYTES;
use super::exchange::{
    Batch, BoxedRequest, Event, RelayChannel, Request, Response, SessionId, SessionSettings,
    SessionWaker, WaitState, weight_of, weight_of_response, weight_of_transaction,
};
use super::group::GroupMember;
use super::returns::{PopRequeuer, UnackedPops};
use crate::{Member, ShardHost};

/// After submitting this many bytes of requests, the relay yields to the member's event loop.
const YIELD_BYTES: usize = 4 * BATCH_BYTES;
/// Responses of at least this size count against the memory limit for unread responses. Smaller
/// responses are limited only by their number, as on an unsharded node.
const LARGE_RESPONSE_BYTES: usize = 4 * 1024;
/// The maximum number of empty request batches that are kept for reuse.
const SPARE_BATCHES_MAX: usize = 4;
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// How long a member that is about to stop serving waits for a router to disconnect. The wait is
/// limited because the router's node may be stalled.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(30);

/// Spawns a relay task on the thread of `member` that executes the requests arriving in `exchange`.
pub(super) fn start(member: &Member, exchange: Arc<RelayChannel>, returns: PopRequeuer) {
    let guard = CloseGuard(exchange);
    let retirement = member.retirement();
    member.spawn(move |env, node| {
        let relay = Relay::new(env, Box::new(node), Arc::clone(&guard.0), returns);
        let running = relay.with_retirement(retirement).run();
        Box::pin(async move {
            running.await;
            drop(guard);
        })
    });
}

/// Spawns a relay task for the root group's member, which runs on the calling thread.
pub(super) fn start_here(env: &Env, machine: &ShardHost, exchange: Arc<RelayChannel>) {
    let guard = CloseGuard(Arc::clone(&exchange));
    let returns = machine.connections().returns.clone();
    let running =
        Relay::new(env.clone(), Box::new(machine.root().clone()), exchange, returns).run();
    env.tasks.spawn(Box::pin(async move {
        running.await;
        drop(guard);
    }));
}

/// Closes the member's side of an exchange when dropped, so that the router is notified even if the
/// relay task never starts.
struct CloseGuard(Arc<RelayChannel>);

impl Drop for CloseGuard {
    fn drop(&mut self) {
        self.0.end();
    }
}

pub(super) struct Relay {
    env: Env,
    member: Box<dyn GroupMember>,
    exchange: Arc<RelayChannel>,
    clients: Vec<Option<Box<Client>>>,
    /// The indexes of the clients to poll for new responses and notifications.
    ready_clients: Vec<usize>,
    events: Vec<(SessionId, Event)>,
    unanswered_bytes: Rc<Cell<usize>>,
    /// Whether the member had a leader at the last periodic check. Assumed to be true while no
    /// command is blocked.
    has_leader: bool,
    retirement: Option<watch::Receiver<bool>>,
    /// The timer that starts when the relay asks the router to disconnect. When the timer expires,
    /// the relay stops without waiting any longer.
    retire_timer: Option<Sleep>,
    returns: PopRequeuer,
    /// The popped elements that were sent to a remote router and may not have arrived. `None` if
    /// the router is on this node, where no response can be lost.
    sent_pops: Option<UnackedPops>,
}

/// The relay's state for one client, including the client's session on the shard member.
struct Client {
    id: SessionId,
    tracking: Option<ClientTracker>,
    session: Box<dyn ScopedSession>,
    signal: Arc<SessionWaker>,
    waker: Waker,
    unanswered: VecDeque<PendingRequest>,
    /// The estimated size of the unanswered requests of all clients of this relay.
    unanswered_bytes: Rc<Cell<usize>>,
    /// The client's unanswered requests include a blocking command.
    may_wait: bool,
    /// The client's last request, if that request is a blocking pop.
    pop: Option<BlockingPop>,
    /// If the client's last response contained popped elements, the response number under which
    /// [`UnackedPops`] keeps them.
    sent_pop: Option<u64>,
    /// The last wait status of the client's blocking command that was sent to the router.
    waiting: WaitState,
}

/// A request that the relay has submitted to the member, and whose response is still outstanding.
#[derive(Clone, Copy)]
struct PendingRequest {
    is_write: bool,
    weight: usize,
}

struct ClientTracker {
    tracker: Box<dyn Tracker>,
    queue: Rc<Invalidations>,
    /// Applies backpressure to invalidations separately from responses. Otherwise responses that
    /// are queued behind a slower shard's response would delay invalidations.
    signal: Arc<SessionWaker>,
    /// Key prefixes that the member could not track yet, because it has reached its limit on
    /// prefixes.
    pending_prefixes: Vec<Bytes>,
}

impl ClientTracker {
    /// Tries to register the client's pending tracking prefixes with the member. This can fail
    /// although the client's node has accepted them, because the member also tracks prefixes for
    /// other nodes. Until it succeeds, the relay periodically invalidates the client's whole cache.
    fn register_pending_prefixes(&mut self) {
        if self.tracker.add_prefixes(&self.pending_prefixes).is_ok() {
            self.pending_prefixes = Vec::new();
        }
    }
}

impl Relay {
    pub(super) fn new(
        env: Env,
        member: Box<dyn GroupMember>,
        exchange: Arc<RelayChannel>,
        returns: PopRequeuer,
    ) -> Self {
        Self {
            env,
            member,
            exchange,
            clients: Vec::new(),
            ready_clients: Vec::new(),
            events: Vec::new(),
            unanswered_bytes: Rc::default(),
            has_leader: true,
            retirement: None,
            retire_timer: None,
            returns,
            sent_pops: None,
        }
    }

    /// Makes the relay keep the popped elements that it sends to a remote router, so that they can
    /// be put back into their keys if the connection breaks.
    pub(super) fn with_sent_pops(mut self, sent_pops: UnackedPops) -> Self {
        self.sent_pops = Some(sent_pops);
        self
    }

    /// Makes the relay ask its router to disconnect when `retirement` becomes true, which means
    /// that the member is about to stop serving.
    pub(super) fn with_retirement(mut self, retirement: watch::Receiver<bool>) -> Self {
        self.retirement = Some(retirement);
        self
    }

    /// Serves requests until the router closes the exchange, or fails to do so within
    /// [`RETIRE_TIMEOUT`] after being asked to disconnect.
    pub(super) async fn run(self) {
        self.run_until(std::future::pending()).await;
    }

    /// Like [`Relay::run`], but also stops when `link_ended` resolves.
    pub(super) async fn run_until(mut self, link_ended: impl Future<Output = ()>) {
        let retirement = self.retirement.clone();
        let exchange = Arc::clone(&self.exchange);
        let watch_retirement = async move {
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
                tick = self.env.clock.sleep(REPORT_INTERVAL);
                self.report();
            }
            self.poll_once(cx)
        });
        first(link_ended, first(watch_retirement, serving)).await;
        self.reclaim_pops();
    }

    /// Puts back the elements of all unanswered pops, because their replies can no longer reach the
    /// router.
    fn reclaim_pops(&mut self) {
        for mut client in self.clients.drain(..).flatten() {
            let Some(pop) = client.pop.take().filter(|_| !client.unanswered.is_empty()) else {
                continue;
            };
            let returns = self.returns.clone();
            client.tracking = None;
            client.session.cut_short();
            self.env.tasks.spawn(Box::pin(async move {
                returns.reclaim(&mut *client.session, pop).await;
            }));
        }
    }

    /// Publishes the member's status to the router, retries pending tracking prefixes, and
    /// refreshes the status of blocked commands if the member is or was without a leader.
    fn report(&mut self) {
        let report = self.member.report();
        self.exchange.lock().report = report;
        self.sent_pops.iter().for_each(UnackedPops::expire);
        let trackings =
            self.clients.iter_mut().flatten().filter_map(|client| client.tracking.as_mut());
        for tracking in trackings.filter(|tracking| !tracking.pending_prefixes.is_empty()) {
            tracking.register_pending_prefixes();
            tracking.queue.push(Invalidation::All);
        }
        let blocked =
            self.clients.iter().flatten().filter(|client| client.waiting != WaitState::No);
        let blocked = Vec::from_iter(blocked.map(|client| client.id.index));
        let had_leader = self.has_leader;
        self.has_leader = blocked.is_empty() || self.member.has_leader();
        if !(had_leader && self.has_leader) {
            self.ready_clients.extend(blocked);
        }
    }

    /// Submits queued requests to the member, and sends new responses and notifications to the
    /// router. Returns `Ready` when the relay must stop.
    fn poll_once(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut weight = 0;
        let mut spare = None;
        while let Some(mut batch) = self.next_batch(spare.take(), weight < YIELD_BYTES, cx) {
            self.execute(&mut batch);
            self.publish_unanswered_bytes();
            self.exchange.queued_bytes.fetch_sub(batch.weight, Ordering::Relaxed);
            weight += batch.weight;
            batch.bytes.clear();
            batch.spans.clear();
            let is_reusable = batch.weight <= 2 * BATCH_BYTES;
            batch.weight = 0;
            spare = is_reusable.then_some(batch);
        }
        if weight >= YIELD_BYTES {
            self.env.tasks.wake_later(cx.waker());
        }
        let (is_router_closed, is_retiring) = {
            let state = self.exchange.lock();
            (state.is_router_closed, state.is_retiring)
        };
        if is_retiring && self.retire_timer.is_none() {
            self.retire_timer = Some(self.env.clock.sleep(RETIRE_TIMEOUT));
            self.events.push((SessionId::default(), Event::Retired));
            self.ready_clients.extend(0..self.clients.len());
        }
        // Disable backpressure while the member retires. The router disconnects only after it has
        // all responses, and a slow client must not delay that.
        let unread_max = if is_retiring { usize::MAX } else { OUTPUT_BYTES_PAUSE };
        let mut seen_index = 0;
        for index in self.ready_clients.drain(..) {
            if let Some(Some(client)) = self.clients.get_mut(index) {
                client.collect_responses(
                    &*self.member,
                    unread_max,
                    self.sent_pops.as_mut(),
                    &mut self.events,
                );
                client.collect_notifications(self.has_leader, &mut self.events);
                seen_index = seen_index.max(client.session.seen_index());
            }
        }
        if !self.events.is_empty() {
            if let Some(index) = self.exchange.answered_up_to.get() {
                index.fetch_max(seen_index, Ordering::Relaxed);
            }
            self.publish_unanswered_bytes();
            self.exchange.update_and_wake(|state| {
                if state.events.is_empty() {
                    std::mem::swap(&mut state.events, &mut self.events);
                } else {
                    state.events.append(&mut self.events);
                }
                state.router_waker.take()
            });
        }
        let has_timed_out =
            self.retire_timer.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready());
        if has_timed_out && !is_router_closed {
            let unanswered: usize =
                self.clients.iter().flatten().map(|client| client.unanswered.len()).sum();
            tracing::warn!(unanswered, "a router has not left this member in time, and is cut off");
        }
        if is_router_closed || has_timed_out { Poll::Ready(()) } else { Poll::Pending }
    }

    fn publish_unanswered_bytes(&self) {
        self.exchange.unanswered_bytes.store(self.unanswered_bytes.get(), Ordering::Relaxed);
    }

    /// Returns the empty batch `spare` to the exchange for reuse, and dequeues the next batch if
    /// `wants_more` is set. If no batch is dequeued, collects the woken clients and registers the
    /// relay's waker.
    fn next_batch(
        &mut self,
        spare: Option<Batch>,
        wants_more: bool,
        cx: &Context<'_>,
    ) -> Option<Batch> {
        let state = &mut *self.exchange.lock();
        if let Some(batch) = spare
            && state.spare.len() < SPARE_BATCHES_MAX
        {
            state.spare.push(batch);
        }
        while let Some(relay) = state.other_relays.pop() {
            relay.wake();
        }
        let next = if wants_more { state.batches.pop_front() } else { None };
        if next.is_none() {
            self.ready_clients.append(&mut state.woken);
            state.relay_waker = Some(cx.waker().clone());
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
                    if let Some(client) = self.client(id) {
                        client.submit(scope, call);
                    }
                }
                Request::Boxed(boxed) => self.execute_boxed(id, *boxed),
            }
            if self.ready_clients.last() != Some(&id.index) {
                self.ready_clients.push(id.index);
            }
        }
    }

    /// Returns the client `id`, or `None` if its session is closed. A closed session is not an
    /// error, because a client's cache tracker may outlive the session.
    #[inline]
    fn client(&mut self, id: SessionId) -> Option<&mut Client> {
        self.clients.get_mut(id.index)?.as_deref_mut().filter(|client| client.id == id)
    }

    fn open(&mut self, id: SessionId) {
        let signal = SessionWaker::new(&self.exchange, id.index);
        let client = Client {
            id,
            tracking: None,
            session: self.member.open_scoped(),
            waker: Arc::clone(&signal).into(),
            signal,
            unanswered: VecDeque::new(),
            unanswered_bytes: Rc::clone(&self.unanswered_bytes),
            may_wait: false,
            pop: None,
            sent_pop: None,
            waiting: WaitState::No,
        };
        self.clients.resize_with(self.clients.len().max(id.index + 1), || None);
        if let Some(entry) = self.clients.get_mut(id.index) {
            *entry = Some(Box::new(client));
        }
    }

    fn execute_boxed(&mut self, id: SessionId, boxed: BoxedRequest) {
        match boxed {
            BoxedRequest::LimitTracking(keys_max) => return self.member.limit_tracking(keys_max),
            BoxedRequest::Close => {
                let client = self.clients.get_mut(id.index).and_then(Option::take);
                if let Some(sent_pops) = &self.sent_pops
                    && let Some(number) = client.and_then(|client| client.sent_pop)
                {
                    sent_pops.confirm(number);
                }
                return;
            }
            BoxedRequest::Caller(_) if self.client(id).is_none() => self.open(id),
            _ => {}
        }
        let Some(Some(client)) = self.clients.get_mut(id.index) else { return };
        let client = &mut **client;
        match (boxed, &mut client.tracking) {
            _ if client.id != id => {}
            (BoxedRequest::Caller(caller), _) => client.apply_settings(caller),
            (BoxedRequest::Call(scope, call), _) => client.submit(scope, call.as_call()),
            (BoxedRequest::Transact(scope, transaction), _) => client.transact(scope, transaction),
            (BoxedRequest::CutShort, _) => client.session.cut_short(),
            (BoxedRequest::Withdraw, _) => client.session.withdraw(),
            (BoxedRequest::Discard, _) => client.session.discard(),
            (BoxedRequest::ReturnMessages, _) => client.session.hold_messages(),
            (BoxedRequest::Recipient(recipient), _) => {
                recipient.into_iter().for_each(|it| client.session.set_recipient(it));
            }
            (BoxedRequest::BeginTracking, tracking) => {
                *tracking = None;
                let pool = self.exchange.unread_bytes.pool();
                let queue = Rc::new(Invalidations::new(pool));
                let tracker = client.session.track(Rc::clone(&queue));
                let tracker = tracker.expect("a node that is open can track");
                let signal = SessionWaker::new(&self.exchange, id.index);
                *tracking =
                    Some(ClientTracker { tracker, queue, signal, pending_prefixes: Vec::new() });
            }
            (BoxedRequest::TrackKeys(keys), Some(tracking)) => {
                tracking.tracker.read(&Vec::from_iter(keys.as_args().iter_from(0)));
            }
            (BoxedRequest::TrackPrefixes(prefixes), Some(tracking)) => {
                tracking.pending_prefixes.extend(prefixes);
                tracking.register_pending_prefixes();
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
    fn apply_settings(
        &mut self,
        SessionSettings { consistency, acl_version, sender }: SessionSettings,
    ) {
        self.session.set_consistency(consistency);
        self.session.act_under(acl_version.unwrap_or(AclVersion::TRUSTED));
        if let Some(sender) = sender {
            self.session.act_as(sender);
        }
    }

    #[inline]
    fn record_request(&mut self, is_write: bool, weight: usize) {
        self.pop = None;
        self.unanswered.push_back(PendingRequest { is_write, weight });
        self.unanswered_bytes.set(self.unanswered_bytes.get() + weight);
    }

    #[inline]
    fn submit(&mut self, scope: FullScope, call: Call<'_>) {
        self.record_request(call.spec.asked_for(call.args).is_write(), weight_of(call.args));
        if call.spec.may_wait(call.args) {
            self.may_wait = true;
            self.pop = BlockingPop::of(call.db, call.spec, call.args).filter(|_| consumes(&call));
        }
        self.session.set_scope(scope);
        self.session.submit(call);
    }

    fn transact(&mut self, scope: FullScope, transaction: Transaction) {
        let mut calls = transaction.calls.iter();
        let is_write = calls.any(|call| call.spec.asked_for(call.args.as_args()).is_write());
        self.record_request(is_write, weight_of_transaction(&transaction));
        self.session.set_scope(scope);
        self.session.transact(transaction);
    }

    /// Moves completed responses from the member's session to `events`, as long as the client has
    /// fewer than `unread_max` bytes of unread responses.
    fn collect_responses(
        &mut self,
        member: &dyn GroupMember,
        unread_max: usize,
        mut sent_pops: Option<&mut UnackedPops>,
        events: &mut Vec<(SessionId, Event)>,
    ) {
        // Responses that stay in the member's session count against that session's limit, so the
        // member delays the client's next large read.
        while let Some(&PendingRequest { is_write, weight }) = self.unanswered.front()
            && self.signal.has_space(unread_max)
            && let Poll::Ready(answer) =
                self.session.poll_answer(&mut Context::from_waker(&self.waker))
        {
            self.unanswered.pop_front();
            self.unanswered_bytes.set(self.unanswered_bytes.get() - weight);
            if let Some(sent_pops) = &mut sent_pops {
                let pop = self.pop.take_if(|_| self.unanswered.is_empty());
                let popped = pop.and_then(|pop| pop.popped(answer.as_ref().ok()?));
                // A client sends its next command only after it has received the response to its
                // pop, so this response confirms the delivery of the previous one.
                if let Some(previous) =
                    std::mem::replace(&mut self.sent_pop, sent_pops.record(popped))
                {
                    sent_pops.confirm(previous);
                }
            }
            events.push((self.id, Event::Answer(self.build_response(answer, is_write, member))));
        }
    }

    /// Appends the client's notifications to `events`: status changes of its blocked command, and
    /// cache invalidations.
    fn collect_notifications(&mut self, has_leader: bool, events: &mut Vec<(SessionId, Event)>) {
        if self.may_wait {
            self.may_wait = !self.unanswered.is_empty();
            let is_blocked = self.may_wait && self.session.is_waiting();
            let waiting = if !is_blocked {
                WaitState::No
            } else if has_leader || self.session.may_be_served() {
                // While the shard has a leader, an element can be popped for the command at any
                // time, before the router learns of it.
                WaitState::MayBeServed
            } else {
                WaitState::Unserved
            };
            if self.waiting == WaitState::No
                && waiting != WaitState::No
                && let Some(ids) = self.session.awaited_ids()
            {
                events.push((self.id, Event::Resolved(ids)));
            }
            if self.waiting != waiting {
                self.waiting = waiting;
                events.push((self.id, Event::Waiting(waiting)));
            }
        }
        let Some(ClientTracker { queue, signal, .. }) = &self.tracking else { return };
        queue.wake(&self.waker);
        while signal.has_space(UNREAD_BYTES_FREE)
            && let Some(invalidation) = queue.take()
        {
            let reservation = signal.reserve(invalidation.weight());
            let keys = match invalidation {
                Invalidation::Keys(keys) => Some(keys.names().to_vec()),
                Invalidation::All => None,
            };
            events.push((self.id, Event::Invalidation(keys, reservation)));
        }
    }

    /// Wraps `answer` in a response, and reserves memory for it if it is large. The member has
    /// already admitted the answer to the node's buffer pool.
    #[inline]
    fn build_response(
        &mut self,
        answer: Answer,
        is_write: bool,
        member: &dyn GroupMember,
    ) -> Response {
        // The member stopped because its shard moved away, for example while this node was stalled.
        // The node itself keeps running, so let the router retry on another member.
        if matches!(answer, Err(Error::Stopped { .. })) && member.was_removed() {
            return Err(Error::moved()).into();
        }
        let execution_time = self.session.execution_time(0);
        let messages = if is_write { self.session.take_messages().into() } else { Box::default() };
        let bytes = weight_of_response(&answer, &messages);
        if bytes < LARGE_RESPONSE_BYTES {
            return Response { answer, execution_time, reservation: None, messages };
        }
        let mut reservation = self.signal.reserve(bytes);
        reservation.is_read = !is_write;
        Response { answer, execution_time, reservation: Some(reservation), messages }
    }
}
