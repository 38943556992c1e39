//! Adapts scans, subscriptions, watches and election observers to the `Stream` trait.
//!
//! These types do not implement `Stream` themselves, because their `next` methods, which are part
//! of the stable API, would hide `StreamExt::next`, which has a different return type. `Scan` would
//! also have to store a pending request, and could no longer derive `Clone` or be `Sync`.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::stream::{BoxStream, Fuse, FusedStream, Stream, StreamExt as _, unfold};

use crate::versioned::{Batch, Observed, Observer, Watch};
use crate::{Error, ErrorKind, Message, Scan, Subscription};

/// A [`Stream`] of `Result<T, Error>`, created by [`Scan::into_stream`],
/// [`Subscription::into_stream`], [`Watch::into_stream`] or [`Observer::into_stream`].
///
/// The stream is `Send` and `Unpin`, and works with any async runtime. Waiting for the next item is
/// cancel-safe, because the stream owns the pending request. An error that ends the stream is
/// yielded once, and every later poll returns `None`.
#[must_use = "streams do nothing unless polled"]
pub struct ResultStream<T>(Fuse<BoxStream<'static, Result<T, Error>>>);

/// Selects which errors end a `ResultStream`.
#[derive(Clone, Copy)]
enum StreamErrorPolicy {
    AnyError,
    PermanentError,
}

impl StreamErrorPolicy {
    fn includes(self, error: &Error) -> bool {
        match self {
            Self::AnyError => true,
            Self::PermanentError => !error.is_safe_to_retry() && error.kind() != ErrorKind::Unknown,
        }
    }
}

impl<T: Send + 'static> ResultStream<T> {
    /// Creates a stream that calls `next` for each item. `next` takes ownership of `source`, and
    /// returns `source` together with the item.
    fn new<S, F>(source: S, ends_after: StreamErrorPolicy, next: fn(S) -> F) -> Self
    where
        S: Send + 'static,
        F: Future<Output = (Option<Result<T, Error>>, S)> + Send + 'static,
    {
        let items = unfold(Some(source), move |source: Option<S>| async move {
            let (item, source) = next(source?).await;
            match item? {
                Err(error) if ends_after.includes(&error) => Some((Err(error), None)),
                item => Some((item, Some(source))),
            }
        });
        Self(items.boxed().fuse())
    }
}

impl<T> Stream for ResultStream<T> {
    type Item = Result<T, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<T> FusedStream for ResultStream<T> {
    fn is_terminated(&self) -> bool {
        self.0.is_done()
    }
}

impl<T> std::fmt::Debug for ResultStream<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ResultStream").finish_non_exhaustive()
    }
}

impl Scan {
    /// Converts the scan into a [`Stream`] of the remaining keys. The stream ends after the last
    /// key or the first error. To resume a scan after an error, use [`Scan::next`] instead.
    pub fn into_stream(self) -> ResultStream<Bytes> {
        ResultStream::new(self, StreamErrorPolicy::AnyError, |mut scan: Self| async move {
            (scan.next().await.transpose(), scan)
        })
    }
}

impl Subscription {
    /// Converts the subscription into a [`Stream`] of messages. The stream ends after the first
    /// error, which [`Subscription::next`] describes. Drop the stream to unsubscribe.
    pub fn into_stream(self) -> ResultStream<Message> {
        ResultStream::new(self, StreamErrorPolicy::AnyError, |mut subscription: Self| async move {
            (Some(subscription.next().await), subscription)
        })
    }
}

impl Watch {
    /// Converts the watch into a [`Stream`] of batches. The stream continues after
    /// [`Error::NotApplied`], which reports that the node has no leader, and ends after any other
    /// error. Drop the stream to cancel the watch.
    pub fn into_stream(self) -> ResultStream<Batch> {
        ResultStream::new(self, StreamErrorPolicy::PermanentError, |mut watch: Self| async move {
            (Some(watch.next().await), watch)
        })
    }
}

impl Observer {
    /// Converts the observer into a [`Stream`] of the election's leaders. The stream continues
    /// after [`Error::NotApplied`], [`Error::Overloaded`] and [`Error::Unknown`], and ends after
    /// any other error.
    pub fn into_stream(self) -> ResultStream<Observed> {
        ResultStream::new(
            self,
            StreamErrorPolicy::PermanentError,
            |mut observer: Self| async move { (Some(observer.next().await), observer) },
        )
    }
}
