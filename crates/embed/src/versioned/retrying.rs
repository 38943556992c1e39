//! Applies a handle's timeout to the requests that acquire a lock. Without this client, those
//! requests fail after a few attempts, which suits only callers that can switch to another node.

use std::cell::Cell;
use std::time::Duration;

use quorate_api::versioned::watch::{WatchRequest, Watcher};
use quorate_api::versioned::{Client, Failure};
use quorate_api::{Answer, Error, OwnedCall};
use quorate_env::Mono;
use quorate_env::tasks::Task;

use super::Local;

const PAUSE: Duration = Duration::from_millis(100);

/// Retries requests that had no effect, until requests have failed for `timeout` in a row.
#[derive(Clone)]
pub(super) struct Retrying {
    local: Local,
    timeout: Duration,
    failing_since: Cell<Option<Mono>>,
}

impl Retrying {
    pub(super) fn new(local: Local, timeout: Duration) -> Self {
        Self { local, timeout, failing_since: Cell::new(None) }
    }
}

impl Client for Retrying {
    type Watcher = Watcher;

    async fn call(&self, call: OwnedCall) -> Answer {
        let clock = &self.local.env.clock;
        let since = self.failing_since.get().unwrap_or_else(|| clock.now());
        loop {
            let answer = self.local.call(call.clone()).await;
            let is_safe =
                matches!(answer, Err(Error::NotApplied { .. } | Error::Overloaded { .. }));
            if !is_safe || clock.now().since(since) >= self.timeout {
                self.failing_since.set(answer.is_err().then_some(since));
                return answer;
            }
            self.sleep(PAUSE).await;
        }
    }

    async fn watch(&self, request: WatchRequest) -> Result<Watcher, Failure> {
        self.local.watch(request).await
    }

    async fn sleep(&self, duration: Duration) {
        self.local.sleep(duration).await;
    }

    fn spawn(&self, task: Task) {
        self.local.spawn(task);
    }

    fn random(&self) -> u64 {
        self.local.random()
    }
}
