//! Defines the client interface that a front-end provides to locks and elections, and retries their
//! requests.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use super::watch::{Notice, WatchRequest, WatchStream, Watcher};
use super::{Refusal, Request};
use crate::{Answer, Error, Idempotency, OwnedCall};

/// How often a request is sent before its failure is reported. A node keeps each attempt while a
/// leader is being elected, so a few are enough.
pub(super) const ATTEMPTS: u32 = 4;
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(250);

/// Access to a node on behalf of one user.
///
/// Must: check that user's permissions for each call and each watcher.
pub trait Client: Clone + 'static {
    /// The type of watcher that [`Client::watch`] returns.
    type Watcher: Notices;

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
pub trait Notices {
    /// Polls for the watcher's next notification.
    fn poll_notice(&mut self, cx: &mut Context<'_>) -> Poll<Notice>;
}

impl Notices for Watcher {
    fn poll_notice(&mut self, cx: &mut Context<'_>) -> Poll<Notice> {
        self.poll_next(cx)
    }
}

impl Notices for Box<dyn WatchStream> {
    fn poll_notice(&mut self, cx: &mut Context<'_>) -> Poll<Notice> {
        self.poll_next(cx)
    }
}

/// The reason why a request on versioned keys failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The node could not answer.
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

/// Executes `request`, and retries after a temporary failure. A write gets an idempotency key:
/// otherwise a copy that arrived late could bring back the key of a released lock.
pub(super) async fn run<R: Request>(
    client: &impl Client,
    request: &R,
    attempts: u32,
) -> Result<R::Response, Failure> {
    let mut call = request.call();
    let is_write = call.spec.is_write();
    if is_write {
        let name = [client.random(), client.random()].map(u64::to_be_bytes).concat();
        call.idempotency = Some(Idempotency { client: name.into(), sequence: 0 });
    }
    let (mut attempt, mut doubt) = (1, None);
    loop {
        let error = match client.call(call.clone()).await {
            Ok(reply) => return Ok(R::parse(reply)?),
            Err(error) => error,
        };
        if attempt >= attempts || matches!(error, Error::Stopped { .. }) {
            // An earlier attempt may have had an effect, even if the last one had none.
            return Err(doubt.unwrap_or(error).into());
        }
        if is_write && matches!(error, Error::Unknown { .. }) {
            doubt = Some(error);
        }
        attempt += 1;
        client.sleep(PAUSE).await;
    }
}
