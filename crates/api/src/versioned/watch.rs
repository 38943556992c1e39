//! Watchers of versioned keys (`docs/decisions/0046`).
//!
//! A watcher is a range and the next revision that it needs. Nothing is queued for it: events are
//! looked up when its stream is polled, so a consumer that does not poll costs nothing.
//!
//! A front-end checks the user's rights first: whoever may run `VKV.CHANGES` on a range may watch
//! it.

mod remote;

use std::sync::Arc;
use std::task::{Context, Poll};

pub use self::remote::Watcher;
pub(crate) use self::remote::serve;
use super::{Event, KeyRange};
use crate::Error;

/// The number of a watcher within its stream, as in etcd.
pub type WatchId = i64;

/// What to watch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are etcd's independent switches")]
pub struct WatchRequest {
    /// The keys.
    pub range: KeyRange,
    /// The first revision to send. With `None` the watcher gets no change that was acknowledged
    /// before this request, and every change that is begun after [`Notice::Created`].
    pub start_revision: Option<i64>,
    /// Events carry what they have replaced.
    pub prev_kv: bool,
    /// Leaves out puts.
    pub no_put: bool,
    /// Leaves out deletions.
    pub no_delete: bool,
    /// Sends [`Notice::Progress`] every five seconds in which there was no event.
    pub progress_notify: bool,
}

impl WatchRequest {
    /// All changes of `range` from now on.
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

/// What a stream has to say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The first notice of a watcher. These come in the order in which the watchers were created.
    Created {
        /// The watcher.
        id: WatchId,
        /// The current revision. A watcher without a start revision begins after it.
        revision: i64,
    },
    /// Changes in their order: at least one, and only whole revisions.
    Events {
        /// The watcher.
        id: WatchId,
        /// The watcher has now been sent everything up to this revision, and nothing beyond it.
        revision: i64,
        /// The events, which are shared with other watchers.
        events: Vec<Arc<Event>>,
    },
    /// Everything up to `revision` has been sent, and nothing beyond it. `revision` is never below
    /// the start revision of a watcher that the notice covers. A quiet watcher gets this notice
    /// even without asking, a few times within the period for which history is kept.
    Progress {
        /// The watcher. `None` is the answer to [`WatchStream::request_progress`], and covers all
        /// watchers of the stream.
        id: Option<WatchId>,
        /// The revision.
        revision: i64,
    },
    /// The watcher has ended, because the changes that it needs next were compacted.
    Compacted {
        /// The watcher.
        id: WatchId,
        /// The oldest revision from which a watcher can start.
        compact_revision: i64,
    },
    /// The watcher has ended, because its next changes can't be read.
    Cancelled {
        /// The watcher.
        id: WatchId,
        /// Why.
        reason: String,
    },
    /// This node has had no leader for three seconds, or can't store what the leader sends, so
    /// another node may know of later changes. The notice comes once per outage. The stream goes
    /// on.
    NoLeader,
    /// The stream has ended: the node stops, or the user's rights have changed. Every later poll
    /// says the same.
    Ended(Error),
}

/// Why a watcher was not created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchRefusal {
    /// The stream has a watcher with this number.
    #[error("the stream already has a watcher with this ID")]
    DuplicateId,
    /// No key can be in the range.
    #[error("the range is empty: its end must be above its first key")]
    EmptyRange,
    /// A key of the range is beyond [`KEY_BYTES_MAX`](crate::limits::KEY_BYTES_MAX).
    #[error("a key of the range exceeds the maximum allowed size (64 KiB)")]
    KeyTooLong,
    /// The node has [`WATCHERS_MAX`](crate::limits::WATCHERS_MAX) watchers, or their ranges take
    /// [`WATCHER_BYTES_MAX`](crate::limits::WATCHER_BYTES_MAX).
    #[error("this node has too many watchers; cancel some, or use another node")]
    TooMany,
}

/// Any number of watchers with one consumer. Dropping it cancels them.
///
/// Must: give each watcher every change of its range once, in order, in whole revisions; hold no
/// memory per watcher that grows while the stream is not polled.
pub trait WatchStream {
    /// Adds a watcher under `id`, or else under the next free number, counted from 0. The stream
    /// is woken when it has something to say.
    ///
    /// # Errors
    /// No watcher was added.
    fn create(
        &mut self,
        id: Option<WatchId>,
        request: WatchRequest,
    ) -> Result<WatchId, WatchRefusal>;
    /// Removes a watcher, which gets no further notices. Returns false if there is no such watcher.
    fn cancel(&mut self, id: WatchId) -> bool;
    /// Asks for a [`Notice::Progress`] for at least this node's current revision. The notice comes
    /// once all watchers have caught up to that revision. Requests that wait together get one
    /// answer.
    fn request_progress(&mut self);
    /// The next notice. Call it only when there is room to pass one on.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Notice>;
}
