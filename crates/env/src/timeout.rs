//! Limits the time that a future may take.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use crate::Env;

/// Returns the output of `future`, or `None` if `limit` expires first. A future that is ready takes
/// precedence over an expired timer.
pub async fn timeout<T>(env: &Env, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    let mut timer = env.clock.sleep(limit);
    let mut future = pin!(future);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
    })
    .await
}
