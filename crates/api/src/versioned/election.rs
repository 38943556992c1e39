//! Implements leader elections for applications with etcd's algorithm (`docs/design/etcd.md`).
//!
//! An election is a lock whose key has a value: [`lock::acquire`] campaigns, [`lock::release`]
//! resigns, and [`lock::holder`] reads the leader.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;

use super::client::RetryingClient;
use super::watch::{WatchNotification, WatchRequest};
use super::{
    Client, Event, EventKind, Failure, KeyValue, Op, Put, RangeRequest, Refusal, Txn,
    WatchReceiver, lock,
};
use crate::Error;

/// Builds a transaction that updates the election leader's value. The transaction succeeds only if
/// the create revision of `key` still equals `token`.
pub fn proclaim(key: &Bytes, token: i64, value: Bytes) -> Txn {
    let put = Put { ignore_lease: true, ..Put::new(key.clone(), value) };
    Txn { compare: vec![lock::is_held(key, token)], success: vec![Op::Put(put)], ..Txn::default() }
}

/// The leader of an election at a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The revision at which the leader was observed.
    pub revision: i64,
    /// The leader's key; `None` if there is no candidate.
    pub leader: Option<KeyValue>,
}

/// Reports the leadership changes of an election.
pub struct Observer<C: Client> {
    requester: RetryingClient<C>,
    name: Bytes,
    /// The leader that was last returned to the caller.
    last: Option<Observed>,
    /// `None` if the current leader must be read before watching.
    watcher: Option<C::Watcher>,
    /// The unprocessed events of the latest watch notification.
    events: VecDeque<Arc<Event>>,
}

impl<C: Client> std::fmt::Debug for Observer<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Observer").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<C: Client> Observer<C> {
    /// An observer of the election `name`.
    pub fn new(client: C, name: Bytes) -> Self {
        let requester = RetryingClient { client, timeout: None };
        Self { requester, name, last: None, watcher: None, events: VecDeque::new() }
    }

    /// Returns the current leader on the first call. Later calls wait for the next change of the
    /// leader or its value. A change is skipped only if it was compacted before the observer read
    /// it. Dropping the future loses no change.
    ///
    /// # Errors
    /// The node cannot determine the leader. A later call starts again with the current leader.
    pub async fn next(&mut self) -> Result<Observed, Failure> {
        loop {
            let seen = match self.step().await {
                Ok(seen) => seen,
                Err(failure) => {
                    (self.watcher, self.events) = (None, VecDeque::new());
                    if matches!(failure, Failure::Refused(Refusal::Compacted { .. })) {
                        continue;
                    }
                    return Err(failure);
                }
            };
            let is_new = |it: &Observed| self.last.as_ref().is_none_or(|l| l.leader != it.leader);
            if let Some(seen) = seen.filter(is_new) {
                self.last = Some(seen.clone());
                return Ok(seen);
            }
        }
    }

    /// Processes one watch notification or event. Returns the leader if it may have changed.
    async fn step(&mut self) -> Result<Option<Observed>, Failure> {
        let Some(watcher) = &mut self.watcher else {
            let seen = self.read(0).await?;
            let request = WatchRequest::new(lock::contenders(&self.name));
            let request = request.starting_at(seen.revision + 1);
            self.watcher = Some(self.requester.client.watch(request).await?);
            return Ok(Some(seen));
        };
        let Some(event) = self.events.front() else {
            match poll_fn(|cx| watcher.poll_notice(cx)).await {
                WatchNotification::Events { events, .. } => self.events = events.into(),
                WatchNotification::Created { .. } | WatchNotification::Progress { .. } => {}
                // Dropping the watcher makes the next step read the election's leader again. If the
                // node has no Raft leader, that read fails, and the client can try another node.
                WatchNotification::Compacted { .. } | WatchNotification::NoLeader => {
                    self.watcher = None;
                }
                WatchNotification::Cancelled { reason, .. } => {
                    return Err(Error::not_applied(reason).into());
                }
                WatchNotification::Ended(error) => return Err(error.into()),
            }
            return Ok(None);
        };
        let revision = event.kv.mod_revision;
        let seen = match self.last.as_ref().and_then(|last| last.leader.as_ref()) {
            Some(leader) if leader.key != event.kv.key => None,
            Some(_) if event.kind == EventKind::Put => {
                Some(Observed { revision, leader: Some(event.kv.clone()) })
            }
            _ => Some(self.read(revision).await?),
        };
        self.events.pop_front();
        Ok(seen)
    }

    /// Reads the election's leader at `revision`, or at the latest revision if `revision` is 0.
    async fn read(&self, revision: i64) -> Result<Observed, Failure> {
        let request = RangeRequest { revision, ..lock::holder(&self.name) };
        let mut found = self.requester.run(&request).await?;
        let revision = if revision == 0 { found.revision } else { revision };
        Ok(Observed { revision, leader: found.kvs.pop() })
    }
}
