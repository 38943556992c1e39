//! Implements distributed locks and leader elections on top of versioned keys.
//!
//! Each attempt to acquire a lock creates its own lease. The lease ID identifies a contender, so
//! two contenders that shared a lease could both hold the lock at the same time.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::versioned::lock::{self, AcquireResult, HeldLock, LockClaim};
use quorate_api::versioned::{Client as _, RetryTimeout, election, first};
use tokio::sync::mpsc;

use super::{
    Compare, KeyRange, KeyValue, Lease, Observed, Refusal, Versioned, WatchRequest, owned,
};
use crate::{Error, ErrorKind, Store};

/// A guard that represents an acquired lock or the leadership of an election. Dropping the guard
/// releases the lock or resigns the leadership.
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct Lock {
    lease: Lease,
    held: HeldLock,
}

/// Reports the leader changes of an election until it is dropped. Created by
/// [`Versioned::observe`].
#[derive(Debug)]
pub struct Observer {
    store: Store,
    seen: mpsc::Receiver<Result<Observed, Error>>,
}

impl Versioned {
    /// Acquires the lock `name`, waiting indefinitely if another client holds it. Contenders
    /// acquire the lock in the order of their requests, including contenders that use
    /// `etcdctl lock` or the HTTP API. Drop the future to stop waiting.
    ///
    /// If the application or its node crashes, the lock is released after `ttl`.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let keys = node.versioned();
    /// use std::time::Duration;
    ///
    /// let ttl = Duration::from_secs(10);
    /// let lock = keys.lock("report", ttl).await?;
    /// assert!(keys.try_lock("report", ttl, Duration::ZERO).await?.is_none());
    /// assert!(lock.release().await?);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Fails with [`Refusal::LeaseNotFound`] if this contender loses its lease or its key while
    /// waiting. See [`Error`] for other failures.
    pub async fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, Error> {
        self.campaign(name, "", ttl).await
    }

    /// Acquires the lock `name` like [`Versioned::lock`], but returns `None` if the lock is still
    /// unavailable after `wait`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Versioned::lock`].
    pub async fn try_lock(
        &self,
        name: impl AsRef<[u8]>,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Option<Lock>, Error> {
        self.claim(LockClaim { name: owned(name), wait: Some(wait), ..LockClaim::default() }, ttl)
            .await
    }

    /// Enters the election `name` as a candidate, and waits until this candidate is elected. An
    /// election is a lock whose holder publishes a `value`, such as its address. It is unrelated to
    /// Raft leadership.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Versioned::lock`].
    pub async fn campaign(
        &self,
        name: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Lock, Error> {
        let claim = LockClaim { name: owned(name), value: owned(value), ..LockClaim::default() };
        self.claim(claim, ttl).await?.ok_or_else(|| Refusal::UnexpectedReply.into())
    }

    /// Returns the key and value of the current leader of the election `name`, or of the holder if
    /// `name` is a lock. Returns `None` if there is no leader or holder.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn leader(&self, name: impl AsRef<[u8]>) -> Result<Option<KeyValue>, Error> {
        Ok(self.execute(&lock::holder(name.as_ref())).await?.kvs.pop())
    }

    /// Returns an [`Observer`] that reports the leader changes of the election `name`.
    ///
    /// # Errors
    /// Returns [`Error::Stopped`] if the node has stopped.
    pub async fn observe(&self, name: impl AsRef<[u8]>) -> Result<Observer, Error> {
        let (name, store) = (owned(name), self.store.clone());
        self.on_node(move |local, _| async move {
            let (sender, seen) = mpsc::channel(1);
            let mut observer = election::Observer::new(local.clone(), name);
            local.spawn(Box::pin(async move {
                let relay = async {
                    while let Ok(permit) = sender.reserve().await {
                        permit.send(observer.next().await.map_err(Error::from));
                    }
                };
                first(sender.closed(), relay).await;
            }));
            Ok(Observer { store, seen })
        })
        .await
    }

    async fn claim(&self, claim: LockClaim, ttl: Duration) -> Result<Option<Lock>, Error> {
        let lease = self.lease(ttl).await?;
        let claim = LockClaim { lease: lease.id(), ..claim };
        let waiting = self.on_node(|local, timeout| async move {
            let clock = Arc::clone(&local.env.clock);
            let timeout = RetryTimeout { duration: timeout, now: Rc::new(move || clock.now().0) };
            Ok(lock::acquire_with(&local, claim, Some(timeout)).await?)
        });
        let lost = async {
            lease.lost().await;
            Ok(AcquireResult::Lost)
        };
        match first(waiting, lost).await? {
            AcquireResult::Held(held) if lease.is_alive() => Ok(Some(Lock { lease, held })),
            AcquireResult::Held(_) | AcquireResult::Lost => Err(Refusal::LeaseNotFound.into()),
            AcquireResult::TimedOut => Ok(None),
        }
    }
}

impl Lock {
    /// Returns the fencing token, which is higher for each successive holder of the lock. Send the
    /// token to the protected resource, so that the resource can reject a former holder that was
    /// paused until after its lease expired.
    pub fn token(&self) -> i64 {
        self.held.token
    }

    /// Returns the versioned key that records this holder's ownership of the lock.
    pub fn key(&self) -> &Bytes {
        &self.held.key
    }

    /// Returns the lock's lease. Keys attached to this lease are deleted when the lock is released.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Returns a condition that is true only while this guard holds the lock. Add the condition to
    /// a [`Txn`](super::Txn) to prevent writes after the lock is lost. For Redis keys, use
    /// [`Transaction::require_held`](crate::Transaction::require_held).
    pub fn is_held(&self) -> Compare {
        lock::is_held(&self.held.key, self.held.token)
    }

    /// Waits until the lock may have been lost, either because its lease is [lost](Lease::lost) or
    /// because its key was deleted. A deletion is detected immediately, without waiting for the
    /// next lease renewal.
    pub async fn lost(&self) {
        first(self.lease.lost(), self.deleted()).await;
    }

    /// Waits until the lock's key is deleted, or until the node can no longer rule out a deletion.
    async fn deleted(&self) {
        let (keys, mut seen) = (self.lease.keys(), self.held.revision);
        let range = KeyRange::key(self.held.key.clone());
        loop {
            let request = WatchRequest { no_put: true, ..WatchRequest::new(range.clone()) };
            let Ok(mut watch) = keys.watch(request.starting_at(seen + 1)).await else { return };
            loop {
                match watch.next().await {
                    // The node has no leader. Keep waiting: if the outage lasts, the lease cannot
                    // be renewed, and `Lock::lost` returns for that reason.
                    Err(error) if error.kind() == ErrorKind::NotApplied => {}
                    Err(error) if error.kind() == ErrorKind::Rejected => break,
                    Ok(_) | Err(_) => return,
                }
            }
            // The revisions to watch were compacted, so check directly whether the lock is held.
            let compare = vec![self.is_held()];
            match keys.execute(&super::Txn { compare, ..Default::default() }).await {
                Ok(looked) if looked.succeeded => seen = looked.revision,
                Ok(_) | Err(_) => return,
            }
        }
    }

    /// Publishes a new `value` to the election's observers without starting a new election. Returns
    /// false if this candidate is no longer the leader.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn proclaim(&self, value: impl AsRef<[u8]>) -> Result<bool, Error> {
        let txn = election::proclaim(&self.held.key, self.held.token, owned(value));
        Ok(self.lease.keys().execute(&txn).await?.succeeded)
    }

    /// Releases the lock, or resigns the leadership of the election. Returns false if the lock had
    /// already been lost.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn release(self) -> Result<bool, Error> {
        let txn = lock::release(&self.held.key, self.held.token);
        let was_held = self.lease.keys().execute(&txn).await?.succeeded;
        self.lease.revoke().await?;
        Ok(was_held)
    }
}

impl Observer {
    /// Returns the election's current leader on the first call. Each later call waits until the
    /// leader or the leader's value changes.
    ///
    /// # Errors
    /// Returns an [`Error`] if the node cannot determine the leader. The next call starts again
    /// with the current leader.
    pub async fn next(&mut self) -> Result<Observed, Error> {
        self.seen.recv().await.unwrap_or_else(|| Err(self.store.is_over()))
    }
}
