//! Forwards the notifications of one watcher to a consumer on another thread.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use tokio::sync::{mpsc, oneshot};

use super::{WatchNotification, WatchRefusal, WatchRequest, WatchStream};
use crate::Error;

/// A watcher that can be used from any thread. Dropping it cancels the watch.
///
/// The first notification is [`WatchNotification::Created`], unless [`WatchNotification::NoLeader`]
/// or [`WatchNotification::Ended`] precedes it. After the last notification, every poll returns
/// [`WatchNotification::Ended`].
#[derive(Debug)]
pub struct Watcher {
    /// The channel holds one notice, so a slow consumer's backlog stays in the history.
    notices: mpsc::Receiver<WatchNotification>,
    progress: mpsc::Sender<()>,
}

impl Watcher {
    /// Polls for the watcher's next notification.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<WatchNotification> {
        let ended =
            || WatchNotification::Ended(Error::Stopped { reason: "this watch has ended".into() });
        Poll::Ready(ready!(self.notices.poll_recv(cx)).unwrap_or_else(ended))
    }

    /// Waits for the next notification. Dropping the future loses no notification.
    pub async fn next(&mut self) -> WatchNotification {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Requests a [`WatchNotification::Progress`], which reports the revision up to which all
    /// changes have been sent.
    pub fn request_progress(&self) {
        // A failure is harmless: either a request is waiting already, or the watch has ended, which
        // `next` reports.
        self.progress.try_send(()).unwrap_or_default();
    }
}

/// Creates the watcher on the node's thread, and passes its notices on until either side ends.
pub(crate) async fn serve(
    stream: Result<Box<dyn WatchStream>, Error>,
    request: WatchRequest,
    asker: oneshot::Sender<Result<Watcher, Error>>,
) {
    let created = stream.and_then(|mut stream| match stream.create(None, request) {
        Ok(_) => Ok(stream),
        Err(many @ WatchRefusal::TooMany) => {
            Err(Error::Overloaded { reason: many.to_string().into() })
        }
        Err(refusal) => Err(Error::not_applied(refusal.to_string())),
    });
    let mut stream = match created {
        Ok(stream) => stream,
        Err(error) => return drop(asker.send(Err(error))),
    };
    let ((sender, notices), (progress, mut requests)) = (mpsc::channel(1), mpsc::channel(1));
    // If the caller has left, the channels are closed, which ends the loop.
    drop(asker.send(Ok(Watcher { notices, progress })));
    while let Ok(room) = sender.reserve().await {
        let mut closed = pin!(sender.closed());
        let next = poll_fn(|cx| {
            if closed.as_mut().poll(cx).is_ready() {
                return Poll::Ready(None);
            }
            while requests.poll_recv(cx) == Poll::Ready(Some(())) {
                stream.request_progress();
            }
            stream.poll_next(cx).map(Some)
        });
        let Some(notice) = next.await else { return };
        let is_last = matches!(
            notice,
            WatchNotification::Compacted { .. }
                | WatchNotification::Cancelled { .. }
                | WatchNotification::Ended(_)
        );
        room.send(notice);
        if is_last {
            return;
        }
    }
}
