//! Keeps the stale reads of a follower close to the leader's state.
//!
//! A follower normally learns of a commit from the next append or heartbeat, so a client that
//! writes to the leader and then reads from a follower would usually miss its own write. A follower
//! that serves stale reads therefore subscribes to the leader's commit notifications.
//!
//! Notifications alone are not enough. The client's read can arrive before the notification, or
//! while the follower is syncing the entry, and the first read precedes the subscription. Reads
//! therefore wait briefly for the entries that the follower has received or heard of. Waiting is
//! only an optimization, and is limited so that frequent writes, a slow disk or a distant leader
//! cannot make stale reads slow.

use std::task::Context;
use std::time::Duration;

use quorate_consensus::Index;
use quorate_env::Mono;
use quorate_env::clock::Sleep;

use crate::context::local::ReplicaContext;

/// How long a follower stays subscribed after its last stale read.
const SUBSCRIPTION_TIME: Duration = Duration::from_secs(60);
/// The longest time that a stale read waits.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// To limit waiting, each wait adds this multiple of its duration to a time debt that decreases in
/// real time. In the long run, stale reads therefore wait for at most a tenth of the time.
const DEBT_FACTOR: u32 = 10;
/// Stale reads run without waiting for recent entries while the time debt from earlier waits
/// exceeds this limit.
const DEBT_MAX: Duration = Duration::from_secs(1);

/// The wait of one batch of stale reads.
struct StaleReadWait {
    since: Mono,
    /// The index that must be applied before the reads run. `None` until the leader has replied to
    /// a new subscription to its commits.
    target: Option<Index>,
    /// The number of queued reads when `target` was chosen.
    reads: usize,
    timer: Sleep,
}

/// Decides when a follower subscribes to commits, and when its stale reads run.
#[derive(Default)]
pub(crate) struct StaleReadScheduler {
    /// True if a client has submitted a stale read since the last tick.
    has_new_read: bool,
    subscribed_until: Option<Mono>,
    wait: Option<StaleReadWait>,
    debt_ends_at: Mono,
}

impl StaleReadScheduler {
    /// Records that a client has submitted a stale read.
    pub(crate) fn record_read(&mut self) {
        self.has_new_read = true;
    }

    fn has_readers(&self) -> bool {
        self.has_new_read || self.subscribed_until.is_some()
    }

    /// Renews this follower's subscription to commit notifications, or lets it expire if there were
    /// no recent stale reads.
    pub(super) fn on_tick(&mut self, on: &mut ReplicaContext) {
        if std::mem::take(&mut self.has_new_read) {
            self.subscribed_until = Some(on.now() + SUBSCRIPTION_TIME);
        }
        self.subscribed_until.take_if(|until| *until <= on.now());
        if self.has_readers() {
            on.ask_for_commits();
        }
    }

    /// Returns true if the queued stale reads should wait for entries that are not applied
    /// yet. The caller must call [`StaleReadScheduler::end_wait`] when it runs the reads.
    pub(super) fn should_wait(&mut self, on: &mut ReplicaContext, reads: usize) -> bool {
        if !self.has_readers() || !on.other_leader().is_some_and(|it| on.is_reachable(it)) {
            return false;
        }
        on.ask_for_commits();
        let commits = &on.links.commits;
        let received = on.group().map_or(Index(0), |group| group.last().0);
        let newest = commits.announced().map(|announced| announced.max(received));
        // Only a new read advances the target, or continuous writes would prolong every wait.
        let unchanged = self.wait.as_ref().filter(|wait| wait.reads == reads);
        let target = unchanged.and_then(|wait| wait.target).or(newest);
        if !commits.is_asking() || target.is_some_and(|target| target <= on.applied()) {
            return false;
        }
        let now = on.now();
        if self.debt_ends_at > now + DEBT_MAX {
            return false;
        }
        let start =
            || StaleReadWait { since: now, target, reads, timer: on.env.clock.sleep(WAIT_MAX) };
        let wait = self.wait.get_or_insert_with(start);
        wait.target = target;
        wait.reads = reads;
        now.since(wait.since) < WAIT_MAX
    }

    /// Ends the current wait of stale reads, if there is one, and adds its duration to the time
    /// debt that limits further waits.
    pub(super) fn end_wait(&mut self, on: &ReplicaContext) {
        if let Some(wait) = self.wait.take() {
            let waited = on.now().since(wait.since).min(WAIT_MAX);
            self.debt_ends_at = self.debt_ends_at.max(wait.since) + waited * DEBT_FACTOR;
        }
    }

    /// Returns true if the current wait has timed out. Otherwise, `cx` is woken at the timeout.
    pub(crate) fn poll_timeout(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(wait) = &mut self.wait else { return false };
        let is_over = wait.timer.as_mut().poll(cx).is_ready();
        if is_over {
            // Every replica has applied index 0, so this target makes the reads run even if the
            // timer fired early.
            wait.target = Some(Index(0));
        }
        is_over
    }
}
