//! Decides whether a failed request may be submitted again, and implements the retry loop of the
//! library, the etcd API, locks and undelivered elements (`docs/design/replication.md`).
//!
//! [`RetryPolicy`] decides whether a retry is *safe*. The caller's schedule decides whether and
//! when a safe retry is *useful*, so a schedule can prevent a retry but never permit one.

#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::Error;

/// What a second execution of a request would do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// The request changes nothing.
    Read,
    /// The write has an idempotency key, so the cluster detects a duplicate and returns the
    /// original reply.
    IdempotentWrite,
    /// The write would take effect again.
    Write,
}

/// On whose behalf a request is submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Requester {
    Client,
    Undo,
}

/// The properties of a request that determine whether a retry is safe.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    operation: RequestKind,
    purpose: Requester,
}

impl RetryPolicy {
    /// The policy for a client's request. The client receives any failure, and can retry itself.
    pub fn for_client(operation: RequestKind) -> Self {
        Self { operation, purpose: Requester::Client }
    }

    /// The policy for a write with which the node undoes the request of a client that has left:
    /// the return of a popped element, or the deletion of a waiter's key from a lock's queue.
    ///
    /// Such a write is retried even if it is [suspect](Error::is_suspect). No client could retry
    /// the write, so giving up would lose a job or block a lock. The write is also an unlikely
    /// cause of the leader's failure: a follower rejects a whole batch if one of its commands is
    /// suspect, and an undo only reverses a write that a leader has already applied.
    pub fn for_undo(operation: RequestKind) -> Self {
        Self { operation, purpose: Requester::Undo }
    }

    /// Returns whether the request may be submitted again after it has failed with `error`.
    pub fn allows(self, error: &Error) -> bool {
        match error {
            // A request that has crashed one leader would crash each of its successors.
            Error::NotApplied { .. } if error.is_suspect() => self.purpose == Requester::Undo,
            Error::NotApplied { .. } | Error::Overloaded { .. } => true,
            Error::Unknown { .. } => self.operation != RequestKind::Write,
            Error::Stopped { .. } => false,
        }
    }

    /// Repeats `attempt` until it succeeds, this policy forbids a retry, or `schedule` gives up.
    ///
    /// `schedule` receives the latest error and the number of failed attempts, and returns the
    /// pause before the next attempt. It must eventually return `None`, which gives up.
    ///
    /// # Errors
    /// Returns the last error, unless an attempt of a write had an unknown outcome. That attempt
    /// may still take effect, so a later "not applied" must not replace its error.
    pub async fn run<T, F: Future<Output = ()>>(
        self,
        mut schedule: impl FnMut(&Error, u32) -> Option<Duration>,
        sleep: impl Fn(Duration) -> F,
        mut attempt: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut failures = 0;
        let mut unknown_outcome = None;
        loop {
            let error = match attempt().await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            failures += 1;
            let pause = if self.allows(&error) { schedule(&error, failures) } else { None };
            if self.operation != RequestKind::Read && matches!(error, Error::Unknown { .. }) {
                unknown_outcome = Some(error.clone());
            }
            match pause {
                Some(pause) => sleep(pause).await,
                None => return Err(unknown_outcome.unwrap_or(error)),
            }
        }
    }
}
