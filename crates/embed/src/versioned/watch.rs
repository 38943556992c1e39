//! Implements [`Watch`], which streams the changes to a range of versioned keys.

use std::sync::Arc;

use quorate_api::versioned::watch::{WatchNotification, Watcher};
use quorate_api::versioned::{Client as _, first};

use super::{Event, Refusal, Versioned, WatchRequest};
use crate::Error;

/// A batch of changes from a [`Watch`], in revision order. The changes of one revision are never
/// split across batches.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch {
    /// The watch has delivered all changes up to and including this revision. To resume with a new
    /// watch, start at `revision + 1`.
    pub revision: i64,
    /// The changes. The list can be empty only if the watch was created with `progress_notify`.
    pub events: Vec<Event>,
}

/// A stream of changes to a range of versioned keys, created by [`Versioned::watch`]. Drop it to
/// cancel the watch.
#[derive(Debug)]
pub struct Watch {
    watcher: Watcher,
    progress_notify: bool,
    /// The error that terminated the watch. Every later call to `next` returns this error.
    end: Option<Error>,
}

impl Versioned {
    /// Watches a range of keys. The watch delivers every change exactly once and in order, even
    /// across leader changes. Without a start revision, the watch delivers every write that starts
    /// after this method returns.
    ///
    /// The node does not buffer changes for a slow consumer. Instead, the watch reads them later
    /// from the revision history.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the range is empty. See [`Error`] for other failures.
    pub async fn watch(&self, request: WatchRequest) -> Result<Watch, Error> {
        if request.range.is_empty() {
            return Err(Error::invalid(
                "the range is empty: its end key must sort after its start key",
            ));
        }
        self.on_node(move |local, timeout| async move {
            let progress_notify = request.progress_notify;
            let mut watcher = local.watch(request).await?;
            let created = async {
                loop {
                    match watcher.next().await {
                        WatchNotification::NoLeader => {}
                        WatchNotification::Ended(error) => return Err(error.into()),
                        _ => return Ok(()),
                    }
                }
            };
            let late = async {
                local.sleep(timeout).await;
                Err(no_leader())
            };
            first(created, late).await.map(|()| Watch { watcher, progress_notify, end: None })
        })
        .await
    }
}

fn no_leader() -> Error {
    let reason = "this node has no leader, so the watch may be behind the cluster".into();
    Error::NotApplied { reason, hint: None }
}

impl Watch {
    /// Waits for the next batch of changes. This method is cancel-safe: dropping the future does
    /// not lose a change.
    ///
    /// # Errors
    /// Returns [`Error::NotApplied`] once per outage if this node has had no leader for three
    /// seconds. In that case, the watch remains usable. Any other error terminates the watch. After
    /// [`Refusal::Compacted`], list the keys again, and start a new watch just after the revision
    /// of that list.
    pub async fn next(&mut self) -> Result<Batch, Error> {
        loop {
            if let Some(end) = &self.end {
                return Err(end.clone());
            }
            self.end = match self.watcher.next().await {
                WatchNotification::Events { revision, events, .. } => {
                    let events = events.into_iter().map(Arc::unwrap_or_clone).collect();
                    return Ok(Batch { revision, events });
                }
                WatchNotification::Progress { revision, .. } if self.progress_notify => {
                    return Ok(Batch { revision, events: Vec::new() });
                }
                WatchNotification::NoLeader => return Err(no_leader()),
                WatchNotification::Created { .. } | WatchNotification::Progress { .. } => None,
                WatchNotification::Compacted { compact_revision: revision, .. } => {
                    Some(Refusal::Compacted { revision }.into())
                }
                WatchNotification::Cancelled { reason, .. } => Some(Error::stopped(reason)),
                WatchNotification::Ended(error) => Some(Error::stopped(error.to_string())),
            };
        }
    }
}
