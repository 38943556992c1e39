//! Implements clients that acquire leases and locks, and deliberately let some of them expire.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::versioned::lock::{AcquireResult, HeldLock, LockClaim, acquire, release};
use quorate_api::versioned::{
    LeaseGrant, LeaseKeepAlive, LeaseResponse, LeaseRevoke, LeaseTimeToLive, Put,
};

use super::Client;
use crate::check::versioned::LockPeriod;
use crate::client::within;
use crate::world::SimTime;

/// The prefix of keys that are named after a lease ID and are deleted only when that lease ends.
const LEASED: &str = "lease/";

impl Client {
    /// Records the response to a grant or renewal sent at `sent`. Returns false if the lease has
    /// ended.
    fn promised(&self, id: i64, sent: SimTime, response: &LeaseResponse) -> bool {
        let Ok(seconds @ 1..) = u64::try_from(response.ttl) else {
            self.is_gone(id);
            return false;
        };
        let until = Some(sent + Duration::from_secs(seconds));
        self.record(|record| record.leases.entry(id).or_default().promised_until = until);
        true
    }

    fn is_gone(&self, id: i64) {
        let now = self.shared.now.get();
        self.record(|record| _ = record.leases.entry(id).or_default().gone_at.get_or_insert(now));
    }

    pub(super) fn key_is_gone(&self, key: &[u8]) {
        let id = str::from_utf8(key).ok().and_then(|key| key.strip_prefix(LEASED)?.parse().ok());
        id.into_iter().for_each(|id| self.is_gone(id));
    }

    async fn grant(&self) -> Option<i64> {
        let (sent, ttl) = (self.shared.now.get(), 2 + self.below(3).cast_signed());
        let granted = self.ask(&LeaseGrant { ttl, id: 0 }).await?.ok()?;
        self.promised(granted.id, sent, &granted).then_some(granted.id)
    }

    /// Renews the lease. Returns false if the lease is known to have ended.
    async fn renew(&self, id: i64) -> bool {
        let sent = self.shared.now.get();
        match self.ask(&LeaseKeepAlive { id }).await {
            Some(Ok(renewed)) => self.promised(id, sent, &renewed),
            _ => true,
        }
    }

    pub(super) async fn lease(self) {
        while self.goes_on_after(100..1500).await {
            let Some(id) = self.grant().await else { continue };
            // If the put succeeds, watchers observe the end of the lease before this client does.
            drop(self.ask(&Put { lease: id, ..Put::new(format!("{LEASED}{id}"), "") }).await);
            while self.below(3) > 0 && self.goes_on_after(0..1500).await && self.renew(id).await {}
            while self.goes_on_after(50..300).await {
                let left = self.ask(&LeaseTimeToLive { id, keys: false }).await;
                if matches!(left, Some(Ok(left)) if left.ttl < 0) {
                    self.shared.now.count("a lease ran out");
                    self.is_gone(id);
                    break;
                }
            }
        }
    }

    pub(super) async fn lock(self) {
        while self.goes_on_after(100..2000).await {
            let Some(lease) = self.grant().await else { continue };
            let mut waiter =
                acquire(&self, LockClaim { name: "lock".into(), lease, ..LockClaim::default() });
            let outcome = loop {
                if let Some(outcome) = within(&self.env, self.millis(300..1500), &mut waiter).await
                {
                    break outcome.ok();
                }
                // Dropping the waiter removes it from the lock's queue.
                if self.below(10) == 0 || !self.renew(lease).await {
                    break None;
                }
            };
            if let Some(AcquireResult::Held(held)) = outcome {
                self.hold(lease, &held).await;
            }
        }
    }

    async fn hold(&self, lease: i64, held: &HeldLock) {
        self.shared.now.count("a lock was held");
        let hold =
            LockPeriod { token: held.token, lease, from: self.shared.now.get(), until: None };
        let at = self.record(|record| {
            record.holds.push(hold);
            record.holds.len() - 1
        });
        let is_released = Rc::new(Cell::new(false));
        self.env.tasks.spawn(Box::pin(self.clone().fence(held.clone(), Rc::clone(&is_released))));
        while self.goes_on_after(0..400).await && self.below(2) == 0 && self.renew(lease).await {}
        if self.below(4) == 0 {
            return self.shared.now.count("a lock was left to run out");
        }
        let (until, is_revoked) = (Some(self.shared.now.get()), self.below(2) == 0);
        self.record(|record| {
            record.holds.get_mut(at).into_iter().for_each(|hold| hold.until = until);
            record.leases.entry(lease).or_default().is_revoked = is_revoked;
        });
        // If this request fails, the lease expires instead.
        is_released.set(if is_revoked {
            matches!(self.ask(&LeaseRevoke { id: lease }).await, Some(Ok(_)))
        } else {
            matches!(self.ask(&release(&held.key, held.token)).await, Some(Ok(_)))
        });
    }
}
