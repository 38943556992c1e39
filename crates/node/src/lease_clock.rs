//! The leader advances the lease clock of the versioned keys (`docs/decisions/0046`).
//!
//! A step says "advance to T", where T is a reading of the clock that this node has applied, plus
//! the monotonic time since then. So a step that is late, repeated or from a former leader adds
//! nothing twice, and the clock rests while there is no leader. It never uses the timestamps of
//! entries, which follow wall clocks.

use std::time::Duration;

use quorate_api::limits::LEASE_STEP_MS_MAX;
use quorate_api::{CommandId, OwnedCall, Reply};
use quorate_consensus::RATE_BOUND_PERCENT;
use quorate_consensus::planted::{self, Planted};
use quorate_env::Mono;
use quorate_replica::Replica;

use crate::internal_session::{InternalSession, call};

/// Each lease gets one step on top of its TTL, because the first step after a grant may count time
/// from before it.
const STEP: Duration = Duration::from_millis(LEASE_STEP_MS_MAX.cast_unsigned());

#[derive(Default)]
pub(crate) struct LeaseClock {
    /// The applied clock, and when this node first saw it as the leader.
    seen: Option<(u64, Mono)>,
    step: InternalSession<()>,
    /// The last step has ended leases. A step ends a limited number, so more may be due.
    may_have_more: bool,
}

impl LeaseClock {
    /// Takes the answer to a step at once. Waiting for the next tick would make the lease clock
    /// lose the time in between.
    #[inline]
    pub(crate) fn end_turn(&mut self, replica: &mut Replica) {
        // After a failure the next tick tries again.
        if !self.step.is_idle()
            && let Some((answer, ())) = self.step.take(replica)
        {
            self.may_have_more = matches!(answer, Ok(Reply::Int(1..)));
            self.look(replica);
        }
    }

    fn look(&mut self, replica: &Replica) {
        let state = replica.keyspace().versioned();
        if state.leases == 0 || !replica.is_leading() {
            self.seen = None;
        } else if self.seen.is_none_or(|(clock_ms, _)| clock_ms != state.lease_clock_ms) {
            let old = self.seen.filter(|_| planted::is(Planted::LeaseClockCountsAgain));
            self.seen =
                Some((state.lease_clock_ms, old.map_or_else(|| replica.now(), |old| old.1)));
        }
    }

    /// Proposes a step if one is due. The cluster format needs no check: leases exist only where
    /// the format knows VKV.TICK.
    pub(crate) fn on_tick(&mut self, replica: &mut Replica, tick: Duration) {
        self.look(replica);
        let Some((clock_ms, seen_at)) = self.seen.filter(|_| self.step.is_idle()) else { return };
        let passed = replica.now().since(seen_at);
        // Step early when a lease is due, or it would live until the next full step.
        let left_ms = replica.keyspace().versioned().first_deadline_ms.saturating_sub(clock_ms);
        let ends_a_lease = left_ms > 0 && sure(passed) >= Duration::from_millis(left_ms);
        // A step is capped at `STEP`, so take it now if the next tick would exceed that and lose
        // time.
        if ends_a_lease || sure(passed + tick) > STEP {
            self.step.begin(replica, &step(clock_ms, passed), ());
        } else if self.may_have_more {
            self.step.begin(replica, &step(clock_ms, Duration::ZERO), ());
        }
    }
}

/// Reduces `passed` by the bound on clock drift, because a lease holder's clock may be slower than
/// this node's.
fn sure(passed: Duration) -> Duration {
    passed * 100 / (100 + RATE_BOUND_PERCENT)
}

/// The step from `clock_ms`.
fn step(clock_ms: u64, passed: Duration) -> OwnedCall {
    let ms = u64::try_from(sure(passed).min(STEP).as_millis()).expect("it is at most a step");
    call(CommandId::VkvTick, &[clock_ms + ms])
}
