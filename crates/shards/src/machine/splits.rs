//! Brings the split in the root's layout to its end (`docs/decisions/0074`).
//!
//! Every machine looks at the layout and at its members, and does what is due there. It keeps
//! nothing from one look to the next, so any machine may die at any step. No client waits for these
//! looks: from SPLIT to the child's first commit, the members go on by themselves.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::shards::{ShardId, Split};
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_api::{AdminReply, Api as _, Error};
use quorate_node::planted::{self, Planted};
use quorate_node::shards::{Layout, SplitReport, SplitWish, Stage};

use super::Machine;
use super::split_phase::Phase;
use crate::member::REPORT_EVERY;

/// How long an operator waits for the parent to follow a wish.
const PATIENCE: Duration = Duration::from_secs(15);
/// Before an adoption, a member of the child that knows of a commit has this long to say so.
const LAST_CHANCE: Duration = Duration::from_secs(3);

pub(super) async fn run(machine: Machine) {
    let mut changes = machine.changes();
    while !machine.0.is_draining.get() {
        if let Some(layout) = machine.layout()
            && machine.lead_parents(&layout).await | machine.end_plan(&layout).await
        {
            continue;
        }
        // The machine has the sender.
        let changed = async { drop(changes.changed().await) };
        first(machine.0.env.clock.sleep(REPORT_EVERY), changed).await;
    }
}

impl Machine {
    /// The last split that `group` has had a part in, as this machine's member of it has reported.
    pub fn split_report(&self, group: ShardId) -> Option<SplitReport> {
        if group == ShardId::ROOT {
            return self.root().split_report();
        }
        self.member(group)?.report().split.clone()
    }

    /// The same, if it is about `plan`.
    fn report_of(&self, group: ShardId, plan: &Split) -> Option<SplitReport> {
        self.split_report(group).filter(|report| report.plan.number == plan.number)
    }

    /// True if this machine knows that the parent has applied the SPLIT of `plan`, and no more.
    fn has_released_slots(&self, plan: &Split) -> bool {
        self.report_of(plan.parent, plan).is_some_and(|it| matches!(it.stage, Stage::Made { .. }))
    }

    /// Cancels the split under way, and the growth that it is a part of. It is refused if the
    /// parent has given the slots up first; the split then goes on.
    ///
    /// # Errors
    /// The root or the parent has no leader. If the outcome is unknown, the wish may be stored.
    pub async fn cancel_split(&self) -> Result<AdminReply, Error> {
        let Some((layout, plan)) = self.current_plan().await? else { return Ok(no_split()) };
        if layout.wish == SplitWish::GoOn && !self.has_released_slots(&plan) {
            self.wish(&layout, SplitWish::Cancel).await?;
        }
        let is_late = || self.layout().is_some_and(|it| it.made_by.contains(&plan.number));
        self.until(|| self.is_over(&plan) || self.has_released_slots(&plan)).await?;
        if is_late() || !self.is_over(&plan) {
            let why = format!("shard {} has got its slots, which can't be undone", plan.child);
            return Ok(AdminReply::Refused(why));
        }
        Ok(AdminReply::Done)
    }

    /// Gives the slots of the split under way back to its parent, which still has their keys as of
    /// SPLIT. The caller vouches that a majority of the child's members is lost for good: whatever
    /// they have accepted is lost, and they must not come back.
    ///
    /// # Errors
    /// As for [`Machine::cancel_split`].
    pub async fn adopt_split(&self) -> Result<AdminReply, Error> {
        let Some((layout, plan)) = self.current_plan().await? else { return Ok(no_split()) };
        if layout.wish != SplitWish::Adopt {
            if !self.has_released_slots(&plan) {
                return Ok(AdminReply::Refused(format!(
                    "as far as this node knows, {} has not given any slots up: cancel the split, \
                     or ask a node that has a member of it",
                    plan.parent.name()
                )));
            }
            self.0.env.clock.sleep(LAST_CHANCE).await;
            if self.is_over(&plan) {
                return Ok(AdminReply::Refused("the split has ended by itself".to_owned()));
            }
            // This and the end of the split both change this version, so only one of them happens.
            self.wish(&layout, SplitWish::Adopt).await?;
        }
        self.until(|| self.is_over(&plan)).await?;
        Ok(AdminReply::Done)
    }

    async fn current_plan(&self) -> Result<Option<(Arc<Layout>, Split)>, Error> {
        self.root().catch_up().await?;
        Ok(self.layout().and_then(|layout| layout.split.clone().map(|plan| (layout, plan))))
    }

    fn is_over(&self, plan: &Split) -> bool {
        self.layout().is_some_and(|layout| layout.split.as_ref() != Some(plan))
    }

    async fn wish(&self, layout: &Layout, wish: SplitWish) -> Result<(), Error> {
        let wished = Layout { wish, wanted_shards: 0, ..layout.clone() };
        match self.root().set_layout(wished).await? {
            AdminReply::Refused(why) => Err(Error::not_applied(why)),
            _ => Ok(()),
        }
    }

    async fn until(&self, is_done: impl Fn() -> bool) -> Result<(), Error> {
        let clock = &self.0.env.clock;
        let deadline = clock.now() + PATIENCE;
        while !is_done() {
            if clock.now() > deadline {
                return Err(Error::unknown(
                    "the order is stored, and is followed when the shard that is split has a \
                     leader: see `quorate shard list`",
                ));
            }
            clock.sleep(REPORT_EVERY).await;
        }
        Ok(())
    }

    /// Lets each parent that this machine leads take its next step. True if one has.
    async fn lead_parents(&self, layout: &Arc<Layout>) -> bool {
        let is_due = |group, report: Option<&SplitReport>| {
            layout.split.as_ref().is_some_and(|plan| plan.parent == group)
                || report.is_some_and(|report| report.stage.is_open())
        };
        let root = self.root();
        let mut has_stepped =
            is_due(ShardId::ROOT, root.split_report().as_ref()) && root.lead_split(layout).await;
        for member in self.members() {
            let (report, layout) = (member.report(), Arc::clone(layout));
            if report.status.role == Role::Leader && is_due(member.shard(), report.split.as_ref()) {
                let step = member.ask(move |node| async move { node.lead_split(&layout).await });
                has_stepped |= step.await == Some(true);
            }
        }
        has_stepped
    }

    /// Takes the plan out of the layout, if a member here knows how it has ended. True if it has.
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
            None if planted::is(Planted::SlotsBackAfterTimeout)
                && self.has_released_slots(plan) =>
            {
                self.0.env.clock.sleep(LAST_CHANCE).await;
                if layout.wish == SplitWish::Adopt {
                    return false;
                }
                Layout { wish: SplitWish::Adopt, ..layout.clone() }
            }
            None => return false,
        };
        let outcome = self.root().set_layout(next).await;
        tracing::debug!(?outcome, "the end of a split");
        // The root on this machine may take a moment to show it.
        outcome == Ok(AdminReply::Done) && self.is_over(plan)
    }
}

fn no_split() -> AdminReply {
    AdminReply::Refused("no split is under way".to_owned())
}
