//! Group commit across shards: decides when the routers send their batches of writes.
//!
//! A shard delays its next log entry until the clients of its last entry write again. With several
//! shards, those clients mostly write to another shard next, so entries become small and frequent.
//! A node therefore sends writes in **rounds**. A round gathers writes until most of the active
//! clients have joined, and each shard then commits its share of the round as one entry. All
//! routers of a node share the rounds, because each front thread would otherwise cause an entry.
//!
//! Only plain writes wait. Any other command, such as a read, a script, a blocking command or a
//! retry, ends the round immediately. Batches keep their order, so no request overtakes a write.
//!
//! If a round times out, the node stops counting the missing clients, whose shard may be stalled.
//! Repeated timeouts suspend the waiting, with exponential backoff.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Context;
use std::time::Duration;

use quorate_env::clock::Sleep;
use quorate_env::{Clock, Mono};

use super::exchange::PendingExchanges;

/// The longest time for which a write waits for other clients. A round's first write may arrive
/// just after the previous round was sent, so this must exceed a commit plus the clients' round
/// trip on a busy node. Otherwise healthy rounds time out, and the waiting stays suspended.
const WAIT_MAX: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A round is complete when at most one in this many clients is missing.
const MISSING_ONE_IN: usize = 16;
/// Writes wait for a round only if there are at least this many clients in total, and
/// `CLIENTS_PER_SHARD_MIN` per shard. With fewer clients, too few writes would share a log entry.
const CLIENTS_MIN: usize = 8;
const CLIENTS_PER_SHARD_MIN: usize = 2;
/// A round stops waiting at this many writes per shard. Larger rounds would save little, and would
/// leave the shards idle while the router works.
const WRITES_PER_SHARD_MAX: usize = 64;

/// The number of rounds that have timed out. Clients that joined in an earlier epoch do not count.
pub(super) type Epoch = u64;

/// The numbers of requests and clients in a round, or the amounts that one router has yet to add to
/// the round.
#[derive(Default)]
struct RoundCounts {
    requests: usize,
    /// How many of the requests [may wait](GroupCommit::allow_wait).
    deferrable: usize,
    clients: usize,
    has_full_batch: bool,
}

/// The state that all routers of a node share. Counts clients instead of writes, so that a client
/// with pipelines never waits for itself.
#[derive(Default)]
pub(super) struct GroupCommitState {
    open: RoundCounts,
    gathered: PendingExchanges,
    /// The time at which the open round times out. `None` until the round begins to wait.
    deadline: Option<Mono>,
    /// The deadline for the clients of earlier rounds to write again, set once all those rounds are
    /// answered. The clients get as much time as the last round took, which limits the delay if
    /// clients write independently of responses.
    return_deadline: Option<Mono>,
    epoch: Epoch,
    /// The number of clients with unanswered writes, including the clients of the open round.
    unanswered: usize,
    /// The largest value of `unanswered` since the open round began.
    active: usize,
    sent_at: Mono,
    suspended_until: Mono,
    /// For how long the next timeout suspends the waiting.
    backoff: Duration,
}

impl GroupCommitState {
    /// Returns until when the open round waits, or `None` if its batches must be sent.
    fn wait_until(&mut self, shards: usize, clock: &dyn Clock) -> Option<Mono> {
        if self.open.clients >= self.active - self.active / MISSING_ONE_IN {
            if self.deadline.is_some() {
                self.backoff -= self.backoff / 4;
            }
            return None;
        }
        if !self.may_wait(shards) {
            return None;
        }
        let now = clock.now();
        let limit = self.return_deadline.unwrap_or(now + WAIT_MAX);
        match self.deadline {
            None => (self.suspended_until..limit).contains(&now).then_some(limit),
            // Timers are expensive, so a round keeps its timer even if `limit` becomes earlier than
            // the timer's deadline.
            Some(deadline) if now < deadline.min(limit) => Some(deadline),
            Some(_) => {
                self.epoch += 1;
                self.unanswered = 0;
                self.suspended_until = now + self.backoff;
                self.backoff = (self.backoff * 2 + WAIT_MAX).min(BACKOFF_MAX);
                None
            }
        }
    }

    fn may_wait(&self, shards: usize) -> bool {
        shards > 1
            && self.open.deferrable == self.open.requests
            && !self.open.has_full_batch
            && self.open.deferrable < WRITES_PER_SHARD_MAX * shards
            && self.active >= CLIENTS_MIN.max(CLIENTS_PER_SHARD_MIN * shards)
    }

    /// Opens the next round, and returns the batches that have waited in the previous round.
    fn begin_next(&mut self, clock: &dyn Clock) -> PendingExchanges {
        self.active = self.unanswered;
        if self.open.clients > 0 && self.active >= CLIENTS_MIN {
            self.sent_at = clock.now();
        }
        self.open = RoundCounts::default();
        self.deadline = None;
        self.return_deadline = None;
        std::mem::take(&mut self.gathered)
    }
}

/// One router's handle to the node's write rounds. Locks the shared state once per batch, not once
/// per request.
#[derive(Default)]
pub(super) struct GroupCommit {
    shared: Arc<Mutex<GroupCommitState>>,
    local: PendingCounts,
    /// The open round's deadline and its timer. Only the router that made the round begin to wait
    /// has this timer.
    timer: Option<(Mono, Sleep)>,
}

/// The changes to the write round counts that a router has accumulated since it last locked the
/// shared state.
#[derive(Default)]
struct PendingCounts {
    epoch: Epoch,
    queued: RoundCounts,
    answered: usize,
}

impl PendingCounts {
    fn add_to<'a>(
        &mut self,
        shared: &'a Mutex<GroupCommitState>,
        clock: &dyn Clock,
    ) -> MutexGuard<'a, GroupCommitState> {
        let mut rounds = shared.lock().unwrap_or_else(PoisonError::into_inner);
        let next = Self { epoch: rounds.epoch, ..Self::default() };
        let Self { epoch, queued, answered } = std::mem::replace(self, next);
        rounds.open.requests += queued.requests;
        rounds.open.deferrable += queued.deferrable;
        rounds.open.has_full_batch |= queued.has_full_batch;
        if epoch == rounds.epoch {
            rounds.open.clients += queued.clients;
            rounds.unanswered = rounds.unanswered + queued.clients - answered;
            rounds.active = rounds.active.max(rounds.unanswered);
            let is_last_response = answered > 0 && rounds.unanswered <= rounds.open.clients;
            if is_last_response && rounds.active >= CLIENTS_MIN {
                let now = clock.now();
                rounds.return_deadline = Some(now + now.since(rounds.sent_at).min(WAIT_MAX));
            }
        }
        rounds
    }
}

impl GroupCommit {
    pub(super) fn new(shared: Arc<Mutex<GroupCommitState>>) -> Self {
        Self { shared, local: PendingCounts::default(), timer: None }
    }

    /// Records that a request of any kind was appended to a batch.
    #[inline]
    pub(super) fn on_request(&mut self) {
        self.local.queued.requests += 1;
    }

    /// Records that one of the requests may wait: a plain write, or the opening or closing of a
    /// session. Otherwise a client that connects or changes its thread would end several rounds.
    #[inline]
    pub(super) fn allow_wait(&mut self) {
        self.local.queued.deferrable += 1;
    }

    /// Records that a batch was sent early because of its size, which ends the round.
    pub(super) fn on_full_batch(&mut self) {
        self.local.queued.has_full_batch = true;
    }

    /// Adds a previously idle client to the open round. Pass the result to [`Self::leave`] when the
    /// client's first response arrives.
    #[inline]
    pub(super) fn join(&mut self) -> Epoch {
        self.local.queued.clients += 1;
        self.local.epoch
    }

    #[inline]
    pub(super) fn leave(&mut self, epoch: Epoch) {
        self.local.answered += usize::from(epoch == self.local.epoch);
    }

    /// Reports the clients that a batch of responses has answered. If requests are queued, the next
    /// call of [`Self::flush`] reports the clients instead.
    pub(super) fn report_responses(&mut self, clock: &dyn Clock) {
        if self.local.answered > 0 && self.local.queued.requests == 0 {
            let deadline = self.local.add_to(&self.shared, clock).deadline;
            self.timer.take_if(|(own, _)| Some(*own) != deadline);
        }
    }

    /// Adds the router's queued requests to the open round. If the round waits, calls `gather` to
    /// store the router's batches, and wakes `cx` if this method must be called again. Otherwise
    /// returns the round's earlier batches, which the router must send with its own batches.
    pub(super) fn flush(
        &mut self,
        shards: usize,
        clock: &dyn Clock,
        cx: &mut Context<'_>,
        gather: impl FnOnce(&mut PendingExchanges),
    ) -> Option<PendingExchanges> {
        let mut rounds = self.local.add_to(&self.shared, clock);
        if rounds.open.requests == 0 {
            self.timer = None;
            return None;
        }
        let Some(deadline) = rounds.wait_until(shards, clock) else {
            self.timer = None;
            return Some(rounds.begin_next(clock));
        };
        gather(&mut rounds.gathered);
        let begins_to_wait = rounds.deadline.replace(deadline).is_none();
        drop(rounds);
        self.timer.take_if(|(own, _)| *own != deadline);
        if begins_to_wait {
            self.timer = Some((deadline, clock.sleep_until(deadline)));
        }
        if let Some((_, timer)) = &mut self.timer
            && timer.as_mut().poll(cx).is_ready()
        {
            // A completed timer must not be polled again.
            *timer = clock.sleep_until(deadline);
            cx.waker().wake_by_ref();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::task::{Poll, Waker};

    use super::*;

    const SHARDS: usize = 4;
    const COMMIT_TIME: Duration = Duration::from_millis(1);

    thread_local! {
        static NOW: Cell<Mono> = Cell::default();
        static TIMERS: Cell<usize> = Cell::default();
    }

    struct ManualClock;

    impl Clock for ManualClock {
        fn now(&self) -> Mono {
            NOW.get()
        }
        fn wall_ms(&self) -> u64 {
            0
        }
        fn sleep_until(&self, at: Mono) -> Sleep {
            TIMERS.set(TIMERS.get() + 1);
            Box::pin(poll_fn(move |_| if NOW.get() < at { Poll::Pending } else { Poll::Ready(()) }))
        }
    }

    fn advance(time: Duration) {
        NOW.set(NOW.get() + time);
    }

    fn holds(rounds: &mut GroupCommit) -> bool {
        let mut is_gathered = false;
        let cx = &mut Context::from_waker(Waker::noop());
        rounds.flush(SHARDS, &ManualClock, cx, |_| is_gathered = true);
        is_gathered
    }

    /// Queues a pipeline of `depth` writes for each client, and returns whether the writes wait.
    fn write(rounds: &mut GroupCommit, clients: usize, depth: usize) -> bool {
        for _ in 0..clients {
            rounds.join();
            for _ in 0..depth {
                rounds.on_request();
                rounds.allow_wait();
            }
        }
        holds(rounds)
    }

    fn answer(rounds: &mut GroupCommit, epoch: Epoch, clients: usize) {
        (0..clients).for_each(|_| rounds.leave(epoch));
        rounds.report_responses(&ManualClock);
    }

    /// Returns a `GroupCommit` whose first round, with one write from each of `clients` clients,
    /// has been sent and is about to be answered.
    fn with_in_flight(clients: usize) -> GroupCommit {
        let mut rounds = GroupCommit::default();
        assert!(!write(&mut rounds, clients, 1));
        advance(COMMIT_TIME);
        rounds
    }

    #[test]
    fn group_commit_neither_delays_writes_nor_starts_a_timer_with_few_clients() {
        let mut rounds = GroupCommit::default();
        for depth in (1..CLIENTS_MIN).rev() {
            assert!(!write(&mut rounds, 1, 10 * depth));
        }
        assert_eq!(TIMERS.get(), 0);
    }

    #[test]
    fn a_round_waits_for_the_clients_of_all_shards_with_one_timer() {
        let mut rounds = with_in_flight(48);
        for _ in 1..SHARDS {
            answer(&mut rounds, 0, 12);
            assert!(write(&mut rounds, 12, 1));
        }
        answer(&mut rounds, 0, 12);
        assert!(write(&mut rounds, 8, 1));
        assert!(!write(&mut rounds, 1, 1), "one in 16 clients may be missing");
        assert_eq!(TIMERS.get(), 1);
    }

    #[test]
    fn group_commit_waits_for_the_clients_of_in_flight_writes_during_a_slow_commit() {
        let mut rounds = with_in_flight(45);
        for _ in 0..10 {
            assert!(write(&mut rounds, 3, 1));
            advance(5 * COMMIT_TIME);
            assert!(holds(&mut rounds));
            answer(&mut rounds, 0, 45);
            advance(2 * COMMIT_TIME);
            assert!(write(&mut rounds, 21, 1));
            assert!(!write(&mut rounds, 21, 1));
        }
    }

    #[test]
    fn a_non_write_request_a_full_batch_or_many_writes_end_the_group_commit_wait() {
        let mut rounds = with_in_flight(48);
        assert!(write(&mut rounds, 1, 1));
        rounds.on_request();
        assert!(!holds(&mut rounds));
        assert!(write(&mut rounds, 1, 1));
        rounds.on_full_batch();
        assert!(!holds(&mut rounds));
        assert!(!write(&mut rounds, SHARDS, WRITES_PER_SHARD_MAX));
    }

    #[test]
    fn a_lone_write_after_a_burst_does_not_wait() {
        let mut rounds = with_in_flight(48);
        answer(&mut rounds, 0, 48);
        advance(COMMIT_TIME);
        assert!(!write(&mut rounds, 1, 1));
    }

    #[test]
    fn the_clients_of_a_stalled_shard_delay_only_one_round() {
        let mut rounds = with_in_flight(48);
        answer(&mut rounds, 0, 24);
        assert!(write(&mut rounds, 24, 1));
        advance(WAIT_MAX);
        assert!(!holds(&mut rounds));
        advance(COMMIT_TIME);
        answer(&mut rounds, 0, 24);
        assert!(!write(&mut rounds, 24, 1));
        answer(&mut rounds, 0, 24);
        assert_eq!(rounds.shared.lock().unwrap().unanswered, 24, "late responses are not counted");
    }

    #[test]
    fn a_round_waits_for_the_clients_of_another_router() {
        let mut first = with_in_flight(24);
        let mut second = GroupCommit::new(Arc::clone(&first.shared));
        assert!(write(&mut second, 24, 1));
        answer(&mut first, 0, 24);
        assert!(write(&mut first, 12, 1));
        assert!(!write(&mut first, 12, 1));
        assert!(!holds(&mut second) && second.timer.is_none());
        assert_eq!(TIMERS.get(), 1);
    }

    #[test]
    fn repeated_timeouts_suspend_the_waiting_for_a_limited_time() {
        let mut rounds = with_in_flight(48);
        for _ in 0..300 {
            write(&mut rounds, 8, 1);
            advance(WAIT_MAX);
            assert!(!holds(&mut rounds));
        }
        assert!(TIMERS.get() < 15, "{} rounds waited", TIMERS.get());
        advance(BACKOFF_MAX);
        assert!(rounds.shared.lock().unwrap().unanswered > CLIENTS_MIN);
        assert!(write(&mut rounds, 1, 1));
    }
}
