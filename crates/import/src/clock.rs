//! Estimates the cluster's wall clock, by which imported keys expire.

use std::time::Instant;

use quorate_client::halt::{Outcome, StepError};

use crate::compare;
use crate::target::TargetClient;

#[derive(Clone, Copy)]
pub(crate) struct ClusterClock {
    wall_ms: u64,
    read_at: Instant,
}

impl ClusterClock {
    pub(crate) fn of(target: &mut TargetClient) -> Outcome<Self> {
        let time = target.retry(|it| it.demand(&["TIME"]))?;
        let no_time = || StepError::Failed("the cluster sent an invalid reply to TIME".to_owned());
        let wall_ms = compare::time_ms(&time).ok_or_else(no_time)?.unsigned_abs();
        Ok(Self { wall_ms, read_at: Instant::now() })
    }

    pub(crate) fn now_ms(self) -> u64 {
        self.wall_ms + u64::try_from(self.read_at.elapsed().as_millis()).unwrap_or_default()
    }
}
