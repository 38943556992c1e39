//! With eviction: each member's part of its machine's memory (`docs/decisions/0073`).
//!
//! A member may take all that the others leave. When the machine is full, the largest shards evict
//! down to a common size, and the smaller ones keep what they have.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A root without Redis keys may grow by the free memory divided by this.
const ROOT_GROWTH_PART: u64 = 32;
/// The others keep an equal part divided by this free for a shard, so that it can grow while they
/// evict.
const GROWTH_PART: u64 = 32;
/// They also keep this fraction of its data free. A round of eviction goes less far below the
/// limit, so the parts of a full cache stand still.
const SLACK_PART: u64 = 64;
/// Limits change in steps of an equal part divided by this, because each change is reported.
const STEPS: u64 = 64;

/// What a member holds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Holding {
    /// With foreign keys, and with a snapshot that arrives.
    pub(crate) used_bytes: u64,
    pub(crate) own_bytes: u64,
    pub(crate) evictable: Evictable,
}

/// How much of its data eviction could free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Evictable {
    #[default]
    Nothing,
    /// The keys that have a TTL.
    Some,
    All,
}

/// What a member asks of its machine, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Claim {
    /// What it can't give up.
    kept: u64,
    /// What it gets however full the machine is: that, and room to grow.
    least: u64,
    /// What it gets if there is room: all that it holds, and room to grow.
    most: u64,
}

/// The claims of all members of a process. A clone is the same table.
#[derive(Clone, Debug, Default)]
pub(super) struct Claims(Arc<Mutex<BTreeMap<u64, Claim>>>);

impl Claims {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Claim>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn join(&self, is_root: bool) -> Part {
        let mut all = self.lock();
        let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(number, Claim::default());
        Part { claims: self.clone(), number, own: Claim::default(), is_root, has_keys: false }
    }
}

/// One member's row in the table, until it is dropped.
#[derive(Debug)]
pub(super) struct Part {
    claims: Claims,
    number: u64,
    own: Claim,
    is_root: bool,
    /// False for a root that has nothing to evict.
    has_keys: bool,
}

impl Part {
    /// Tells the others what it holds, on a machine that has `limit` for so many `members`.
    pub(super) fn tell(&mut self, holding: Holding, limit: u64, members: u64) {
        let Holding { used_bytes, own_bytes, evictable } = holding;
        let kept = match evictable {
            Evictable::Nothing => own_bytes,
            // Nothing counts the bytes of the keys without a TTL, so the last certain size stays.
            Evictable::Some => own_bytes.min(self.own.kept),
            Evictable::All => 0,
        };
        self.has_keys = !self.is_root || evictable != Evictable::Nothing;
        self.own = if self.has_keys {
            let growth = limit / members / GROWTH_PART;
            let most = used_bytes.max(own_bytes);
            Claim { kept, least: kept + growth, most: most + most / SLACK_PART + growth }
        } else {
            let least = kept + limit.saturating_sub(kept) / ROOT_GROWTH_PART;
            Claim { kept, least, most: least }
        };
        self.claims.lock().insert(self.number, self.own);
    }

    /// The most that its data may take, once the others have evicted what they must.
    pub(super) fn bytes(&self, limit: u64, members: u64) -> u64 {
        if limit == u64::MAX {
            return limit;
        }
        let (all, step) = (self.claims.lock(), step(limit, members));
        let others = || all.iter().filter(|(it, _)| **it != self.number).map(|(_, claim)| claim);
        let fits = |size: u64| {
            let taken = others().map(|it| size.min(it.most).max(it.least));
            taken.fold(size, u64::saturating_add) <= limit
        };
        // A bisection for the largest common size, in steps.
        let (mut low, mut high) = (0, if self.has_keys { limit / step } else { 0 });
        while low < high {
            let middle = high - (high - low) / 2;
            (low, high) = if fits(middle * step) { (middle, high) } else { (low, middle - 1) };
        }
        let left = others().fold(limit, |left, it| left.saturating_sub(it.kept));
        (low * step).max(self.own.least - self.own.least % step).min(left).max(1)
    }

    /// The most that a leader may fill now, if that was `before`, and the others leave it `room`.
    /// It can write faster than they evict, so it grows only into memory that is free. But it gives
    /// nothing up for them: each shard would evict as much as all of them must.
    pub(super) fn granted(&self, before: u64, room: u64, limit: u64, members: u64) -> u64 {
        let granted = before.min(self.own.most).max(room);
        (granted - granted % step(limit, members)).max(1)
    }
}

fn step(limit: u64, members: u64) -> u64 {
    (limit / members / STEPS).max(1)
}

impl Drop for Part {
    fn drop(&mut self) {
        self.claims.lock().remove(&self.number);
    }
}
