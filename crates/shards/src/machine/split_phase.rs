//! The lifecycle of a split as one node observes it, and the layout change that ends the split.
//!
//! The root group's layout contains the plan. The parent (the group that is being split) and the
//! child (the new shard) record their progress in their own logs. A node derives the [`Phase`] from
//! its local members of those two groups, so the phase can lag behind but is never ahead.
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | `Copying` | the parent applies SPLIT, once all learners have caught up | `SlotsReleased` |
//! | `Copying` | the parent applies a cancellation | `Aborted` |
//! | `SlotsReleased` | the child commits its first entry | `ChildServing` |
//! | `SlotsReleased` | the parent takes the slots back after `shard adopt` | `Aborted` |
//! | `ChildServing` | the root group adds the child to the shard map | no plan |
//! | `Aborted` | the root group deletes the plan | no plan |
//!
//! No timeout ends `SlotsReleased`: an unreachable child may still be acknowledging writes.

use std::sync::Arc;

use quorate_api::shards::Split;
use quorate_node::shards::{Layout, ShardSplitPhase, SplitDecision, SplitReport};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The parent serves the slots while the child's future voters copy its data as learners.
    Copying,
    /// The parent rejects requests for the slots, but still stores their keys.
    SlotsReleased,
    /// The child has elected a leader and serves the slots.
    ChildServing,
    /// The parent serves the slots, and the child will never be added to the shard map.
    Aborted,
}

impl Phase {
    /// Derives the phase from what this node's members of the two groups report about one plan.
    pub(super) fn observe(parent: Option<&SplitReport>, child: Option<&SplitReport>) -> Self {
        if let (Some(parent), Some(child)) = (parent, child) {
            assert_eq!(
                parent.plan.number, child.plan.number,
                "the reports must describe one split"
            );
        }
        let has_child_committed = child.is_some_and(|child| child.has_begun);
        match parent.map(|parent| parent.stage) {
            Some(ShardSplitPhase::Cancelled) => Self::Aborted,
            _ if has_child_committed => Self::ChildServing,
            Some(ShardSplitPhase::Made { .. } | ShardSplitPhase::Ended) => Self::SlotsReleased,
            Some(ShardSplitPhase::Joining | ShardSplitPhase::Forked { .. }) | None => Self::Copying,
        }
    }

    /// Returns the layout that ends `plan`, or `None` if the split cannot end in this phase.
    pub(super) fn final_layout(self, layout: &Layout, plan: &Split) -> Option<Layout> {
        assert_eq!(layout.split.as_ref(), Some(plan), "only the current plan can end");
        let mut next = Layout { split: None, wish: SplitDecision::GoOn, ..layout.clone() };
        match self {
            Self::Copying | Self::SlotsReleased => return None,
            // After `shard adopt`, the parent may already have taken the slots back, so the child
            // must not be added to the shard map.
            Self::ChildServing if layout.wish == SplitDecision::Adopt => return None,
            Self::ChildServing => {
                next.map = Arc::new(layout.map.after(plan)?);
                assert_eq!(next.map.slots(plan.child), Some(&plan.slots));
                next.made_by.push(plan.number);
                if next.map.count() >= next.wanted_shards {
                    next.wanted_prefixes.clear();
                }
                if !next.placement.is_empty() {
                    next.placement.push(plan.machines.clone());
                }
            }
            Self::Aborted => {}
        }
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::shards::{ShardId, Slots};

    use super::*;

    #[test]
    fn a_child_enters_the_shard_map_only_if_it_serves_and_was_not_abandoned() {
        let plan = Split {
            number: 2,
            parent: ShardId::ROOT,
            child: ShardId::FIRST,
            slots: Slots::all(),
            machines: vec!["n1".to_owned()],
            ..Split::default()
        };
        for (phase, wish, shards) in [
            (Phase::Copying, SplitDecision::Cancel, None),
            (Phase::SlotsReleased, SplitDecision::Adopt, None),
            (Phase::ChildServing, SplitDecision::GoOn, Some(1)),
            (Phase::ChildServing, SplitDecision::Cancel, Some(1)),
            (Phase::ChildServing, SplitDecision::Adopt, None),
            (Phase::Aborted, SplitDecision::Adopt, Some(0)),
        ] {
            let layout = Layout { split: Some(plan.clone()), wish, ..Layout::default() };
            let next = phase.final_layout(&layout, &plan);
            assert_eq!(next.map(|next| next.map.count()), shards, "{phase:?}, {wish:?}");
        }
    }
}
