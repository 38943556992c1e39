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

/// Whatever an old `layout` says about a split with a number is still true, or the record knows
/// better: numbers grow, and a plan leaves the layout only when its parent or its child says so.
fn next_step(replica: &Replica, own: ShardId, layout: &Layout, now_ms: u64) -> Option<Step> {
    let configuration = replica.configuration();
    let is_calm = !replica.is_changing_members() && !configuration.is_joint();
    if !(replica.is_leading() && configuration.is_voter(replica.node()) && is_calm) {
        return None;
    }
    let record = replica.catalog().split();
    let last = record.map_or(0, |record| record.plan.number);
    let wish = layout.split.as_ref().filter(|plan| plan.number == last).map(|_| layout.wish);
    let later = layout.split.as_ref().filter(|plan| plan.number > last);
    match (record.map(|record| record.stage), wish) {
        (Some(Stage::Made { .. }), Some(SplitWish::Adopt)) => Some(Step::Adopt),
        (Some(Stage::Made { .. }), _) => layout.made_by.contains(&last).then_some(Step::End),
        (Some(Stage::Joining), Some(SplitWish::GoOn)) => {
            split_if_ready(replica, &record?.plan, now_ms)
        }
        // A state that was restored may have a plan that the root has not.
        (Some(Stage::Joining), _) => (wish.is_some() || later.is_some()).then_some(Step::Cancel),
        _ if replica.members().forking().next().is_some() => None,
        _ => later.filter(|plan| plan.parent == own).cloned().map(Step::Begin),
    }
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
