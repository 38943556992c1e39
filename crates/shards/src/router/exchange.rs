//! The queues that carry requests from the router's thread to a shard member's thread and responses
//! back, and the memory accounting for both directions.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::buffers::{Account, Charge};
use quorate_api::delivery::Recipient;
use quorate_api::scope::FullScope;
use quorate_api::shards::ShardId;
use quorate_api::{
    Answer, Args, Consistency, Error, Message, OwnedArgs, OwnedCall, Span, Spec, Transaction,
};
use quorate_keyspace::reply_size::bytes_of;
use tokio::sync::oneshot;

use super::group::MemberReport;

/// Identifies a client session, both in the router and on the threads of the shard members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionId {
    /// The session's index in the session tables. An index is reused after its session closes.
    pub(super) index: usize,
    /// Distinguishes this session from earlier sessions with the same index, whose responses may
    /// still be in flight.
    pub(super) generation: u64,
}

/// The session settings that apply to a client's subsequent requests: the read consistency, the ACL
/// version under which they were authorized, and the client's identity for the audit log.
#[derive(Clone, Debug, Default)]
pub(super) struct SessionSettings {
    pub(super) consistency: Option<Consistency>,
    pub(super) acl_version: Option<AclVersion>,
    pub(super) sender: Option<Sender>,
}

/// A request that the router sends to a shard member.
#[derive(Debug)]
pub(super) enum Request {
    /// A command whose arguments are stored in the buffers of the enclosing [`Batch`].
    Call {
        scope: FullScope,
        spec: &'static Spec,
        db: u8,
        consistency: Consistency,
        spans: Range<usize>,
    },
    Boxed(Box<BoxedRequest>),
}

/// Large or infrequent requests, which are boxed to keep [`Request`] small.
#[derive(Debug)]
pub(super) enum BoxedRequest {
    /// Updates the session's settings on the member. Opens the session if it is not open yet.
    Caller(SessionSettings),
    /// A command with an idempotency key.
    Call(FullScope, OwnedCall),
    Transact(FullScope, Transaction),
    /// Ends the session's blocked command as if the command had timed out.
    CutShort,
    /// Cancels the session's commands that wait for admission.
    Withdraw,
    /// Cancels all commands of a killed connection that have not started.
    Discard,
    /// Identifies the client of the following blocking command. `None` only after decoding, until
    /// the member's end of the link substitutes a proxy for the remote client.
    Recipient(Option<Arc<dyn Recipient>>),
    /// Makes the member return the messages of the session's scripts, instead of publishing them.
    ReturnMessages,
    Close,
    BeginTracking,
    TrackKeys(OwnedArgs),
    TrackPrefixes(Vec<Bytes>),
    HearOwnWrites(bool),
    EndTracking,
    /// Limits the number of keys that the member tracks for client-side caching. The limit applies
    /// to the whole member, so the request's session ID is ignored.
    LimitTracking(usize),
}

/// Requests from any number of sessions to one shard member, in submission order.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) requests: Vec<(SessionId, Request)>,
    pub(super) bytes: Vec<u8>,
    pub(super) spans: Vec<Span>,
    /// The estimated memory usage of the whole batch, in bytes.
    pub(super) weight: usize,
}

/// Estimates the memory usage of a command's arguments, in bytes.
#[inline]
pub(super) fn weight_of(args: Args<'_>) -> usize {
    args.payload_bytes() + args.len() * size_of::<Span>()
}

pub(super) fn weight_of_transaction(Transaction { watches, calls, .. }: &Transaction) -> usize {
    let watched = watches.iter().map(|watch| size_of_val(watch) + watch.key.len());
    watched.chain(calls.iter().map(|call| size_of_val(call) + weight_of(call.args.as_args()))).sum()
}

/// A member's response to one command or transaction.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) answer: Answer,
    /// How long the command ran on worker threads. Zero if the command ran on the event loop.
    pub(super) execution_time: Duration,
    /// Counts a large response against the memory limits until the front-end reads the response.
    pub(super) reservation: Option<UnreadBytesGuard>,
    /// The Pub/Sub messages of the request's scripts, which the router must publish.
    pub(super) messages: Box<[Message]>,
}

/// Estimates the memory usage of a response, in bytes.
#[inline]
pub(super) fn weight_of_response(answer: &Answer, messages: &[Message]) -> usize {
    answer.as_ref().map_or(0, bytes_of) + messages.iter().map(Message::weight).sum::<usize>()
}

impl From<Answer> for Response {
    fn from(answer: Answer) -> Self {
        Self { answer, execution_time: Duration::ZERO, reservation: None, messages: Box::default() }
    }
}

/// Whether a session's blocking command, such as `BLPOP`, is waiting for data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WaitState {
    #[default]
    No,
    /// The command is blocked, but the shard may already have popped an element for it.
    MayBeServed,
    /// The command is blocked on a member that has no leader, and that member knows that no element
    /// was popped for the command.
    Unserved,
}

/// A response or notification that a shard member sends to the router.
#[derive(Debug)]
pub(super) enum Event {
    Answer(Response),
    Waiting(WaitState),
    /// Invalidates the listed keys in the client's cache, or all keys if the list is `None`.
    Invalidation(Option<Vec<Bytes>>, UnreadBytesGuard),
    /// The stream IDs after which the session's blocked `XREAD` waits. A retry uses these IDs,
    /// because another member could resolve `$` to a later ID and skip entries.
    Resolved(OwnedArgs),
    /// The member is about to stop serving. The router should stop sending requests, wait for the
    /// outstanding responses, and close the exchange. The event's session ID is ignored.
    Retired,
    /// Asks a remote router whether the session's client is connected. The two ends of the link
    /// handle this event and `Disconnect`; a local member calls the [`Recipient`] directly.
    Probe(oneshot::Sender<bool>),
    /// Asks a remote router to disconnect the session's client.
    Disconnect,
}

/// A two-way channel between the router and the relay task on a shard member's thread. Each side
/// locks the channel about twice per event loop iteration.
#[derive(Debug)]
pub(super) struct RelayChannel {
    state: Mutex<State>,
    /// The estimated size of the request batches that the member has not processed yet.
    pub(super) queued_bytes: AtomicUsize,
    /// The estimated size of the requests that the member has dequeued but not yet answered.
    pub(super) unanswered_bytes: AtomicUsize,
    /// The size of the large responses and invalidations that clients have not read yet. The
    /// exchanges of all shards share this account.
    pub(super) unread_bytes: Account,
    /// Set if the member is local: a log index that covers all responses that any router of this
    /// node has received from the shard.
    pub(super) answered_up_to: OnceLock<Arc<AtomicU64>>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) batches: VecDeque<Batch>,
    /// Request batches that are held back for group commit. The member must not take them until the
    /// node's current round of writes is complete.
    pub(super) gathered: VecDeque<Batch>,
    /// The wakers of other relays on the member's thread that have batches of the same group commit
    /// round. This exchange's relay must wake them.
    pub(super) other_relays: Vec<Waker>,
    /// Empty batches that the relay has returned, so that the router can reuse their buffers.
    pub(super) spare: Vec<Batch>,
    pub(super) events: Vec<(SessionId, Event)>,
    /// The indexes of the sessions that the relay must poll. For a remote member, the router's
    /// exchange instead lists the ticket numbers of the large responses that clients have read.
    pub(super) woken: Vec<usize>,
    pub(super) report: MemberReport,
    /// The member's side of the exchange has closed. Requests that remain in `batches` never
    /// reached the member.
    pub(super) is_member_closed: bool,
    /// The router's side of the exchange has closed.
    pub(super) is_router_closed: bool,
    /// The member is about to stop serving, so the relay must send [`Event::Retired`] to the
    /// router.
    pub(super) is_retiring: bool,
    pub(super) relay_waker: Option<Waker>,
    pub(super) router_waker: Option<Waker>,
}

impl RelayChannel {
    pub(super) fn new(unread_bytes: Account) -> Self {
        Self {
            state: Mutex::default(),
            queued_bytes: AtomicUsize::new(0),
            unanswered_bytes: AtomicUsize::new(0),
            unread_bytes,
            answered_up_to: OnceLock::new(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns true if the member has certainly applied everything that this node's clients have
    /// seen of the shard.
    #[cold]
    pub(super) fn has_caught_up(&self) -> bool {
        let applied = self.lock().report.applied;
        self.answered_up_to.get().is_some_and(|index| applied >= index.load(Ordering::Relaxed))
    }

    /// Fails if the node has no memory for a read response of size `bytes`.
    pub(super) fn check_space(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= quorate_api::limits::UNREAD_BYTES_FREE {
            return Ok(());
        }
        // All sessions share one account, so the pool's allowance per account applies to all
        // sessions together.
        self.unread_bytes.check_reply(bytes)
    }

    /// Runs `change` on the locked state, releases the lock, and then wakes the waker that `change`
    /// returned.
    pub(super) fn update_and_wake(&self, change: impl FnOnce(&mut State) -> Option<Waker>) {
        let waker = change(&mut self.lock());
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Closes the member's side of the exchange, and wakes the router.
    pub(super) fn end(&self) {
        self.update_and_wake(|state| {
            state.is_member_closed = true;
            state.other_relays.drain(..).for_each(Waker::wake);
            state.router_waker.take()
        });
    }

    /// Closes the router's side of the exchange, and wakes the relay.
    pub(super) fn close(&self) {
        self.update_and_wake(|state| {
            state.is_router_closed = true;
            state.relay_waker.take()
        });
    }
}

/// Wakes the task that forwards requests to a remote member. That task holds only a weak reference
/// to the exchange, and exits when it finds that the router has dropped the exchange.
impl Drop for RelayChannel {
    fn drop(&mut self) {
        self.update_and_wake(|state| state.relay_waker.take());
    }
}

/// The exchanges that [hold back](State::gathered) request batches for group commit.
#[derive(Default)]
pub(super) struct PendingExchanges {
    /// Each exchange, with its shard if the member is local.
    pub(super) exchanges: Vec<(Option<ShardId>, Arc<RelayChannel>)>,
}

impl PendingExchanges {
    /// Hands the gathered batches to the members. Of a local member's relays, only one is woken
    /// from here. That relay wakes the others, so that the member writes all batches as one entry.
    pub(super) fn release(mut self) {
        self.exchanges.sort_by_key(|(shard, _)| *shard);
        for of_member in self.exchanges.chunk_by(|one, two| one.0.is_some() && one.0 == two.0) {
            let Some(((_, last), others)) = of_member.split_last() else { continue };
            let mut wakers = Vec::new();
            for (_, exchange) in others {
                wakers.extend(exchange.lock().release_gathered());
            }
            last.update_and_wake(|state| {
                // Delegate the wake-ups only to a relay that this call wakes. A relay without a
                // registered waker may not have started yet, or may itself be waiting for one of
                // the other relays to wake it.
                if !state.is_member_closed && state.relay_waker.is_some() {
                    state.other_relays.append(&mut wakers);
                }
                state.release_gathered()
            });
            wakers.into_iter().for_each(Waker::wake);
        }
    }
}

impl State {
    /// Makes the gathered batches available to the member, and returns the waker of its relay.
    pub(super) fn release_gathered(&mut self) -> Option<Waker> {
        if !self.gathered.is_empty() {
            self.batches.append(&mut self.gathered);
        }
        self.relay_waker.take()
    }
}

/// A waker that makes the relay poll one session. Also counts the session's unread bytes, so that
/// the relay can apply backpressure to a slow client.
#[derive(Debug)]
pub(super) struct SessionWaker {
    index: usize,
    /// A weak reference, because events queued in the exchange refer to this signal. A strong
    /// reference would form a cycle, and leak an exchange that closes with queued events.
    exchange: Weak<RelayChannel>,
    /// The count of unread bytes across all sessions, shared with [`RelayChannel::unread_bytes`].
    node_unread_bytes: Account,
    unread_bytes: AtomicUsize,
    /// The relay has stopped sending to this session, and must be woken when the client reads.
    is_paused: AtomicBool,
}

impl SessionWaker {
    pub(super) fn new(exchange: &Arc<RelayChannel>, index: usize) -> Arc<Self> {
        Arc::new(Self {
            index,
            exchange: Arc::downgrade(exchange),
            node_unread_bytes: exchange.unread_bytes.clone(),
            unread_bytes: AtomicUsize::new(0),
            is_paused: AtomicBool::new(false),
        })
    }

    /// Returns whether the session has fewer than `bytes_max` unread bytes. If not, the relay is
    /// woken as soon as the client reads some of them.
    #[inline]
    pub(super) fn has_space(&self, bytes_max: usize) -> bool {
        let fits = || self.unread_bytes.load(Ordering::SeqCst) < bytes_max;
        if fits() {
            return true;
        }
        // Order matters: check the space again after setting the flag. If the last reservation was
        // dropped just before the flag was set, no wake-up would follow.
        self.is_paused.store(true, Ordering::SeqCst);
        fits()
    }

    /// Counts `bytes` as unread, for both the session and the node, until the returned reservation
    /// is dropped.
    pub(super) fn reserve(self: &Arc<Self>, bytes: usize) -> UnreadBytesGuard {
        self.unread_bytes.fetch_add(bytes, Ordering::SeqCst);
        let charge = Some(Box::new(self.node_unread_bytes.charge(bytes)));
        UnreadBytesGuard { signal: Arc::clone(self), bytes, is_read: false, charge }
    }

    /// Counts `bytes` as unread until the returned reservation is dropped. The drop also appends
    /// `index` to [`State::woken`] and wakes the member's side of the exchange.
    pub(super) fn reserve_and_notify(
        exchange: &Arc<RelayChannel>,
        index: usize,
        bytes: usize,
    ) -> UnreadBytesGuard {
        let signal = Self::new(exchange, index);
        signal.is_paused.store(true, Ordering::SeqCst);
        signal.reserve(bytes)
    }
}

impl Wake for SessionWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let Some(exchange) = self.exchange.upgrade() else { return };
        exchange.update_and_wake(|state| {
            state.woken.push(self.index);
            state.relay_waker.take()
        });
    }
}

/// A guard that counts the bytes of a response or invalidation as unread until it is dropped.
/// Dropping the guard may lock the exchange, so never drop it while holding that lock.
#[derive(Debug)]
pub(super) struct UnreadBytesGuard {
    signal: Arc<SessionWaker>,
    pub(super) bytes: usize,
    /// The response belongs to a read, so the client's node may replace the response with an error
    /// if the node is at its memory limit.
    pub(super) is_read: bool,
    charge: Option<Box<Charge>>,
}

impl UnreadBytesGuard {
    /// Stops counting the bytes against this node's memory limit. The bytes still count against
    /// their session's limit.
    pub(super) fn release_node_budget(&mut self) {
        self.charge = None;
    }

    /// Stops counting the bytes against their session's limit, so that the member sends the
    /// session's next responses. Returns the number of bytes that were still counted.
    pub(super) fn release_session_budget(&mut self) -> usize {
        let bytes = std::mem::take(&mut self.bytes);
        self.signal.unread_bytes.fetch_sub(bytes, Ordering::SeqCst);
        if self.signal.is_paused.swap(false, Ordering::SeqCst) {
            self.signal.wake_by_ref();
        }
        bytes
    }
}

impl Drop for UnreadBytesGuard {
    fn drop(&mut self) {
        self.release_node_budget();
        self.release_session_budget();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct WakeFlag(AtomicBool);

    impl Wake for WakeFlag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn releasing_batches_wakes_a_sleeping_relay_even_if_another_relay_has_not_started() {
        let [sleeping, starting] =
            [(); 2].map(|()| Arc::new(RelayChannel::new(Account::default())));
        let woken = Arc::new(WakeFlag::default());
        sleeping.lock().relay_waker = Some(Waker::from(Arc::clone(&woken)));
        let exchanges = [&sleeping, &starting].map(|it| (Some(ShardId(1)), Arc::clone(it)));
        PendingExchanges { exchanges: exchanges.to_vec() }.release();
        assert!(woken.0.load(Ordering::Relaxed));
    }
}
