//! The steps that the leader of a parent takes in a split, and what a member reports of it
//! (`docs/decisions/0074`). The root's layout says what is wanted, and may be out of date. What the
//! group's own record allows is decided here, at the moment of the proposal.

use std::time::Duration;

use quorate_api::AdminReply;
use quorate_api::shards::{ShardId, Split};
use quorate_consensus::{Change, Group, MemberChange};
use quorate_replica::Replica;
use quorate_replica::members::Note;
use quorate_replica::shards::{Layout, SplitWish};
use quorate_replica::split::{SplitRecord, Stage, Step};
use tokio::sync::oneshot;

use super::RootReport;
use crate::config::Config;
use crate::driver::Driver;
use crate::identity::SplitOrigin;
use crate::node::Node;

/// How often the leader looks whether the learners have answered.
const ANSWER_PAUSE: Duration = Duration::from_millis(1);

/// The last split that a group has had a part in, as one of its members sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitReport {
    /// Its plan.
    pub plan: Split,
    /// How far it has got.
    pub stage: Stage,
    /// This group is the child, and has committed an entry of its own.
    pub has_begun: bool,
    /// The parent still counts the keys of both parts. SPLIT waits for that.
    pub is_counting: bool,
    /// Keys of the other side are left.
    pub has_foreign: bool,
    /// On the parent's leader: the learners that have joined.
    pub learners: Vec<LearnerReport>,
}

/// How far the learner of a split has got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LearnerReport {
    /// The name of its machine.
    pub machine: String,
    /// The bytes of the log that it lacks; `None` while it needs a snapshot, or gets one. After
    /// SPLIT it gets none, and a learner that has forked tells the parent nothing any more.
    pub lacks_bytes: Option<u64>,
    /// It answers, and lacks little.
    pub has_caught_up: bool,
}

impl Node {
    /// The settings for this machine's learner in `plan`, if this is its root.
    pub fn config_of_learner(&self, plan: &Split) -> Config {
        let origin = Some(SplitOrigin { split: plan.number, parent: plan.parent });
        Config { origin, ..self.config_of_shard(plan.child) }
    }

    /// `None` if this group has had no part in a split, and for a learner that has not forked.
    pub fn split_report(&self) -> Option<SplitReport> {
        let replica = &self.driver.borrow().replica;
        let SplitRecord { plan, stage } =
            replica.catalog().split().filter(|_| !replica.is_forking())?.clone();
        Some(SplitReport {
            plan,
            stage,
            has_begun: matches!(stage, Stage::Forked { at } if at < replica.applied()),
            is_counting: replica.keyspace().is_counting(),
            has_foreign: replica.keyspace().has_foreign(),
            learners: replica.group().map(|group| learners(replica, group)).unwrap_or_default(),
        })
    }

    /// Takes this group's next step as the parent of a split, if this member leads and one is due.
    /// True when it is applied.
    pub async fn lead_split(&self, layout: &Layout) -> bool {
        let due = |it: &Driver| {
            next_step(
                &it.replica,
                ShardId(it.local.identity.shard),
                layout,
                it.local.env.clock.wall_ms(),
            )
        };
        if matches!(self.with(|it| due(it)), Some(Step::Split { .. }))
            && !self.hears_learners().await
        {
            return false;
        }
        let (asker, answer) = oneshot::channel();
        self.with(|driver| {
            let Some(step) = due(driver) else { return };
            tracing::info!("{}", step.describe());
            // This node has a vote already, so only the note has an effect.
            let steps = vec![MemberChange::Promote(driver.replica.node())];
            let change = Change { steps, context: Note::OfSplit(step).encode() };
            driver.membership.propose_change(&mut driver.replica, &change, asker);
        });
        answer.await == Ok(Ok(AdminReply::Done))
    }

    /// True if the learners could fork at once. The child's slots would wait for whatever they have
    /// yet to apply.
    async fn hears_learners(&self) -> bool {
        let (env, deadline) = self.with(|Driver { local, replica, .. }| {
            replica.ask_learners();
            (local.env.clone(), local.now() + replica.election_timeout())
        });
        while env.clock.now() < deadline {
            env.clock.sleep(ANSWER_PAUSE).await;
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
        let it = progress.iter().find(|it| it.node == node)?;
        let is_in_log = !it.snapshot && group.reaches_back_to(it.matched);
        Some(LearnerReport {
            machine: row.name.clone(),
            lacks_bytes: is_in_log.then(|| group.log_bytes_since(it.matched)),
            has_caught_up: group.has_caught_up(it),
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
fn next_step(replica: &Replica, own: ShardId, layout: &Layout, now_ms: u64) -> Option<Step> {
    let configuration = replica.configuration();
    let is_stable = !replica.is_changing_members() && !configuration.is_joint();
    if !(replica.is_leading() && configuration.is_voter(replica.node()) && is_stable) {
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
        (Some(Stage::Joining), Some(SplitWish::GoOn)) => {
            split_if_ready(replica, &record?.plan, now_ms)?
        }
        (Some(Stage::Joining), Some(SplitWish::Cancel | SplitWish::Adopt)) => Step::Cancel,
        // After a restore, this group can have an open split that the root group does not know.
        (Some(Stage::Joining), None) if newer_plan.is_some() => Step::Cancel,
        (Some(Stage::Made { .. }), Some(SplitWish::Adopt)) => Step::Adopt,
        (Some(Stage::Made { .. }), _) if layout.made_by.contains(&number) => Step::End,
        (Some(Stage::Joining | Stage::Made { .. }), _) => return None,
        (None | Some(Stage::Ended | Stage::Cancelled | Stage::Forked { .. }), _) => {
            let plan = newer_plan?;
            let has_old_learners = replica.members().forking().next().is_some();
            if plan.parent != own || has_old_learners {
                return None;
            }
            Step::Begin(plan.clone())
        }
    };
    assert!(step.after(stage, replica.applied()).is_some(), "{step:?} cannot follow {stage:?}");
    Some(step)
}

fn split_if_ready(replica: &Replica, plan: &Split, now_ms: u64) -> Option<Step> {
    let group = replica.group()?;
    let mut learners = group.progress();
    learners.retain(|it| replica.members().is_forking(it.node) && group.has_caught_up(it));
    let is_ready = learners.len() == plan.machines.len()
        && !replica.keyspace().is_counting()
        && !replica.is_ending()
        && replica.catalog().can_split(plan);
    let kept_after = learners.iter().map(|it| it.matched).min()?;
    let at_ms = now_ms.max(replica.keyspace().timestamp_ms());
    is_ready.then_some(Step::Split { kept_after, at_ms })
}

/// Tells a learner that has not forked where the machines are, and whether it has missed its split.
pub(super) fn follow_root(driver: &mut Driver, root: &RootReport) {
    let Driver { local, replica, membership, registration, .. } = driver;
    let Some(origin) = local.identity.origin.filter(|_| replica.is_forking()) else { return };
    let has_ended = root.layout.as_ref().is_some_and(|it| it.made_by.contains(&origin.split));
    local.of_root.has_split_finished = has_ended;
    if has_ended && replica.is_waiting() && !registration.is_under_way() {
        // It joins the child as any other member.
        local.identity.origin = None;
        return replica.fork_into(None);
    }
    // This machine may be the only one with a member of the parent.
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
