//! Retries an operator's membership change while another change is in progress.
//!
//! Raft permits one membership change at a time. The leader also makes such changes by itself, for
//! example to record a zone or the step of a split, and an operator can't foresee those.

use std::time::Duration;

use quorate_api::error::cause::Cause;
use quorate_api::retry::{RequestKind, RetryPolicy};
use quorate_api::{AdminReply, AdminRequest, Error};

use super::Node;
use crate::context::outcome::{AdminResult, transfer_timeout};

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl Node {
    /// Sends `request` to the leader once. Use this for a change that was derived from the current
    /// membership, because a concurrent change can invalidate that decision.
    ///
    /// # Errors
    /// The same errors as for [`administer`](quorate_api::Api::administer).
    pub async fn administer_once(&self, request: AdminRequest) -> Result<AdminReply, Error> {
        let answer = self.ask_leader(request);
        answer.await.unwrap_or_else(|_| Err(Error::unknown("the node stopped")))
    }

    /// Repeats `attempt` while the leader rejects it because of another change, for at least one
    /// election timeout. The leader validates each attempt against the then current members.
    ///
    /// A shard member does not retry, because its node recomputes every membership change from the
    /// root group's state.
    pub(super) async fn retry_while_busy<F>(&self, attempt: impl Fn() -> F) -> AdminResult
    where
        F: Future<Output = AdminResult>,
    {
        let (clock, timeout, is_shard) = self.with(|driver| {
            let local = &driver.local;
            (local.env.clock.clone(), transfer_timeout(local.config.pace), local.is_shard())
        });
        let deadline = clock.now() + timeout;
        let schedule = |error: &Error, _| {
            let is_busy = Cause::ChangeInProgress.is_cause_of(error);
            (is_busy && !is_shard && clock.now() < deadline).then_some(RETRY_INTERVAL)
        };
        let policy = RetryPolicy::for_client(RequestKind::Write);
        policy.run(schedule, |pause| clock.sleep(pause), async || attempt().await).await
    }
}
