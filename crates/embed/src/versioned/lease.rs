//! Implements [`Lease`], an etcd-style lease that a background task on the node's thread renews
//! automatically.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::limits::LEASE_SECONDS_MAX;
use quorate_api::versioned::{Client as _, first};
use quorate_env::{Clock, Mono};
use tokio::sync::watch;

use super::{
    InProcessClient, LeaseGrant, LeaseKeepAlive, LeaseRevoke, Put, Refusal, Request, Versioned,
};
use crate::{Error, Store};

/// The minimum pause between two renewals of a lease, which applies after a failed renewal.
const RETRY: Duration = Duration::from_millis(100);
/// How often the renewal task reads the clock to detect expiry. One long timer would fire late,
/// because timers pause while the host is suspended, while the cluster keeps counting down the
/// lease's TTL.
const LOOK: Duration = Duration::from_millis(250);

/// A lease that is renewed automatically, created by [`Versioned::lease`]. Dropping the last clone
/// revokes the lease and deletes the keys attached to it.
#[derive(Clone)]
pub struct Lease {
    keys: Versioned,
    id: i64,
    clock: Arc<dyn Clock>,
    /// The time until which the lease is guaranteed to exist. The channel closes as soon as the
    /// lease may have expired or been revoked.
    until: watch::Receiver<Mono>,
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Versioned {
    /// Creates a lease, and renews it in the background three times per `ttl`. The TTL is rounded
    /// up to whole seconds. If the application or its node crashes, the lease expires after the
    /// TTL, and the cluster deletes the attached keys.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let keys = node.versioned();
    /// let lease = keys.lease(std::time::Duration::from_secs(10)).await?;
    /// lease.put("workers/7", "10.0.0.7:80").await?;
    /// assert!(lease.is_alive());
    /// lease.revoke().await?;
    /// assert_eq!(keys.get("workers/7").await?, None);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let seconds = ttl.as_secs().saturating_add(u64::from(ttl.subsec_nanos() > 0));
        let ttl = i64::try_from(seconds).unwrap_or(LEASE_SECONDS_MAX + 1);
        // Do not use the application's idempotency key: a key identifies a single write, but a
        // lease sends many writes.
        let keys = self.store.without_idempotency_key().versioned();
        self.on_node(move |local, _| async move {
            let clock = Arc::clone(&local.env.clock);
            let sent = clock.boottime();
            let granted = keys.execute(&LeaseGrant { ttl, id: 0 }).await?;
            let (id, ttl) = (granted.id, Duration::from_secs(granted.ttl.unsigned_abs()));
            let (sender, until) = watch::channel(sent + ttl);
            let keeper = LeaseRenewer { local: local.clone(), store: keys.store.clone(), id, ttl };
            local.spawn(Box::pin(keeper.run(sender)));
            Ok(Lease { keys, id, clock, until })
        })
        .await
    }
}

impl Lease {
    /// Returns the lease ID. Set [`Put::lease`] to this ID to attach a key to the lease.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Returns true if the lease cannot have expired yet, because the last confirmed renewal was
    /// sent less than one TTL ago. If another client revokes the lease, this method keeps returning
    /// true until the next renewal.
    pub fn is_alive(&self) -> bool {
        self.until.has_changed().is_ok() && self.clock.boottime() < *self.until.borrow()
    }

    /// Waits until the lease has been revoked or may have expired. The future completes even if the
    /// node cannot reach a majority. Afterwards, the lease is no longer renewed.
    pub async fn lost(&self) {
        let mut until = self.until.clone();
        while until.changed().await.is_ok() {}
    }

    /// Sets `key` to `value` and attaches the key to this lease, so that the key is deleted when
    /// the lease expires or is revoked. Returns the revision of the write.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<i64, Error> {
        let put = Put { lease: self.id, ..Put::new(super::owned(key), super::owned(value)) };
        Ok(self.keys.execute(&put).await?.revision)
    }

    /// Revokes the lease and deletes the attached keys. Also succeeds if the lease has already
    /// expired or been revoked.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn revoke(self) -> Result<(), Error> {
        match self.keys.execute(&LeaseRevoke { id: self.id }).await {
            Err(error) if error.refusal() != Some(Refusal::LeaseNotFound) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    pub(super) fn keys(&self) -> &Versioned {
        &self.keys
    }
}

struct LeaseRenewer {
    local: InProcessClient,
    store: Store,
    id: i64,
    ttl: Duration,
}

impl LeaseRenewer {
    /// Renews the lease until it may have expired or every `Lease` clone is dropped, and then
    /// revokes the lease.
    async fn run(self, until: watch::Sender<Mono>) {
        let expiry = async {
            while let Some(left) = self.left(&until) {
                self.local.sleep(left.min(LOOK)).await;
            }
        };
        first(first(until.closed(), expiry), self.renew(&until)).await;
        drop(until);
        // If the revocation fails, the lease still expires after its TTL.
        drop(self.store.versioned().execute(&LeaseRevoke { id: self.id }).await);
    }

    fn left(&self, until: &watch::Sender<Mono>) -> Option<Duration> {
        Some(until.borrow().since(self.local.env.clock.boottime())).filter(|it| !it.is_zero())
    }

    /// Renews the lease periodically. Returns if the cluster reports that the lease no longer
    /// exists, or if a renewal is confirmed only after the lease may have expired.
    async fn renew(&self, until: &watch::Sender<Mono>) {
        let call = LeaseKeepAlive { id: self.id }.call();
        loop {
            let used = self.ttl.saturating_sub(self.left(until).unwrap_or_default());
            self.local.sleep((self.ttl / 3).saturating_sub(used).max(RETRY)).await;
            // Read the clock before sending, so that the expiry time computed here is no later than
            // the lease's expiry time in the cluster.
            let sent = self.local.env.clock.boottime();
            match self.local.call(call.clone()).await.map(LeaseKeepAlive::parse) {
                Ok(Ok(renewed)) if renewed.ttl <= 0 || self.left(until).is_none() => return,
                Ok(Ok(_)) => drop(until.send_replace(sent + self.ttl)),
                // Retry a failed renewal. `run` cancels this loop when the lease may have expired.
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }
}
