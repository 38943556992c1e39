//! Writes keys with a long TTL, and checks that clock faults do not shorten the TTL.

use std::time::Instant;

use crate::cluster::Cluster;

const KEYS: usize = 20;
const TTL_MS: u64 = 7_200_000;
/// The maximum clock skew among the members that elect a leader.
const CLOCK_BOUND_MS: u64 = 5_000;
/// How much faster than real time the log's timestamps can advance.
const SLEW_PERCENT: u64 = 10;

/// The time at which the long-lived keys were set.
pub(super) struct LongLivedKeys(Instant);

impl LongLivedKeys {
    pub(super) fn set(cluster: &Cluster) -> Self {
        let running = cluster.running();
        for (number, node) in (0..KEYS).zip(running.into_iter().cycle()) {
            let (key, ttl) = (format!("kept{number}"), TTL_MS.to_string());
            cluster.tell(node, &["SET", &key, "v", "PX", &ttl]);
        }
        Self(Instant::now())
    }

    /// Reports keys that are missing, or whose TTL has decreased by more than the elapsed time
    /// allows.
    pub(super) fn violations(&self, cluster: &Cluster) -> Vec<String> {
        let passed = u64::try_from(self.0.elapsed().as_millis()).unwrap();
        let least = TTL_MS - passed - passed * SLEW_PERCENT / 100 - CLOCK_BOUND_MS - 1_000;
        let mut violations = Vec::new();
        let running = cluster.running();
        for (number, node) in (0..KEYS).zip(running.into_iter().cycle()) {
            let key = format!("kept{number}");
            let left: i64 = cluster.ask(node, &["PTTL", &key]);
            if !u64::try_from(left).is_ok_and(|left| (least..=TTL_MS).contains(&left)) {
                let bounds = format!("{least} to {TTL_MS}");
                violations
                    .push(format!("{key} has {left} ms to live on n{}, not {bounds}", node + 1));
            }
        }
        violations
    }
}
