//! What passes between the root's thread and a member's, and how its bytes are counted.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::limits::UNREAD_BYTES_MAX;
use quorate_api::scope::Scope;
use quorate_api::{
    Answer, Args, Consistency, Error, OwnedArgs, OwnedCall, Span, Spec, Transaction,
};

use super::group::Report;

/// Names a client's session on all threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionId {
    /// Its place in the tables of sessions, which is used again.
    pub(super) index: usize,
    /// Tells it from earlier sessions in that place, whose answers may still be on their way.
    pub(super) generation: u64,
}

/// What a client has declared for its later submissions.
#[derive(Clone, Debug, Default)]
pub(super) struct Caller {
    pub(super) consistency: Option<Consistency>,
    pub(super) acl_version: Option<AclVersion>,
    pub(super) sender: Option<Sender>,
}

/// A request of a session to a member.
#[derive(Debug)]
pub(super) enum Request {
    /// A command whose arguments are in its batch.
    Call {
        scope: Scope,
        spec: &'static Spec,
        db: u8,
        consistency: Consistency,
        spans: Range<usize>,
    },
    BoxedRequest(Box<BoxedRequest>),
}

/// The requests that are larger, or rare.
#[derive(Debug)]
pub(super) enum BoxedRequest {
    /// The first one of a session opens it.
    Caller(Caller),
    Call(Scope, OwnedCall),
    Transact(Scope, Transaction),
    CutShort,
    Close,
    BeginTracking,
    TrackKeys(OwnedArgs),
    TrackPrefixes(Vec<Bytes>),
    HearOwnWrites(bool),
    EndTracking,
    /// This one is for the member, and belongs to no session.
    LimitTracking(usize),
}

/// Requests of many sessions, in order.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) requests: Vec<(SessionId, Request)>,
    pub(super) bytes: Vec<u8>,
    pub(super) spans: Vec<Span>,
    /// The memory that all of it takes.
    pub(super) weight: usize,
}

/// The memory of arguments.
#[inline]
pub(super) fn weight_of(args: Args<'_>) -> usize {
    args.payload_bytes() + args.len() * size_of::<Span>()
}

pub(super) fn weight_of_transaction(Transaction { watches, calls, .. }: &Transaction) -> usize {
    let watched = watches.iter().map(|watch| size_of_val(watch) + watch.key.len());
    watched.chain(calls.iter().map(|it| size_of_val(it) + weight_of(it.args.as_args()))).sum()
}

/// An answer of a member.
#[derive(Debug)]
pub(super) struct Answered {
    pub(super) answer: Answer,
    /// How long its command has been executed on lanes.
    pub(super) took: Duration,
    /// Counts a large answer until the front-end takes it.
    pub(super) load: Option<Reservation>,
}

impl From<Answer> for Answered {
    fn from(answer: Answer) -> Self {
        Self { answer, took: Duration::ZERO, load: None }
    }
}

/// Whether a command of a session is blocked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Waiting {
    #[default]
    No,
    /// An element may have been popped for it.
    MayBeServed,
    /// Its member has no leader, and knows that nothing was popped.
    Unserved,
}

/// What a member tells a session.
#[derive(Debug)]
pub(super) enum Event {
    Answer(Answered),
    Waiting(Waiting),
    /// These keys have changed; `None`: any key may have.
    Invalidation(Option<Vec<Bytes>>, Reservation),
    /// The IDs after which its blocked XREAD waits. Elsewhere `$` would mean later ones.
    Resolved(OwnedArgs),
    /// The router should finish what it has here, and close. This belongs to no session.
    Retired,
}

/// The meeting place of the two threads. Each side takes the lock about twice per turn.
#[derive(Debug)]
pub(super) struct Exchange {
    state: Mutex<State>,
    /// The weight of the batches that the member has not yet worked through.
    pub(super) queued_bytes: AtomicUsize,
    /// The weight of the submissions that it has taken out of them, and not yet answered.
    pub(super) unanswered_bytes: AtomicUsize,
    /// The bytes of large answers and invalidations that are not taken yet, of all members.
    pub(super) untaken_bytes: Arc<AtomicUsize>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) batches: VecDeque<Batch>,
    /// Empty batches, whose memory is used again.
    pub(super) spare: Vec<Batch>,
    pub(super) events: Vec<(SessionId, Event)>,
    /// The places of the sessions that the relay should look at.
    pub(super) woken: Vec<usize>,
    pub(super) report: Report,
    /// The member's end has gone. What is left in `batches` has never reached the member.
    pub(super) is_over: bool,
    /// The router's end has gone.
    pub(super) is_closed: bool,
    /// The relay should tell the router to leave.
    pub(super) is_retiring: bool,
    pub(super) relay: Option<Waker>,
    pub(super) router: Option<Waker>,
}

impl Exchange {
    pub(super) fn new(untaken_bytes: Arc<AtomicUsize>) -> Self {
        let (state, queued_bytes, unanswered_bytes) = Default::default();
        Self { state, queued_bytes, unanswered_bytes, untaken_bytes }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that there is space for the answer to a read. One that is too large by itself is left
    /// for the protocol to refuse.
    pub(super) fn check_space(&self, bytes: usize) -> Result<(), Error> {
        let untaken = self.untaken_bytes.load(Ordering::Relaxed);
        if untaken == 0 || untaken + bytes <= UNREAD_BYTES_MAX {
            return Ok(());
        }
        let reason = "answers that clients have not taken fill the memory which this node has for \
                      them";
        Err(Error::Overloaded { reason: reason.into() })
    }

    /// Changes the state, and wakes the task that `change` returns once the lock is free.
    pub(super) fn change(&self, change: impl FnOnce(&mut State) -> Option<Waker>) {
        let waker = change(&mut self.lock());
        waker.into_iter().for_each(Waker::wake);
    }

    /// Ends it from the member's side.
    pub(super) fn end(&self) {
        self.change(|state| {
            state.is_over = true;
            state.router.take()
        });
    }

    /// Ends it from the router's side.
    pub(super) fn close(&self) {
        self.change(|state| {
            state.is_closed = true;
            state.relay.take()
        });
    }
}

/// The end of a link does not keep its exchange, and notices here that the router has dropped it.
impl Drop for Exchange {
    fn drop(&mut self) {
        self.change(|state| state.relay.take());
    }
}

/// Has the relay look at one session, and counts what the relay has sent to it.
#[derive(Debug)]
pub(super) struct Signal {
    index: usize,
    /// Weak, because loads wait in it. An exchange that ends with some would be kept for ever.
    exchange: Weak<Exchange>,
    /// [`Exchange::untaken_bytes`].
    all_untaken_bytes: Arc<AtomicUsize>,
    untaken_bytes: AtomicUsize,
    /// The relay waits until something is taken.
    is_paused: AtomicBool,
}

impl Signal {
    pub(super) fn new(exchange: &Arc<Exchange>, index: usize) -> Arc<Self> {
        let (untaken_bytes, is_paused) = Default::default();
        let all_untaken_bytes = Arc::clone(&exchange.untaken_bytes);
        let exchange = Arc::downgrade(exchange);
        Arc::new(Self { index, exchange, all_untaken_bytes, untaken_bytes, is_paused })
    }

    /// True while less than `bytes_max` are not taken. Otherwise the relay is woken when some are.
    #[inline]
    pub(super) fn has_space(&self, bytes_max: usize) -> bool {
        let fits = || self.untaken_bytes.load(Ordering::SeqCst) < bytes_max;
        fits() || {
            // Order matters: the last load may have been dropped before the flag was set.
            self.is_paused.store(true, Ordering::SeqCst);
            fits()
        }
    }

    /// Counts `bytes` until the load is dropped.
    pub(super) fn put(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.untaken_bytes.fetch_add(bytes, Ordering::SeqCst);
        self.all_untaken_bytes.fetch_add(bytes, Ordering::Relaxed);
        Reservation { signal: Arc::clone(self), bytes, is_of_read: false, is_on_machine: true }
    }

    /// Counts `bytes`, and puts `index` among the woken ones when the load is dropped.
    pub(super) fn until_dropped(
        exchange: &Arc<Exchange>,
        index: usize,
        bytes: usize,
    ) -> Reservation {
        let signal = Self::new(exchange, index);
        signal.is_paused.store(true, Ordering::SeqCst);
        signal.put(bytes)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let Some(exchange) = self.exchange.upgrade() else { return };
        exchange.change(|state| {
            state.woken.push(self.index);
            state.relay.take()
        });
    }
}

/// Bytes that are counted by a [`Signal`]. It must not be dropped under the lock of its exchange.
#[derive(Debug)]
pub(super) struct Reservation {
    signal: Arc<Signal>,
    pub(super) bytes: usize,
    /// Its answer may be refused if the client's machine has no space for it.
    pub(super) is_of_read: bool,
    is_on_machine: bool,
}

impl Reservation {
    /// From now on the bytes count only for their session.
    pub(super) fn leave_machine(&mut self) {
        if std::mem::take(&mut self.is_on_machine) {
            self.signal.all_untaken_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.leave_machine();
        let Self { signal, bytes, .. } = self;
        signal.untaken_bytes.fetch_sub(*bytes, Ordering::SeqCst);
        if signal.is_paused.swap(false, Ordering::SeqCst) {
            signal.wake_by_ref();
        }
    }
}
