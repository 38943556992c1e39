//! Estimates the time by which the cluster expires keys.
//!
//! The log's timestamps never go backwards. After a wall clock was ahead, they stay ahead of the
//! reply to TIME for a long while.

use std::time::{Duration, Instant};

use quorate_api::duration;
use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::say;

use crate::compare::{self, CLOCKS_MS};
use crate::target::Target;

/// The later of the cluster's wall clock and its log's time.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    wall_ms: u64,
    /// How far the log's time is ahead of the wall clock.
    ahead_ms: u64,
    read_at: Instant,
}

impl Clock {
    /// Reads the time. A follower only knows the last timestamp that it has applied, so the result
    /// is most accurate right after a write.
    pub(crate) fn of(target: &mut Target) -> Outcome<Self> {
        let (info, time) = target.retry(|it| Ok((it.info("raft")?, it.demand(&["TIME"])?)))?;
        let no_time = || StepError::Failed("the cluster sent an invalid reply to TIME".to_owned());
        let wall_ms = compare::time_ms(&time).ok_or_else(no_time)?.unsigned_abs();
        let by_last_write = info.number("stamp_ms").unwrap_or(0).saturating_sub(wall_ms);
        // A leader reports a negative number if its wall clock is behind the log.
        let by_leader =
            info.get("clock_ahead_ms").and_then(|it| it.strip_prefix('-')?.parse().ok());
        let ahead_ms = by_last_write.max(by_leader.unwrap_or(0));
        Ok(Self { wall_ms, ahead_ms, read_at: Instant::now() })
    }

    pub(crate) fn now_ms(self) -> u64 {
        let elapsed_ms = u64::try_from(self.read_at.elapsed().as_millis()).unwrap_or_default();
        self.wall_ms + self.ahead_ms + elapsed_ms
    }

    /// Warns if imported keys would expire earlier than the operator expects.
    pub(crate) fn warn_if_ahead(self) {
        if self.ahead_ms > CLOCKS_MS {
            let ahead = duration::rounded(Duration::from_millis(self.ahead_ms));
            say(&format!(
                "warning: the cluster expires keys by a time that is {ahead} ahead of its wall \
                 clock, because a node's clock was set incorrectly in the past. Imported keys \
                 expire that much sooner, and keys with a shorter TTL are not imported. To keep \
                 those keys, import into a new cluster"
            ));
        }
    }
}
