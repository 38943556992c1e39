//! A watcher of a range.

use std::sync::Arc;

use quorate_api::versioned::watch::{Notice, Watcher};
use quorate_api::versioned::{Client as _, first};

use super::{Event, Refusal, Versioned, WatchRequest};
use crate::Error;

/// Changes in their order, in whole revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch {
    /// All changes up to this revision have been returned. Another watch goes on at the next one.
    pub revision: i64,
    /// The changes. Only a watch with `progress_notify` gets batches without any.
    pub events: Vec<Event>,
}

/// Receives changes until it is dropped: see [`Versioned::watch`].
#[derive(Debug)]
pub struct Watch {
    watcher: Watcher,
    progress_notify: bool,
    /// Why it has ended.
    end: Option<Error>,
}

impl Versioned {
    /// Watches a range: every change once, in order, also over changes of leader. Without a start
    /// revision it gets all changes that are begun after this call has returned.
    ///
    /// A watch that is read slowly takes no memory: it falls behind in the history.
    ///
    /// # Errors
    /// [`Error`].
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
                        Notice::NoLeader => {}
                        Notice::Ended(error) => return Err(error.into()),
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
    let reason = "this node can't reach a leader, so the watch may be behind the cluster".into();
    Error::NotApplied { reason, hint: None }
}

impl Watch {
    /// The next changes. If the future is dropped, none is lost.
    ///
    /// # Errors
    /// [`Error::NotApplied`] once for each outage in which this node has had no leader for three
    /// seconds; the watch goes on. Any other error is its end. After [`Refusal::Compacted`], list
    /// the keys again and watch from there.
    pub async fn next(&mut self) -> Result<Batch, Error> {
        loop {
            if let Some(end) = &self.end {
                return Err(end.clone());
            }
            self.end = match self.watcher.next().await {
                Notice::Events { revision, events, .. } => {
                    let events = events.into_iter().map(Arc::unwrap_or_clone).collect();
                    return Ok(Batch { revision, events });
                }
                Notice::Progress { revision, .. } if self.progress_notify => {
                    return Ok(Batch { revision, events: Vec::new() });
                }
                Notice::NoLeader => return Err(no_leader()),
                Notice::Created { .. } | Notice::Progress { .. } => None,
                Notice::Compacted { compact_revision: revision, .. } => {
                    Some(Refusal::Compacted { revision }.into())
                }
                Notice::Cancelled { reason, .. } => Some(Error::stopped(reason)),
                Notice::Ended(error) => Some(Error::stopped(error.to_string())),
            };
        }
    }
}
