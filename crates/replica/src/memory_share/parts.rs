//! Computes each replica's share of its node's memory when eviction is enabled
//! (`docs/decisions/0073`).
//!
//! A replica may use all memory that the other replicas leave free. When the node is full, the
//! largest shards evict keys until they reach a common size, and smaller shards keep their data.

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
pub(super) struct Holding {
    /// With foreign keys, and with a snapshot that arrives.
    pub(super) used_bytes: u64,
    /// What eviction can't free of its own keys.
    pub(super) kept_bytes: u64,
    /// False for a root that has no key to evict.
    pub(super) evicts: bool,
    /// It has no leader.
    pub(super) is_cut_off: bool,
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
    is_cut_off: bool,
}

impl Holding {
    /// What it asks of a machine that has `limit` for so many `members`.
    fn claim(self, limit: u64, members: u64) -> Claim {
        let Self { used_bytes: used, kept_bytes: kept, evicts, is_cut_off } = self;
        if !evicts {
            let least = kept + limit.saturating_sub(kept) / ROOT_GROWTH_PART;
            return Claim { kept, least, most: least, is_cut_off };
        }
        let least = kept + limit / members / GROWTH_PART;
        Claim { kept, least, most: with_room_to_grow(used, limit, members), is_cut_off }
    }
}

/// The claims of all members of a process. A clone is the same table.
#[derive(Clone, Debug, Default)]
pub(super) struct Claims(Arc<Mutex<BTreeMap<u64, Claim>>>);

impl Claims {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Claim>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn join(&self) -> Part {
        let mut all = self.lock();
        let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(number, Claim::default());
        Part { claims: self.clone(), number, own: Holding::default(), heeds_cut_off: false }
    }
}

/// One member's row in the table, until it is dropped.
#[derive(Debug)]
pub(super) struct Part {
    claims: Claims,
    number: u64,
    own: Holding,
    /// True if it makes room for members that have no leader.
    pub(super) heeds_cut_off: bool,
}

impl Part {
    /// Notes what it holds. The others make room for that only if it `counts`.
    pub(super) fn tell(&mut self, holding: Holding, counts: bool, limit: u64, members: u64) {
        self.own = holding;
        let claim = if counts { holding.claim(limit, members) } else { Claim::default() };
        self.claims.lock().insert(self.number, claim);
    }

    /// The most that its data may take, once the others have evicted what they must.
    pub(super) fn bytes(&self, limit: u64, members: u64) -> u64 {
        if limit == u64::MAX {
            return limit;
        }
        let (all, step) = (self.claims.lock(), step(limit, members));
        let others = || {
            let others = all.iter().filter(|(it, _)| **it != self.number).map(|(_, claim)| claim);
            others.filter(|claim| self.heeds_cut_off || !claim.is_cut_off)
        };
        let fits = |size: u64| {
            let taken = others().map(|it| size.min(it.most).max(it.least));
            taken.fold(size, u64::saturating_add) <= limit
        };
        // A bisection for the largest common size, in steps.
        let (mut low, mut high) = (0, if self.own.evicts { limit / step } else { 0 });
        while low < high {
            let middle = high - (high - low) / 2;
            (low, high) = if fits(middle * step) { (middle, high) } else { (low, middle - 1) };
        }
        let left = others().fold(limit, |left, it| left.saturating_sub(it.kept));
        let least = self.own.claim(limit, members).least;
        (low * step).max(least - least % step).min(left).max(1)
    }
}

/// The most that a leader may fill now, if that was `before`, it holds `held`, and its fullest
/// machine has `room` for it. It can write faster than the others evict, so it grows only into
/// memory that is free. But it gives nothing up for them: each shard would evict as much as all
/// must.
pub(super) fn granted(before: u64, held: u64, room: u64, limit: u64, members: u64) -> u64 {
    let granted = before.min(with_room_to_grow(held, limit, members)).max(room);
    (granted - granted % step(limit, members)).max(1)
}

fn with_room_to_grow(used: u64, limit: u64, members: u64) -> u64 {
    used + used / SLACK_PART + limit / members / GROWTH_PART
}

fn step(limit: u64, members: u64) -> u64 {
    (limit / members / STEPS).max(1)
}

impl Drop for Part {
    fn drop(&mut self) {
        self.claims.lock().remove(&self.number);
    }
}
