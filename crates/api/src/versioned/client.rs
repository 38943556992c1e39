//! Defines the client interface that a front-end provides to locks and elections, and retries their
//! requests.

use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::watch::{WatchNotification, WatchRequest, WatchStream, Watcher};
use super::{Refusal, Request};
use crate::retry::{RequestKind, RetryPolicy};
use crate::{Answer, Error, Idempotency, OwnedCall};

/// The number of attempts before a request's failure is reported. A node holds each attempt while a
/// leader is being elected, so a few attempts are enough.
const ATTEMPTS: u32 = 4;
/// The number of attempts to delete the key of a client that has stopped waiting for a lock. If all
/// attempts fail, the key stays until its lease ends or its owner releases it.
const WITHDRAWAL_ATTEMPTS: u32 = 60;
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(250);

/// Access to a node on behalf of one user.
///
/// Must: check that user's permissions for each call and each watcher.
pub trait Client: Clone + 'static {
    /// The type of watcher that [`Client::watch`] returns.
    type Watcher: WatchReceiver;

    /// Executes a command without retrying. A missing permission produces a NOPERM reply.
    fn call(&self, call: OwnedCall) -> impl Future<Output = Answer>;
    /// Creates one watcher.
    fn watch(&self, request: WatchRequest) -> impl Future<Output = Result<Self::Watcher, Failure>>;
    /// Resolves after `duration`.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;
    /// Starts a task on this thread.
    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()>>>);
    /// A random number.
    fn random(&self) -> u64;
}

/// A source of notifications from one watcher.
pub trait WatchReceiver {
    /// Polls for the watcher's next notification.
    fn poll_notice(&mut self, cx: &mut Context<'_>) -> Poll<WatchNotification>;
}

impl WatchReceiver for Watcher {
    fn poll_notice(&mut self, cx: &mut Context<'_>) -> Poll<WatchNotification> {
        self.poll_next(cx)
    }
}

impl WatchReceiver for Box<dyn WatchStream> {
    fn poll_notice(&mut self, cx: &mut Context<'_>) -> Poll<WatchNotification> {
        self.poll_next(cx)
    }
}

/// The reason why a request on versioned keys failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The node could not complete the request.
    #[error(transparent)]
    Node(#[from] Error),
    /// The request was refused.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Returns the result of whichever future completes first, preferring `a` if both are ready.
pub async fn first<T>(a: impl Future<Output = T>, b: impl Future<Output = T>) -> T {
    let (mut a, mut b) = (pin!(a), pin!(b));
    poll_fn(|cx| match a.as_mut().poll(cx) {
        Poll::Pending => b.as_mut().poll(cx),
        ready @ Poll::Ready(_) => ready,
    })
    .await
}

/// Extends the retries of each request to a minimum time, for a client that cannot switch to
/// another node.
#[derive(Clone)]
pub struct RetryTimeout {
    /// How long a request is retried.
    pub duration: Duration,
    /// Reads a monotonic clock.
    pub now: Rc<dyn Fn() -> Duration>,
}

impl fmt::Debug for RetryTimeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RetryTimeout").field("duration", &self.duration).finish_non_exhaustive()
    }
}

/// Executes the requests of a lock or an election, and retries them after temporary failures.
pub(super) struct RetryingClient<C> {
    pub(super) client: C,
    pub(super) timeout: Option<RetryTimeout>,
}

impl<C: Client> RetryingClient<C> {
    /// Executes a request whose failure is reported to the client.
    pub(super) async fn run<R: Request>(&self, request: &R) -> Result<R::Response, Failure> {
        self.run_with(request, RetryPolicy::for_client, ATTEMPTS).await
    }

    /// Executes the request that deletes the key of a client that has stopped waiting for a lock.
    pub(super) async fn withdraw<R: Request>(&self, request: &R) -> Result<R::Response, Failure> {
        self.run_with(request, RetryPolicy::for_undo, WITHDRAWAL_ATTEMPTS).await
    }

    /// Executes `request` with retries. A write gets an idempotency key, because a delayed
    /// duplicate could otherwise recreate the key of a released lock.
    async fn run_with<R: Request>(
        &self,
        request: &R,
        policy: fn(RequestKind) -> RetryPolicy,
        attempts: u32,
    ) -> Result<R::Response, Failure> {
        let client = &self.client;
        let mut call = request.call();
        let operation = if call.spec.is_write() {
            let key = [client.random(), client.random()].map(u64::to_be_bytes).concat();
            call.idempotency = Some(Idempotency { client: key.into(), sequence: 0 });
            RequestKind::IdempotentWrite
        } else {
            RequestKind::Read
        };
        let deadline = self.timeout.as_ref().map(|it| (&it.now, (it.now)() + it.duration));
        let schedule = |_: &Error, failures| {
            let has_time = deadline.is_some_and(|(now, deadline)| now() < deadline);
            (failures < attempts || has_time).then_some(PAUSE)
        };
        let attempt = async || client.call(call.clone()).await;
        let reply = policy(operation).run(schedule, |pause| client.sleep(pause), attempt).await?;
        Ok(R::parse(reply)?)
    }
}
