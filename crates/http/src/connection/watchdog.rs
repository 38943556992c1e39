//! Times out connections whose client does not finish its request headers, or stops sending and
//! reading.
//!
//! Each connection has one periodic timer instead of a timer per request. On each tick, the
//! watchdog compares the progress counters with their previous values. It never interrupts a
//! request that the node is processing, because the node enforces its own deadlines.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::Clock;

use super::progress::{ActivityCounters, ActivitySnapshot};

/// The time limits of a connection; see [`crate::Options`].
#[derive(Clone)]
pub(crate) struct TimeLimits {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) head: Duration,
    pub(crate) stuck: Duration,
    pub(crate) unused: Duration,
}

/// Resolves when the connection has timed out. Never resolves if there are no `limits`.
pub(super) async fn overdue(limits: Option<TimeLimits>, progress: Arc<ActivityCounters>) {
    let Some(TimeLimits { clock, head, stuck, unused }) = limits else { return pending().await };
    let most = |sight: ActivitySnapshot| if sight.between_requests { unused } else { stuck };
    let mut before = progress.look();
    let mut still_since = clock.now();
    loop {
        let left = most(before).saturating_sub(clock.now().since(still_since));
        clock.sleep(head.min(left)).await;
        let (sight, now) = (progress.look(), clock.now());
        let same_head = sight.in_head && before.in_head && sight.requests == before.requests;
        let moves = sight.owes_answer || sight.moved != before.moved;
        if moves {
            still_since = now;
        }
        if same_head || now.since(still_since) >= most(sight) {
            return;
        }
        before = sight;
    }
}
