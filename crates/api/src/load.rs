//! Records which ACL users cause a node's write load, and which users wait because of it. The
//! replicas of a node report here, and the diagnostics read the totals.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use crate::CommandId as Id;
use crate::scope::changes_shared;

/// The maximum number of users that are listed separately, which bounds the size of the metrics.
/// A further user replaces the user that has been inactive for the longest time.
const LISTED_USERS_MAX: usize = 256;
/// The number of seconds that [`UserLoad::recent`] covers, including the current second.
pub const RECENT_SECONDS: u64 = 5;

/// Returns whether the write `id` must not wait behind other clients' load, because it keeps a
/// lease or the cluster working, or lets an administrator stop that load.
pub fn is_urgent(id: Id) -> bool {
    changes_shared(id) || matches!(id, Id::VkvLeaseKeep | Id::SharedCopy | Id::AlarmSet)
}

/// An amount of load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The cost of completed writes: their size in bytes, plus 64 per command and per microsecond
    /// of long execution.
    pub cost: u64,
    /// The time during which at least one write waited for its turn, summed over the Raft groups.
    pub waited: Duration,
    /// The number of stalled connections that the buffer pool has closed.
    pub evictions: u64,
}

impl std::ops::AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.cost = self.cost.saturating_add(other.cost);
        self.waited = self.waited.saturating_add(other.waited);
        self.evictions = self.evictions.saturating_add(other.evictions);
    }
}

/// The write load of one user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserLoad {
    /// The load since the node started.
    pub total: Load,
    /// The load of the last [`RECENT_SECONDS`].
    pub recent: Load,
}

#[derive(Debug, Default)]
struct LoadHistory {
    total: Load,
    by_second: BTreeMap<u64, Load>,
}

/// The write load of a node by user. A clone refers to the same ledger.
#[derive(Clone, Debug, Default)]
pub struct LoadByUser(Arc<Mutex<BTreeMap<Bytes, LoadHistory>>>);

impl LoadByUser {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Bytes, LoadHistory>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds `load` to `user`. `now` is a reading of the node's monotonic clock.
    pub fn record(&self, user: &Bytes, load: Load, now: Duration) {
        let mut users = self.lock();
        if users.len() >= LISTED_USERS_MAX && !users.contains_key(user) {
            let oldest = users.iter().min_by_key(|(_, it)| it.by_second.keys().next_back());
            let oldest = oldest.map(|(name, _)| name.clone()).unwrap_or_default();
            users.remove(&oldest);
        }
        let history = users.entry(user.clone()).or_default();
        history.total += load;
        history.by_second.retain(|second, _| is_recent(*second, now));
        *history.by_second.entry(now.as_secs()).or_default() += load;
    }

    /// Returns the load of each user. `now` is a reading of the node's monotonic clock.
    pub fn by_user(&self, now: Duration) -> BTreeMap<Bytes, UserLoad> {
        let mut loads = BTreeMap::new();
        for (user, history) in self.lock().iter() {
            let mut recent = Load::default();
            for (_, load) in history.by_second.iter().filter(|(at, _)| is_recent(**at, now)) {
                recent += *load;
            }
            loads.insert(user.clone(), UserLoad { total: history.total, recent });
        }
        loads
    }
}

fn is_recent(second: u64, now: Duration) -> bool {
    second + RECENT_SECONDS > now.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_forgets_old_load_and_the_least_recently_active_users() {
        let ledger = LoadByUser::default();
        let load = Load { cost: 7, waited: Duration::from_millis(1), evictions: 2 };
        for second in 0..300 {
            ledger.record(&Bytes::from(second.to_string()), load, Duration::from_secs(second));
        }
        let users = ledger.by_user(Duration::from_secs(299));
        assert_eq!(users.len(), LISTED_USERS_MAX);
        assert_eq!(users[&b"295"[..]], UserLoad { total: load, recent: load });
        assert_eq!(users[&b"294"[..]], UserLoad { total: load, recent: Load::default() });
        assert!(!users.contains_key(&b"43"[..]));
    }
}
