//! Counts dropped messages, and logs them in batches: there may be thousands in a second.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_env::Mono;

/// The pause between two log lines.
const TOLD_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Losses {
    /// By destination; `None` is this node.
    dropped: BTreeMap<Option<NodeId>, u64>,
    told_at: Option<Mono>,
}

impl Losses {
    pub(super) fn add(&mut self, node: Option<NodeId>) {
        *self.dropped.entry(node).or_default() += 1;
    }

    /// The counts since the last log line, if the next one is due.
    fn take(&mut self, now: Mono) -> BTreeMap<Option<NodeId>, u64> {
        let recently = self.told_at.is_some_and(|at| now.since(at) < TOLD_EVERY);
        if self.dropped.is_empty() || recently {
            return BTreeMap::new();
        }
        self.told_at = Some(now);
        std::mem::take(&mut self.dropped)
    }

    pub(super) fn tell(&mut self, now: Mono) {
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
    fn dropped_messages_are_counted_and_told_of_now_and_then() {
        let (mut losses, start) = (Losses::default(), Mono::default());
        assert!(losses.take(start).is_empty());
        losses.add(None);
        assert_eq!(losses.take(start), [(None, 1)].into(), "the first at once");
        for _ in 0..1000 {
            losses.add(Some(NodeId(2)));
        }
        assert!(losses.take(start + TOLD_EVERY / 2).is_empty());
        assert_eq!(losses.take(start + TOLD_EVERY), [(Some(NodeId(2)), 1000)].into());
        assert!(losses.take(start + 3 * TOLD_EVERY).is_empty());
    }
}
