//! Proposes the steps of a split on the leader of the parent (the group being split), and reports
//! the split's progress (`docs/design/shards.md`).
//!
//! The root group's layout specifies the desired outcome, but may be stale. Each step is therefore
//! checked against the parent's own split record when the step is proposed.

use std::time::Duration;

use quorate_api::AdminReply;
use quorate_api::namespace::{NAMESPACES_FORMAT, Namespaces};
use quorate_api::shards::{ShardId, Split};
use quorate_consensus::{ConfigurationChange, Group, MemberChange};
use quorate_replica::Replica;
use quorate_replica::members::ConfChangeMetadata;
use quorate_replica::shards::{Layout, SplitDecision};
use quorate_replica::split::{LatestShardSplit, ShardSplitPhase, SplitConfChange};
use tokio::sync::oneshot;

use super::RootReport;
use crate::context::config::Config;
use crate::context::identity::SplitOrigin;
use crate::driver::Driver;
use crate::node::Node;

/// How often the leader checks whether a split's learners have confirmed that they are ready.
const LEARNER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// One member's view of the most recent split in which its group was the parent or the child.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitReport {
    /// The plan of the split.
    pub plan: Split,
    /// The stage that the split has reached in this group.
    pub stage: ShardSplitPhase,
    /// Whether this group is the new shard, and has committed an entry since separating from its
    /// parent.
    pub has_begun: bool,
    /// Whether the parent is still counting the keys on both sides of the split. The SPLIT entry is
    /// only proposed after the count.
    pub is_counting: bool,
    /// Whether this group still stores keys that the split has assigned to the other group.
    pub has_foreign: bool,
    /// The learners that have joined the parent to form the new shard. Only the parent's leader
    /// reports this.
    pub learners: Vec<LearnerReport>,
}

/// The replication progress of a learner that will become a member of the new shard in a split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LearnerReport {
    /// The name of the node that runs the learner.
    pub machine: String,
    /// The learner's replication lag in log bytes, or `None` while it needs or is receiving a
    /// snapshot. The parent never sends the learner a snapshot taken after the SPLIT entry, and a
    /// learner that has switched to the new shard stops reporting progress.
    pub lacks_bytes: Option<u64>,
    /// Whether the learner is responding and its replication lag is small.
    pub has_caught_up: bool,
}

impl Node {
    /// Returns the configuration of the learner that this node runs for the split `plan`. Call this
    /// on the root group's member.
    pub fn config_of_learner(&self, plan: &Split) -> Config {
        let origin = Some(SplitOrigin { split: plan.number, parent: plan.parent });
        Config { origin, ..self.config_of_shard(plan.child) }
    }

    /// Returns an error message if the splits that result in `namespaces` would divide one of this
    /// group's search indexes.
    pub fn index_conflict(&self, namespaces: &Namespaces) -> Option<String> {
        self.driver.borrow().replica.keyspace().index_conflict(namespaces)
    }

    /// Describes this group's most recent split. Returns `None` if there was none, or if this
    /// member is a split's learner that has not yet switched to the new shard.
    pub fn split_report(&self) -> Option<SplitReport> {
        let replica = &self.driver.borrow().replica;
        let record = replica.catalog().split()?;
        if replica.is_forking() {
            return None;
        }
        let LatestShardSplit { plan, stage } = record.clone();
        Some(SplitReport {
            plan,
            stage,
            has_begun: matches!(stage, ShardSplitPhase::Forked { at } if at < replica.applied()),
            is_counting: replica.keyspace().is_counting(),
            has_foreign: replica.keyspace().has_foreign(),
            learners: replica.group().map(|group| learners(replica, group)).unwrap_or_default(),
        })
    }

    /// Proposes the next step of splitting this group, if this member is the leader and a step is
    /// due. Returns true once the step has been applied.
    pub async fn lead_split(&self, layout: &Layout) -> bool {
        let due = |driver: &Driver| {
            next_step(
                &driver.replica,
                ShardId(driver.local.identity.shard),
                layout,
                driver.local.env.clock.wall_ms(),
            )
        };
        if matches!(self.with(|driver| due(driver)), Some(SplitConfChange::Split { .. }))
            && !self.wait_for_learners().await
        {
            return false;
        }
        let (reply_sender, answer) = oneshot::channel();
        self.with(|driver| {
            let Some(step) = due(driver) else { return };
            tracing::info!("{}", step.describe());
            // Promoting this member, which is already a voter, changes nothing. The membership
            // change only serves to carry the split step in its context.
            let steps = vec![MemberChange::Promote(driver.replica.node())];
            let change =
                ConfigurationChange { steps, context: ConfChangeMetadata::OfSplit(step).encode() };
            driver.membership.propose_change(&mut driver.replica, &change, reply_sender);
        });
        let is_applied = answer.await == Ok(Ok(AdminReply::Done));
        if is_applied {
            match self.split_report().map(|report| report.stage) {
                Some(ShardSplitPhase::Joining) => {
                    tracing::info!("the new shard is copying its parent");
                }
                Some(ShardSplitPhase::Made { .. }) => tracing::info!("the new shard is forking"),
                Some(
                    ShardSplitPhase::Ended
                    | ShardSplitPhase::Cancelled
                    | ShardSplitPhase::Forked { .. },
                )
                | None => {}
            }
        }
        is_applied
    }

    /// Waits up to an election timeout for the split's learners to confirm that they have applied
    /// the log, and returns true if they do. The new shard's slots would be unavailable while the
    /// learners applied a backlog.
    async fn wait_for_learners(&self) -> bool {
        let (env, deadline) = self.with(|Driver { local, replica, .. }| {
            replica.ask_learners();
            (local.env.clone(), local.now() + replica.election_timeout())
        });
        while env.clock.now() < deadline {
            env.clock.sleep(LEARNER_POLL_INTERVAL).await;
            if self.with(|it| it.replica.have_learners_answered()) {
                return true;
            }
        }
        false
    }
}

fn learners(replica: &Replica, group: &Group) -> Vec<LearnerReport> {
    let progress = group.progress();
    let reports = replica.members().forking().filter_map(|(node, row)| {
        let learner = progress.iter().find(|learner| learner.node == node)?;
        let is_in_log = !learner.snapshot && group.reaches_back_to(learner.matched);
        Some(LearnerReport {
            machine: row.name.clone(),
            lacks_bytes: is_in_log.then(|| group.log_bytes_since(learner.matched)),
            has_caught_up: group.has_caught_up(learner),
        })
    });
    reports.collect()
}

/// Returns the step that this member should propose as the leader of a parent, if any.
///
/// | recorded stage | condition | step | next stage |
/// | --- | --- | --- | --- |
/// | no open split | the layout has a newer plan for this group | `Begin` | `Joining` |
/// | `Joining` | all learners have caught up | `Split` | `Made` |
/// | `Joining` | the plan was cancelled or superseded | `Cancel` | `Cancelled` |
/// | `Made` | the shard map contains the child | `End` | `Ended` |
/// | `Made` | an operator has run `shard adopt` | `Adopt` | `Cancelled` |
///
/// A stale `layout` is harmless: plan numbers only increase, and a plan is removed from the layout
/// only after the parent or the child has committed the outcome.
fn next_step(
    replica: &Replica,
    own: ShardId,
    layout: &Layout,
    now_ms: u64,
) -> Option<SplitConfChange> {
    if !replica.may_change_members() || !replica.configuration().is_voter(replica.node()) {
        return None;
    }
    let record = replica.catalog().split();
    let stage = record.map(|record| record.stage);
    let number = record.map_or(0, |record| record.plan.number);
    let (wish, newer_plan) = match &layout.split {
        Some(plan) if plan.number == number => (Some(layout.wish), None),
        Some(plan) if plan.number > number => (None, Some(plan)),
        _ => (None, None),
    };
    let step = match (stage, wish) {
        (Some(ShardSplitPhase::Joining), Some(SplitDecision::GoOn)) => {
            split_if_ready(replica, &record?.plan, now_ms)?
        }
        (Some(ShardSplitPhase::Joining), Some(SplitDecision::Cancel | SplitDecision::Adopt)) => {
            SplitConfChange::Cancel
        }
        // After a restore, this group can have an open split that the root group does not know.
        (Some(ShardSplitPhase::Joining), None) if newer_plan.is_some() => SplitConfChange::Cancel,
        (Some(ShardSplitPhase::Made { .. }), Some(SplitDecision::Adopt)) => SplitConfChange::Adopt,
        (Some(ShardSplitPhase::Made { .. }), _) if layout.made_by.contains(&number) => {
            SplitConfChange::End
        }
        (Some(ShardSplitPhase::Joining | ShardSplitPhase::Made { .. }), _) => return None,
        (
            None
            | Some(
                ShardSplitPhase::Ended
                | ShardSplitPhase::Cancelled
                | ShardSplitPhase::Forked { .. },
            ),
            _,
        ) => {
            let plan = newer_plan?;
            let has_old_learners = replica.members().forking().next().is_some();
            let has_format = plan.is_slots_only() || replica.format() >= NAMESPACES_FORMAT;
            if plan.parent != own || has_old_learners || !has_format {
                return None;
            }
            SplitConfChange::Begin(plan.clone())
        }
    };
    assert!(step.after(stage, replica.applied()).is_some(), "{step:?} cannot follow {stage:?}");
    Some(step)
}

fn split_if_ready(replica: &Replica, plan: &Split, now_ms: u64) -> Option<SplitConfChange> {
    let group = replica.group()?;
    let mut learners = group.progress();
    learners.retain(|it| replica.members().is_forking(it.node) && group.has_caught_up(it));
    let is_ready = learners.len() == plan.machines.len()
        && !replica.keyspace().is_counting()
        && !replica.is_ending()
        && replica.catalog().can_split(replica.keyspace(), plan);
    let kept_after = learners.iter().map(|it| it.matched).min()?;
    let at_ms = now_ms.max(replica.keyspace().timestamp_ms());
    is_ready.then_some(SplitConfChange::Split { kept_after, at_ms })
}

/// Updates a split's learner that has not yet switched to the new shard: passes on the nodes'
/// addresses, and detects whether the split has finished without the learner.
pub(super) fn follow_root(driver: &mut Driver, root: &RootReport) {
    let Driver { local, replica, membership, registration, .. } = driver;
    let Some(origin) = local.identity.origin else { return };
    if !replica.is_forking() {
        return;
    }
    let has_ended = root.layout.as_ref().is_some_and(|it| it.made_by.contains(&origin.split));
    local.of_root.has_split_finished = has_ended;
    if has_ended && replica.is_waiting() && !registration.is_under_way() {
        // The split has finished without this learner, so join the new shard as an ordinary member.
        local.identity.origin = None;
        return replica.fork_into(None);
    }
    // Add this node's own address to the seeds, because it may run the only member of the parent
    // group.
    let own = (local.identity.name.clone(), local.config.peer_addr.clone());
    local.config.seeds.insert(0, own.1.clone());
    let members = replica.members();
    for (node, row) in members.iter().chain(members.forking()) {
        if let Some((_, addr)) = root.others.iter().chain([&own]).find(|it| it.0 == row.name)
            && !replica.is_reachable(node)
        {
            membership.addresses.found_at(node, row.peer_addr.clone(), addr.clone());
        }
    }
    if replica.stopped().is_none() {
        membership.addresses.link_members(replica);
    }
}
