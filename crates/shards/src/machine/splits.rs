//! Drives the split that is planned in the root group's layout to completion
//! (`docs/design/shards.md`).
//!
//! Every node periodically compares the layout with its local members, and performs the next step.
//! The loop keeps no state between iterations, so any node can crash at any step. Clients never
//! wait for this loop: between the parent's SPLIT entry and the new shard's first commit, the
//! members proceed on their own.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::shards::{ShardId, Split};
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_api::{AdminReply, Api as _, Error};
use quorate_node::planted::{self, PlantedBug};
use quorate_node::shards::{Layout, ShardSplitPhase, SplitDecision, SplitReport};

use super::ShardHost;
use super::split_phase::Phase;
use crate::member::REPORT_EVERY;

/// How long `shard cancel` and `shard adopt` wait for the group that is being split to act on the
/// request.
const ABORT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long `shard adopt` waits before returning the slots to the parent shard. During this time,
/// any node that has seen the new shard commit an entry can complete the split instead.
const ADOPTION_GRACE_PERIOD: Duration = Duration::from_secs(3);

pub(super) async fn run(machine: ShardHost) {
    let mut changes = machine.changes();
    while !machine.0.is_draining.get() {
        if let Some(layout) = machine.layout() {
            let has_advanced = machine.advance_parents(&layout).await;
            let has_ended = machine.end_plan(&layout).await;
            if has_advanced || has_ended {
                continue;
            }
        }
        // `changed` cannot fail, because `machine` owns the channel's sender.
        let changed = async { drop(changes.changed().await) };
        first(machine.0.env.clock.sleep(REPORT_EVERY), changed).await;
    }
}

impl ShardHost {
    /// Returns the local member's report on the most recent split that involved `group`.
    pub fn split_report(&self, group: ShardId) -> Option<SplitReport> {
        if group == ShardId::ROOT {
            return self.root().split_report();
        }
        self.member(group)?.report().split.clone()
    }

    /// Returns the split report of the local member of `group`, if the report describes `plan`.
    fn report_of(&self, group: ShardId, plan: &Split) -> Option<SplitReport> {
        self.split_report(group).filter(|report| report.plan.number == plan.number)
    }

    /// Returns true if the local member of the parent group has applied the SPLIT entry of `plan`,
    /// and the split has neither ended nor been reverted there.
    fn has_released_slots(&self, plan: &Split) -> bool {
        self.report_of(plan.parent, plan)
            .is_some_and(|report| matches!(report.stage, ShardSplitPhase::Made { .. }))
    }

    /// Cancels the split in progress and any further splits requested by `shard grow`. If the
    /// parent group has already released the slots, the request is refused and the split continues.
    ///
    /// # Errors
    /// The root group or the parent group has no leader. If the outcome is unknown, the
    /// cancellation may have been stored and may still take effect.
    pub async fn cancel_split(&self) -> Result<AdminReply, Error> {
        let Some((layout, plan)) = self.current_plan().await? else { return Ok(no_split()) };
        if layout.wish == SplitDecision::GoOn && !self.has_released_slots(&plan) {
            self.request_abort(&layout, SplitDecision::Cancel).await?;
        }
        let has_completed =
            || self.layout().is_some_and(|current| current.made_by.contains(&plan.number));
        self.wait_until(|| self.has_plan_ended(&plan) || self.has_released_slots(&plan)).await?;
        if has_completed() || !self.has_plan_ended(&plan) {
            let why = format!(
                "the split can no longer be cancelled, because the slots have already been handed \
                 over to shard {}",
                plan.child
            );
            return Ok(AdminReply::Refused(why));
        }
        Ok(AdminReply::Done)
    }

    /// Returns the slots of the split in progress to the parent group, which still stores their
    /// keys as of the SPLIT entry. The caller guarantees that a majority of the new shard's members
    /// is permanently lost and will not return. Any writes that the new shard has acknowledged are
    /// lost.
    ///
    /// # Errors
    /// The root group or the parent group has no leader. If the outcome is unknown, the request may
    /// have been stored and may still take effect.
    pub async fn adopt_split(&self) -> Result<AdminReply, Error> {
        let Some((layout, plan)) = self.current_plan().await? else { return Ok(no_split()) };
        if layout.wish != SplitDecision::Adopt {
            if !self.has_released_slots(&plan) {
                return Ok(AdminReply::Refused(format!(
                    "as far as this node knows, {} has not handed over any slots yet: cancel the \
                     split instead, or send this request to a node that has a replica of that \
                     group",
                    plan.parent.name()
                )));
            }
            self.0.env.clock.sleep(ADOPTION_GRACE_PERIOD).await;
            if self.has_plan_ended(&plan) {
                return Ok(AdminReply::Refused("the split has already ended".to_owned()));
            }
            // Reverting the split and completing it both compare-and-swap the same layout version,
            // so only one of the two can succeed.
            self.request_abort(&layout, SplitDecision::Adopt).await?;
        }
        self.wait_until(|| self.has_plan_ended(&plan)).await?;
        Ok(AdminReply::Done)
    }

    async fn current_plan(&self) -> Result<Option<(Arc<Layout>, Split)>, Error> {
        self.root().catch_up().await?;
        Ok(self.layout().and_then(|layout| layout.split.clone().map(|plan| (layout, plan))))
    }

    fn has_plan_ended(&self, plan: &Split) -> bool {
        self.layout().is_some_and(|layout| layout.split.as_ref() != Some(plan))
    }

    async fn request_abort(&self, layout: &Layout, wish: SplitDecision) -> Result<(), Error> {
        let next = Layout { wish, wanted_shards: 0, wanted_prefixes: Vec::new(), ..layout.clone() };
        match self.root().set_layout(next).await? {
            AdminReply::Refused(why) => Err(Error::not_applied(why)),
            _ => Ok(()),
        }
    }

    async fn wait_until(&self, is_done: impl Fn() -> bool) -> Result<(), Error> {
        let clock = &self.0.env.clock;
        let deadline = clock.now() + ABORT_TIMEOUT;
        while !is_done() {
            if clock.now() > deadline {
                return Err(Error::unknown(
                    "the request is stored, and will be carried out when the shard that is being \
                     split has a leader: see `quorate shard list`",
                ));
            }
            clock.sleep(REPORT_EVERY).await;
        }
        Ok(())
    }

    /// Performs the next split step in each group that this node leads and that is being split.
    /// Returns true if any group made progress.
    async fn advance_parents(&self, layout: &Arc<Layout>) -> bool {
        let is_due = |group, report: Option<&SplitReport>| {
            layout.split.as_ref().is_some_and(|plan| plan.parent == group)
                || report.is_some_and(|report| report.stage.is_open())
        };
        let root = self.root();
        let mut has_stepped =
            is_due(ShardId::ROOT, root.split_report().as_ref()) && root.lead_split(layout).await;
        for member in self.members() {
            let report = member.report();
            let layout = Arc::clone(layout);
            if report.status.role == Role::Leader && is_due(member.shard(), report.split.as_ref()) {
                let step = member.ask(move |node| async move { node.lead_split(&layout).await });
                has_stepped |= step.await == Some(true);
            }
        }
        has_stepped
    }

    /// Removes the planned split from the layout if a local member knows that the split has
    /// completed or was aborted. Returns true if the plan was removed.
    async fn end_plan(&self, layout: &Layout) -> bool {
        let Some(plan) = &layout.split else { return false };
        let parent = self.report_of(plan.parent, plan);
        let child = self.report_of(plan.child, plan);
        let phase = Phase::observe(parent.as_ref(), child.as_ref());
        if phase == Phase::Aborted {
            tracing::info!("the plan for shard {} is given up", plan.child);
        }
        let next = match phase.final_layout(layout, plan) {
            Some(next) => next,
            None if planted::is(PlantedBug::SlotsBackAfterTimeout)
                && self.has_released_slots(plan) =>
            {
                self.0.env.clock.sleep(ADOPTION_GRACE_PERIOD).await;
                if layout.wish == SplitDecision::Adopt {
                    return false;
                }
                Layout { wish: SplitDecision::Adopt, ..layout.clone() }
            }
            None => return false,
        };
        let outcome = self.root().set_layout(next).await;
        tracing::debug!(?outcome, "the end of a split");
        // Report progress only once the local member of the root group has applied the new layout,
        // which may take a moment.
        outcome == Ok(AdminReply::Done) && self.has_plan_ended(plan)
    }
}

fn no_split() -> AdminReply {
    AdminReply::Refused("no split is in progress".to_owned())
}
