//! Advances the replicated clock by which the leases of versioned keys expire
//! (`docs/design/etcd.md`).
//!
//! The leader periodically proposes a *step*: a `VKV.TICK` command that means "advance the clock to
//! T". T is the clock value that the leader has applied, plus the monotonic time elapsed since
//! then. Because T is absolute, a step that is late, repeated or from a former leader never counts
//! time twice. The clock pauses while there is no leader. It never uses the timestamps of log
//! entries, which follow wall clocks.

use std::time::Duration;

use quorate_api::limits::LEASE_STEP_MS_MAX;
use quorate_api::{CommandId, OwnedCall, Reply};
use quorate_consensus::RATE_BOUND_PERCENT;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::Mono;
use quorate_replica::Replica;

use crate::context::internal_session::{InternalSession, call};

/// The maximum time by which one `VKV.TICK` advances the lease clock. Each lease lasts this much
/// longer than its TTL, because the first advance after a grant may include time from before the
/// grant.
const STEP_MAX: Duration = Duration::from_millis(LEASE_STEP_MS_MAX.cast_unsigned());

#[derive(Default)]
pub(crate) struct LeaseClock {
    /// The applied value of the lease clock in milliseconds, and the time at which this leader
    /// first observed that value.
    observed: Option<(u64, Mono)>,
    session: InternalSession<()>,
    /// The last `VKV.TICK` expired some leases. Each command expires a limited number, so more
    /// leases may be due.
    may_expire_more: bool,
}

impl LeaseClock {
    /// Handles the reply to a pending `VKV.TICK` at the end of an event loop iteration. Waiting for
    /// the node's next timer tick would make the lease clock lose the time in between.
    #[inline]
    pub(crate) fn end_turn(&mut self, replica: &mut Replica) {
        // A failed command needs no handling here, because `on_tick` retries it.
        if !self.session.is_idle()
            && let Some((answer, ())) = self.session.take(replica)
        {
            self.may_expire_more = matches!(answer, Ok(Reply::Int(1..)));
            self.observe(replica);
        }
    }

    fn observe(&mut self, replica: &Replica) {
        let state = replica.keyspace().versioned();
        if state.leases == 0 {
            self.observed = None;
        } else if self.observed.is_none_or(|(clock_ms, _)| clock_ms != state.lease_clock_ms) {
            let observed_at = match self.observed {
                Some((_, previous)) if planted::is(PlantedBug::LeaseClockCountsAgain) => previous,
                _ => replica.now(),
            };
            self.observed = Some((state.lease_clock_ms, observed_at));
        }
    }

    /// Proposes a `VKV.TICK` to advance the lease clock, if one is due. The cluster format needs no
    /// check, because leases only exist in formats that support the command.
    pub(crate) fn on_tick(&mut self, replica: &mut Replica, tick: Duration) {
        self.observe(replica);
        let Some((clock_ms, observed_at)) = self.observed else { return };
        if !self.session.is_idle() {
            return;
        }
        let elapsed = replica.now().since(observed_at);
        // Advance the clock early if a lease is due. Otherwise the lease would live until the next
        // regular advance.
        let remaining_ms =
            replica.keyspace().versioned().first_deadline_ms.saturating_sub(clock_ms);
        let expires_lease =
            remaining_ms > 0 && discount_drift(elapsed) >= Duration::from_millis(remaining_ms);
        // One advance is capped at `STEP_MAX`. If waiting for another tick would exceed the cap,
        // advance now, so that the lease clock loses no time.
        if expires_lease || discount_drift(elapsed + tick) > STEP_MAX {
            self.session.begin(replica, &tick_command(clock_ms, elapsed), ());
        } else if self.may_expire_more {
            self.session.begin(replica, &tick_command(clock_ms, Duration::ZERO), ());
        }
    }
}

/// Reduces `elapsed` by the maximum clock drift, because a lease holder's clock may run slower than
/// this node's clock.
fn discount_drift(elapsed: Duration) -> Duration {
    elapsed * 100 / (100 + RATE_BOUND_PERCENT)
}

/// Builds the `VKV.TICK` command that advances the lease clock from `clock_ms` by `elapsed`,
/// reduced for clock drift and capped at [`STEP_MAX`].
fn tick_command(clock_ms: u64, elapsed: Duration) -> OwnedCall {
    let ms = u64::try_from(discount_drift(elapsed).min(STEP_MAX).as_millis())
        .expect("it is at most a step");
    call(CommandId::VkvTick, &[clock_ms + ms])
}
