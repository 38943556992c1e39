//! Defines the interface for watching versioned keys (`docs/design/etcd.md`).
//!
//! A watcher consists of a key range and the next revision to deliver. Events are not queued but
//! looked up when the stream is polled, so a consumer that stops polling builds up no backlog in
//! memory.
//!
//! The front-end checks permissions first: a user may watch a range if the user may run
//! `VKV.CHANGES` on that range.

mod remote;

use std::sync::Arc;
use std::task::{Context, Poll};

pub use self::remote::Watcher;
pub(crate) use self::remote::serve;
use super::{Event, KeyRange};
use crate::Error;

/// The ID of a watcher within its stream, as in etcd.
pub type WatchId = i64;

/// The key range and the options of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are etcd's independent switches")]
pub struct WatchRequest {
    /// The keys to watch.
    pub range: KeyRange,
    /// The first revision to deliver. With `None`, the watcher receives no write that was
    /// acknowledged before this request, and every write that starts after
    /// [`WatchNotification::Created`].
    pub start_revision: Option<i64>,
    /// Whether each event includes the previous key-value pair.
    pub prev_kv: bool,
    /// Leaves out puts.
    pub no_put: bool,
    /// Leaves out deletions.
    pub no_delete: bool,
    /// Sends [`WatchNotification::Progress`] every five seconds in which there was no event.
    pub progress_notify: bool,
}

impl WatchRequest {
    /// Creates a request that watches all future changes in `range`.
    pub fn new(range: KeyRange) -> Self {
        Self {
            range,
            start_revision: None,
            prev_kv: false,
            no_put: false,
            no_delete: false,
            progress_notify: false,
        }
    }

    /// This request, with `revision` as its start revision.
    #[must_use]
    pub fn starting_at(self, revision: i64) -> Self {
        Self { start_revision: Some(revision), ..self }
    }
}

/// A notification from a watch stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchNotification {
    /// Confirms a new watcher, before any other notification for that watcher. Confirmations arrive
    /// in creation order.
    Created {
        /// The ID of the watcher.
        id: WatchId,
        /// The current revision. A watcher without a start revision begins after it.
        revision: i64,
    },
    /// One or more changes, oldest first. The events of one revision are never split across
    /// notifications.
    Events {
        /// The ID of the watcher.
        id: WatchId,
        /// The watcher has now been sent everything up to this revision, and nothing beyond it.
        revision: i64,
        /// The events, which are shared with other watchers.
        events: Vec<Arc<Event>>,
    },
    /// Reports that all changes up to `revision` have been sent, and no later change. `revision` is
    /// never below the start revision of a covered watcher. An idle watcher receives this
    /// notification automatically a few times per history retention period.
    Progress {
        /// The ID of the watcher, or `None` in the response to [`WatchStream::request_progress`],
        /// which covers all watchers of the stream.
        id: Option<WatchId>,
        /// The revision up to which all changes have been sent.
        revision: i64,
    },
    /// The watcher has ended, because the changes that it needs next were compacted.
    Compacted {
        /// The ID of the watcher.
        id: WatchId,
        /// The oldest revision from which a watcher can start.
        compact_revision: i64,
    },
    /// The watcher has ended, because its next changes can't be read.
    Cancelled {
        /// The ID of the watcher.
        id: WatchId,
        /// Why the watcher was cancelled.
        reason: String,
    },
    /// This node has had no leader for three seconds or cannot store the leader's entries, so
    /// another node may have newer changes. Sent once per outage. The stream stays open.
    NoLeader,
    /// The stream has ended, because the node is stopping or the user's permissions have changed.
    /// Every later poll returns the same notification.
    Ended(Error),
}

/// Why a watcher was not created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchRefusal {
    /// The stream already has a watcher with the requested ID.
    #[error("the stream already has a watcher with this ID")]
    DuplicateId,
    /// No key can be in the range.
    #[error("the range is empty: its end must be above its first key")]
    EmptyRange,
    /// The start or end key of the range is longer than
    /// [`KEY_BYTES_MAX`](crate::limits::KEY_BYTES_MAX).
    #[error("a key of the range exceeds the maximum allowed size (64 KiB)")]
    KeyTooLong,
    /// The node's buffer pool has no memory for another watcher.
    #[error("this node has too many watchers; cancel some, raise max-memory, or use another node")]
    TooMany,
}

/// A stream that delivers the notifications of many watchers to one consumer. Dropping the stream
/// cancels its watchers.
///
/// Must: deliver every change in a watcher's range exactly once, in order and in complete
/// revisions; keep each watcher's memory from growing while the stream is not polled.
pub trait WatchStream {
    /// Adds a watcher with the given `id`, or else with the next free ID, starting at 0. The task
    /// that polls the stream is woken when a notification is ready.
    ///
    /// # Errors
    /// The request is invalid or exceeds a limit. No watcher was added.
    fn create(
        &mut self,
        id: Option<WatchId>,
        request: WatchRequest,
    ) -> Result<WatchId, WatchRefusal>;
    /// Removes a watcher, which gets no further notices. Returns false if there is no such watcher.
    fn cancel(&mut self, id: WatchId) -> bool;
    /// Requests a [`WatchNotification::Progress`] for at least this node's current revision. The
    /// notification is sent once all watchers have caught up to that revision. Concurrent requests
    /// share one notification.
    fn request_progress(&mut self);
    /// Polls for the next notification. Call this only when the consumer has capacity to accept
    /// one.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<WatchNotification>;
}
