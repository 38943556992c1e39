//! Counts dropped pub/sub messages and logs only the totals, because thousands may be dropped per
//! second.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_env::Mono;

/// The minimum interval between two log reports about dropped messages.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct DropCounts {
    /// The number of dropped messages per destination member. `None` stands for this node.
    dropped: BTreeMap<Option<NodeId>, u64>,
    logged_at: Option<Mono>,
}

impl DropCounts {
    pub(super) fn add(&mut self, node: Option<NodeId>) {
        *self.dropped.entry(node).or_default() += 1;
    }

    /// Returns and resets the counts of dropped messages if they are due to be logged. Otherwise
    /// returns an empty map.
    fn take(&mut self, now: Mono) -> BTreeMap<Option<NodeId>, u64> {
        let has_logged_recently = self.logged_at.is_some_and(|at| now.since(at) < LOG_INTERVAL);
        if self.dropped.is_empty() || has_logged_recently {
            return BTreeMap::new();
        }
        self.logged_at = Some(now);
        std::mem::take(&mut self.dropped)
    }

    pub(super) fn log(&mut self, now: Mono) {
        for (node, messages) in self.take(now) {
            match node {
                Some(node) => tracing::warn!(
                    node = node.0,
                    messages,
                    "the link is too slow for what is published: messages were dropped"
                ),
                None => tracing::warn!(
                    messages,
                    "messages come faster than they can be handed out: some were dropped"
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_messages_are_counted_and_logged_with_a_rate_limit() {
        let mut losses = DropCounts::default();
        let start = Mono::default();
        assert!(losses.take(start).is_empty());
        losses.add(None);
        assert_eq!(losses.take(start), [(None, 1)].into(), "the first at once");
        for _ in 0..1000 {
            losses.add(Some(NodeId(2)));
        }
        assert!(losses.take(start + LOG_INTERVAL / 2).is_empty());
        assert_eq!(losses.take(start + LOG_INTERVAL), [(Some(NodeId(2)), 1000)].into());
        assert!(losses.take(start + 3 * LOG_INTERVAL).is_empty());
    }
}
