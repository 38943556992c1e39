//! Implements the in-process client through which lease, lock and watch tasks send requests to the
//! node. These tasks run on the node's thread.

use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::versioned::watch::{WatchRequest, Watcher};
use quorate_api::versioned::{Client, Failure};
use quorate_api::{Answer, Handle, OwnedCall};
use quorate_env::Env;
use quorate_env::tasks::Task;

/// An in-process client of the node. It has all permissions, as the application is trusted.
#[derive(Clone)]
pub(crate) struct InProcessClient {
    pub(crate) env: Env,
    pub(crate) handle: Handle,
}

impl Client for InProcessClient {
    type Watcher = Watcher;

    async fn call(&self, call: OwnedCall) -> Answer {
        self.handle.call(call).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<Watcher, Failure> {
        Ok(self.handle.watch(AclVersion::TRUSTED, request).await?)
    }

    async fn sleep(&self, duration: Duration) {
        self.env.clock.sleep(duration).await;
    }

    fn spawn(&self, task: Task) {
        self.env.tasks.spawn(task);
    }

    fn random(&self) -> u64 {
        self.env.rng.next_u64()
    }
}
