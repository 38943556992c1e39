//! Delays and bundles the appends to followers that commits do not depend on
//! (`docs/design/replication.md`).
//!
//! Each append costs a follower a sync and several wake-ups, and several that arrive together cost
//! hardly more than one. So a follower that is not needed for a majority gets its appends in one
//! *bundle* with the next heartbeat. Raft allows any delay. If a follower that is needed for the
//! majority stalls, the bundle is sent after [`OVERDUE`] so that the waiting entries commit. The
//! two followers then swap roles.
//!
//! If the leader fails while a bundle is pending, only a follower that got its appends without
//! delay can win the election.
//!
//! A commit needs both the leader's log write and a follower's response, and each of them wakes the
//! leader. The first wake-up would only start the timer for an overdue commit. With a fast disk,
//! that timer [starts early](DelayedAppends::start_timer) instead, and the leader sleeps until the
//! follower responds.

use std::collections::BTreeMap;
use std::task::Context;
use std::time::Duration;

use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_env::clock::{Clock, Sleep};

/// A commit is overdue this long after the leader's own disk has the entry. If the time counted
/// from the proposal, every commit would be overdue on a slow disk.
const OVERDUE: Duration = Duration::from_millis(4);
/// A heartbeat also sends a follower's delayed appends, but at most this often, because each read
/// index request causes heartbeats too.
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(4);
/// The maximum number of appends that are delayed for one follower. This is half of the limit on
/// unacknowledged appends, at which Raft would stop sending.
const BUNDLE_APPENDS: usize = 32;
/// A follower's delayed appends are sent as soon as they reach this size, because the sync is then
/// a small part of their cost.
const BUNDLE_BYTES: usize = 128 * 1024;
/// How long appends to a follower are not delayed after one of its clients needed the leader. Such
/// clients wait until their own node has applied an entry.
const HURRY_TIME: Duration = Duration::from_secs(1);

/// The Raft appends that the leader delays in order to send them together, by follower.
pub(crate) struct DelayedAppends<T> {
    followers: BTreeMap<NodeId, CoalescedAppends<T>>,
    /// The index of an uncommitted entry, and a timer that fires when its commit is overdue.
    timer: Option<(Index, Sleep)>,
}

struct CoalescedAppends<T> {
    appends: Vec<T>,
    bytes: usize,
    /// When delayed appends were last sent to this follower.
    sent_at: Mono,
    hurried_until: Mono,
}

impl<T> DelayedAppends<T> {
    pub(crate) fn new() -> Self {
        Self { followers: BTreeMap::new(), timer: None }
    }

    /// Adds an append for the follower `to`. `waiting_bytes` is the append's size, or `None` if it
    /// must not be delayed. Moves the appends that must be sent now to `out`, in order.
    pub(crate) fn add(
        &mut self,
        to: NodeId,
        append: T,
        waiting_bytes: Option<usize>,
        now: Mono,
        out: &mut Vec<T>,
    ) {
        let bundle = self.of(to);
        bundle.appends.push(append);
        bundle.bytes += waiting_bytes.unwrap_or(BUNDLE_BYTES);
        let is_full = bundle.bytes >= BUNDLE_BYTES || bundle.appends.len() >= BUNDLE_APPENDS;
        if is_full || now < bundle.hurried_until {
            bundle.release(now, out);
        }
    }

    /// Moves the delayed appends for `node` to `out`, because a heartbeat wakes that follower
    /// anyway. Does nothing within `HEARTBEAT_PAUSE` of the last time that they were sent.
    pub(crate) fn heartbeat(&mut self, node: NodeId, clock: &dyn Clock, out: &mut Vec<T>) {
        let Some(bundle) = self.followers.get_mut(&node).filter(|it| !it.appends.is_empty()) else {
            return;
        };
        let now = clock.now();
        if now >= bundle.sent_at + HEARTBEAT_PAUSE {
            bundle.release(now, out);
        }
    }

    /// Moves the delayed appends of each follower for which `wanted` returns true to `out`.
    pub(crate) fn release(
        &mut self,
        wanted: impl Fn(NodeId) -> bool,
        clock: &dyn Clock,
        out: &mut Vec<T>,
    ) {
        for (node, bundle) in &mut self.followers {
            if !bundle.appends.is_empty() && wanted(*node) {
                bundle.release(clock.now(), out);
            }
        }
    }

    /// Moves the delayed appends for `node` to `out`, and stops delaying its appends for a while,
    /// because its clients are waiting.
    pub(crate) fn hurry(&mut self, node: NodeId, now: Mono, out: &mut Vec<T>) {
        let bundle = self.of(node);
        bundle.hurried_until = now + HURRY_TIME;
        bundle.release(now, out);
    }

    /// Moves all delayed appends to `out` if a commit is overdue; `cx` is woken when one will be.
    /// `own` is the last entry on the leader's disk.
    pub(crate) fn poll(
        &mut self,
        (commit, own): (Index, Index),
        clock: &dyn Clock,
        cx: &mut Context<'_>,
        out: &mut Vec<T>,
    ) {
        self.timer.take_if(|(awaited, _)| *awaited <= commit);
        if own <= commit || self.is_empty() {
            return;
        }
        let (_, timer) = self.timer.get_or_insert_with(|| (own, clock.sleep(OVERDUE)));
        if !planted::is(PlantedBug::OverdueBundleWaits) && timer.as_mut().poll(cx).is_ready() {
            self.timer = None;
            self.release(|_| true, clock, out);
        }
    }

    /// Starts the timer for the entry at `index` while the leader is still writing that entry,
    /// which is expected to take `write_time`. Returns true if the timer will wake `cx`.
    ///
    /// A slow disk starts no timer, because its latency varies by more than [`OVERDUE`].
    pub(crate) fn start_timer(
        &mut self,
        index: Index,
        write_time: Duration,
        clock: &dyn Clock,
        cx: &mut Context<'_>,
    ) -> bool {
        if write_time < OVERDUE {
            self.timer.get_or_insert_with(|| (index, clock.sleep(write_time + OVERDUE)));
        }
        // An expired timer means that the leader's disk is late, so the commit is not overdue yet.
        self.timer.take_if(|(_, timer)| timer.as_mut().poll(cx).is_ready());
        self.timer.is_some()
    }

    /// Returns whether no append is being delayed.
    pub(crate) fn is_empty(&self) -> bool {
        self.followers.values().all(|bundle| bundle.appends.is_empty())
    }

    /// Handles the loss of the connection to `node`. Moves all delayed appends to `out`, because
    /// commits may now need the other followers.
    pub(crate) fn lose(&mut self, node: NodeId, clock: &dyn Clock, out: &mut Vec<T>) {
        self.release(|_| true, clock, out);
        self.followers.remove(&node);
    }

    fn of(&mut self, node: NodeId) -> &mut CoalescedAppends<T> {
        let (sent_at, hurried_until) = Default::default();
        let empty = CoalescedAppends { appends: Vec::new(), bytes: 0, sent_at, hurried_until };
        self.followers.entry(node).or_insert(empty)
    }
}

impl<T> CoalescedAppends<T> {
    fn release(&mut self, now: Mono, out: &mut Vec<T>) {
        out.append(&mut self.appends);
        (self.bytes, self.sent_at) = (0, now);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    const SPARE: NodeId = NodeId(3);
    const START: Mono = Mono(Duration::from_secs(5));

    /// A clock that is stopped at the given time after `START`. Its timers fire immediately.
    struct FixedClock(Duration);

    impl Clock for FixedClock {
        fn now(&self) -> Mono {
            START + self.0
        }
        fn wall_ms(&self) -> u64 {
            0
        }
        fn sleep_until(&self, _: Mono) -> Sleep {
            Box::pin(std::future::ready(()))
        }
    }

    /// Adds the append of entry `index`.
    fn add((bundles, out): &mut (DelayedAppends<u64>, Vec<u64>), index: u64, bytes: Option<usize>) {
        bundles.add(SPARE, index, bytes, START, out);
    }

    /// Returns a bundler that is delaying the appends of entries 1 to 3.
    fn holding() -> (DelayedAppends<u64>, Vec<u64>) {
        let mut both = (DelayedAppends::new(), Vec::new());
        (1..=3).for_each(|index| add(&mut both, index, Some(10)));
        assert!(both.1.is_empty());
        both
    }

    #[test]
    fn delayed_appends_are_sent_when_a_commit_has_waited_too_long_for_followers() {
        let goes = |commit, own| {
            let ((mut bundles, mut out), cx) = (holding(), &mut Context::from_waker(Waker::noop()));
            bundles.poll((Index(commit), Index(own)), &FixedClock(OVERDUE), cx, &mut out);
            out == [1, 2, 3]
        };
        assert!(goes(2, 3));
        assert!(!goes(3, 3), "all are committed");
        assert!(!goes(2, 2), "the leader's own disk is late");
    }

    #[test]
    fn delayed_appends_are_not_flushed_if_the_timer_expires_during_the_leaders_write() {
        let ((mut bundles, mut out), cx) = (holding(), &mut Context::from_waker(Waker::noop()));
        let clock = FixedClock(OVERDUE);
        assert!(!bundles.start_timer(Index(3), Duration::ZERO, &clock, cx), "it wakes nobody");
        bundles.poll((Index(2), Index(2)), &clock, cx, &mut out);
        assert!(out.is_empty());
    }

    #[test]
    fn a_heartbeat_flushes_delayed_appends_unless_they_were_flushed_recently() {
        let mut both = holding();
        both.0.heartbeat(SPARE, &FixedClock(Duration::ZERO), &mut both.1);
        add(&mut both, 4, Some(10));
        both.0.heartbeat(SPARE, &FixedClock(HEARTBEAT_PAUSE / 2), &mut both.1);
        assert_eq!(both.1, [1, 2, 3]);
        both.0.heartbeat(SPARE, &FixedClock(HEARTBEAT_PAUSE), &mut both.1);
        assert_eq!(both.1, [1, 2, 3, 4]);
    }

    #[test]
    fn an_urgent_or_large_append_flushes_the_delayed_appends_before_it() {
        for bytes in [None, Some(BUNDLE_BYTES)] {
            let mut both = holding();
            add(&mut both, 4, bytes);
            assert_eq!(both.1, [1, 2, 3, 4]);
        }
    }

    #[test]
    fn a_bundle_has_a_limited_number_of_appends() {
        let mut both = holding();
        (4..=BUNDLE_APPENDS as u64 + 1).for_each(|index| add(&mut both, index, Some(0)));
        assert_eq!(both.1.len(), BUNDLE_APPENDS);
    }

    #[test]
    fn appends_are_not_delayed_for_a_follower_that_serves_clients() {
        let mut both = holding();
        both.0.hurry(SPARE, START, &mut both.1);
        assert_eq!(both.1, [1, 2, 3]);
        add(&mut both, 4, Some(10));
        assert_eq!(both.1, [1, 2, 3, 4]);
    }

    #[test]
    fn delayed_appends_are_flushed_when_the_follower_without_a_delay_is_lost() {
        let (mut bundles, mut out) = holding();
        bundles.lose(NodeId(2), &FixedClock(Duration::ZERO), &mut out);
        assert_eq!(out, [1, 2, 3]);
    }
}
