//! Locks and elections. Each claim has a lease of its own, because claims that shared one would be
//! the same claim, and would not exclude each other.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::versioned::lock::{self, Claim, Held, Outcome};
use quorate_api::versioned::{Client as _, election, first};
use tokio::sync::mpsc;

use super::{
    Compare, KeyRange, KeyValue, Lease, Observed, Refusal, Versioned, WatchRequest, owned,
};
use crate::{Error, ErrorKind, Store};

/// A lock that is held, or the leadership in an election. Dropping it releases it.
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct Lock {
    lease: Lease,
    held: Held,
}

/// Follows an election until it is dropped: see [`Versioned::observe`].
#[derive(Debug)]
pub struct Observer {
    store: Store,
    seen: mpsc::Receiver<Result<Observed, Error>>,
}

impl Versioned {
    /// Waits for the lock `name`, however long that takes. Contenders get it in the order in which
    /// they asked, also those of `etcdctl lock` and of HTTP. Dropping the future gives up.
    ///
    /// If this program or its node dies, the lock is free after `ttl`.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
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
    /// [`Error`]; [`Refusal::LeaseNotFound`] if the claim has ended while it waited.
    pub async fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, Error> {
        self.campaign(name, "", ttl).await
    }

    /// As [`Versioned::lock`], but `None` if others still come first after `wait`.
    ///
    /// # Errors
    /// As for [`Versioned::lock`].
    pub async fn try_lock(
        &self,
        name: impl AsRef<[u8]>,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Option<Lock>, Error> {
        self.claim(Claim { name: owned(name), wait: Some(wait), ..Claim::default() }, ttl).await
    }

    /// Waits until this candidate leads the election `name`. An election is a lock whose holder
    /// shows a `value`, such as its address.
    ///
    /// # Errors
    /// As for [`Versioned::lock`].
    pub async fn campaign(
        &self,
        name: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Lock, Error> {
        let claim = Claim { name: owned(name), value: owned(value), ..Claim::default() };
        self.claim(claim, ttl).await?.ok_or_else(|| Refusal::UnexpectedReply.into())
    }

    /// The key of the election's leader, or of the lock's holder.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn leader(&self, name: impl AsRef<[u8]>) -> Result<Option<KeyValue>, Error> {
        Ok(self.execute(&lock::holder(name.as_ref())).await?.kvs.pop())
    }

    /// Follows the election `name`.
    ///
    /// # Errors
    /// [`Error::Stopped`].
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

    async fn claim(&self, claim: Claim, ttl: Duration) -> Result<Option<Lock>, Error> {
        let lease = self.lease(ttl).await?;
        let claim = Claim { lease: lease.id(), ..claim };
        let waiting =
            self.on_node(|local, _| async move { Ok(lock::acquire(&local, claim).await?) });
        let lost = async {
            lease.lost().await;
            Ok(Outcome::Lost)
        };
        match first(waiting, lost).await? {
            Outcome::Held(held) if lease.is_alive() => Ok(Some(Lock { lease, held })),
            Outcome::Held(_) | Outcome::Lost => Err(Refusal::LeaseNotFound.into()),
            Outcome::TimedOut => Ok(None),
        }
    }
}

impl Lock {
    /// The fencing token. Each later holder has a higher one, so what the lock protects can refuse
    /// a holder that was paused for longer than its lease.
    pub fn token(&self) -> i64 {
        self.held.token
    }

    /// The holder's key.
    pub fn key(&self) -> &Bytes {
        &self.held.key
    }

    /// The lock's lease. Its keys are deleted when the lock is released.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The condition for a [`Txn`](super::Txn) that must run only while this lock is held.
    pub fn is_held(&self) -> Compare {
        lock::is_held(&self.held.key, self.held.token)
    }

    /// Resolves when the lock is lost or may be: see [`Lease::lost`]. A deletion of its key is
    /// noticed at once.
    pub async fn lost(&self) {
        first(self.lease.lost(), self.deleted()).await;
    }

    /// Resolves when the key is deleted, or when the node can't say that it is not.
    async fn deleted(&self) {
        let (keys, mut seen) = (self.lease.keys(), self.held.revision);
        let range = KeyRange::key(self.held.key.clone());
        loop {
            let request = WatchRequest { no_put: true, ..WatchRequest::new(range.clone()) };
            let Ok(mut watch) = keys.watch(request.starting_at(seen + 1)).await else { return };
            loop {
                match watch.next().await {
                    // The lease decides how long an outage may last.
                    Err(error) if error.kind() == ErrorKind::NotApplied => {}
                    Err(error) if error.kind() == ErrorKind::Rejected => break,
                    Ok(_) | Err(_) => return,
                }
            }
            // The history that was to be watched is compacted.
            let compare = vec![self.is_held()];
            match keys.execute(&super::Txn { compare, ..Default::default() }).await {
                Ok(looked) if looked.succeeded => seen = looked.revision,
                Ok(_) | Err(_) => return,
            }
        }
    }

    /// Shows another value to those who observe the election; false if this one leads no longer.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn proclaim(&self, value: impl AsRef<[u8]>) -> Result<bool, Error> {
        let txn = election::proclaim(&self.held.key, self.held.token, owned(value));
        Ok(self.lease.keys().execute(&txn).await?.succeeded)
    }

    /// Releases the lock, or resigns; false if it was lost before.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn release(self) -> Result<bool, Error> {
        let txn = lock::release(&self.held.key, self.held.token);
        let was_held = self.lease.keys().execute(&txn).await?.succeeded;
        self.lease.revoke().await?;
        Ok(was_held)
    }
}

impl Observer {
    /// First the present leader, then each change of the leader or of its value.
    ///
    /// # Errors
    /// [`Error`]. The next call goes on from the present.
    pub async fn next(&mut self) -> Result<Observed, Error> {
        self.seen.recv().await.unwrap_or_else(|| Err(self.store.is_over()))
    }
}
