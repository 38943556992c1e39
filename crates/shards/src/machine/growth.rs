//! Handles the operator's requests to add shards, and plans the resulting splits
//! (`docs/design/shards.md`).
//!
//! A request only updates the replicated layout. The root group's leader then plans one split at a
//! time from the layout, so the operation survives node failures. Before the first split, the root
//! group is the only Raft group.

mod capacity;
mod checks;
mod sizes;
mod target;

use std::cmp::Reverse;
use std::future::poll_fn;
use std::time::Duration;

use quorate_api::api::AdminFuture;
use quorate_api::growth::{Order, SplitProgress, SplitStep};
use quorate_api::namespace::NamespaceId;
use quorate_api::prefix::Prefix;
use quorate_api::shards::{ShardId, Slots, Split};
use quorate_api::status::Role;
use quorate_api::{AdminReply, AdminRequest, Api as _, CommandId, Consistency, Error};
use quorate_api::{OwnedArgs, OwnedCall, Reply, command};
use quorate_env::{Env, Mono};
use quorate_node::Node;
use quorate_node::shards::{Layout, NO_SHARDS, ShardSplitPhase, SplitDecision, SplitReport};

use self::capacity::CapacityModel;
use self::checks::Validator;
pub(super) use self::sizes::Samples;
use self::sizes::ShardSizes;
use super::moves::{self, change_layout};
use super::overview::ClusterOverview;
use super::placement::RejectReason;
use super::status::describe_layout;
use super::{OperationKey, ShardHost, leader_balance, quotas};
use crate::member::REPORT_EVERY;

type AdminResult = Result<AdminReply, Error>;

/// How long an operation waits for status reports: either the first report of a new node or shard,
/// or a report that shows newly freed capacity.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

const IMPORTING: &str = "an import has not finished, and a split would interrupt it. Wait for the \
    import to finish, or abandon it with IMPORT END";
const SWITCHING: &str = "this node is switching to sharded mode; retry";

/// Executes an operator's request to show the layout, to change a quota, or to start, cancel or
/// revert splits. `machine` is `None` until the root group has a shard layout.
pub(crate) async fn execute(
    env: Env,
    root: Node,
    machine: Option<ShardHost>,
    order: Order,
) -> AdminResult {
    // A dry run plans like the real operation, and then keeps the current layout.
    let is_dry_run = matches!(
        order,
        Order::CheckGrow { .. } | Order::CheckSplit(_) | Order::Namespace { is_dry_run: true, .. }
    );
    let to_store = |overview: &ClusterOverview, next: Layout| {
        if is_dry_run { Layout::clone(&overview.layout) } else { next }
    };
    let grow = async |prefixes: Vec<Prefix>, shards: u16, is_forced: bool| {
        let checks = Validator { env: &env, root: &root, machine: machine.as_ref(), is_forced };
        let change = async |overview: &ClusterOverview| {
            let next = plan_growth(&checks, overview, &prefixes, shards).await?;
            Ok(next.map(|next| to_store(overview, next)))
        };
        request_splits(&env, &root, change).await
    };
    match (order, &machine) {
        (Order::Show, _) => {
            root.catch_up().await?;
            let layout = describe_layout(&ClusterOverview::of(&root), &root).unwrap_or_default();
            Ok(AdminReply::Layout(Box::new(layout)))
        }
        (Order::Grow { shards, is_forced } | Order::CheckGrow { shards, is_forced }, _) => {
            grow(Vec::new(), shards, is_forced).await
        }
        (Order::Namespace { mut prefixes, shards, is_forced, .. }, _) => {
            prefixes.sort_unstable();
            prefixes.dedup();
            grow(prefixes, shards, is_forced).await
        }
        (Order::Split(slots) | Order::CheckSplit(slots), Some(_)) => {
            let checks =
                Validator { env: &env, root: &root, machine: machine.as_ref(), is_forced: false };
            let change = async |overview: &ClusterOverview| {
                let next = match plan_slot_split(overview, &slots) {
                    Ok(next) => next,
                    Err(why) => return Ok(Err(why)),
                };
                let refusal = Box::pin(checks.slot_split_refusal(overview, &next)).await?;
                Ok(refusal.map_or_else(|| Ok(to_store(overview, next)), Err))
            };
            request_splits(&env, &root, change).await
        }
        (Order::Quota { prefixes, bytes }, _) => quotas::set(&env, &root, &prefixes, bytes).await,
        (Order::Cancel, Some(machine)) => cancel(machine).await,
        (Order::Adopt, Some(machine)) => machine.adopt_split().await,
        (Order::Split(_) | Order::CheckSplit(_) | Order::Cancel | Order::Adopt, None) => {
            root.catch_up().await?;
            match root.layout() {
                Some(_) => Err(Error::not_applied(SWITCHING)),
                None => Ok(AdminReply::Refused(NO_SHARDS.to_owned())),
            }
        }
    }
}

/// Stores a layout change that requests splits. If memory or disk space is insufficient, waits and
/// retries once: the operator may have just freed space, which status reports show with a delay.
async fn request_splits(
    env: &Env,
    root: &Node,
    change: impl AsyncFn(&ClusterOverview) -> Result<Result<Layout, String>, Error>,
) -> AdminResult {
    await_reports(env, root).await;
    let is_of_space =
        |shortage: &RejectReason| matches!(shortage, RejectReason::Memory | RejectReason::Disk);
    match change_layout(env, root, &change).await? {
        AdminReply::Refused(why) if RejectReason::all_in(&why).iter().any(is_of_space) => {}
        reply => return Ok(reply),
    }
    env.clock.sleep(REPORT_TIMEOUT).await;
    change_layout(env, root, &change).await
}

/// Waits until every shard and every reachable node has reported its status, or until a timeout.
pub(super) async fn await_reports(env: &Env, root: &Node) {
    let deadline = env.clock.now() + REPORT_TIMEOUT;
    let is_report_missing = |overview: ClusterOverview| {
        overview.shards().any(|shard| !overview.table.shards.contains_key(&shard))
            || is_load_missing(&overview)
    };
    while is_report_missing(ClusterOverview::of(root)) && env.clock.now() < deadline {
        env.clock.sleep(REPORT_EVERY).await;
    }
}

/// Returns true if a reachable node has not reported its resource usage yet.
fn is_load_missing(ClusterOverview { root, layout, table, .. }: &ClusterOverview) -> bool {
    let mut reachable = root.members.iter().filter(|node| node.silent_ms == 0);
    layout.version != 0 && reachable.any(|node| !table.loads.contains_key(&node.id))
}

/// Returns true if an import has started and not ended, even if the importing process has crashed.
async fn is_importing(root: &Node) -> Result<bool, Error> {
    let mut session = root.open();
    let spec = command::spec(CommandId::ImportStatus);
    let args = OwnedArgs::new([spec.name]);
    let consistency = Consistency::Linearizable;
    session.submit(OwnedCall { spec, db: 0, args, consistency, idempotency: None }.as_call());
    Ok(matches!(poll_fn(|cx| session.poll_answer(cx)).await?, Reply::Array(_)))
}

/// Returns a layout whose target is `shards` shards in the namespace of `prefixes`. The inner error
/// explains why the namespace cannot grow to that count.
async fn plan_growth(
    checks: &Validator<'_>,
    overview: &ClusterOverview,
    prefixes: &[Prefix],
    shards: u16,
) -> Result<Result<Layout, String>, Error> {
    let next = match target::set(&overview.layout, prefixes, shards) {
        Ok(next) => next,
        Err(why) => return Ok(Err(why)),
    };
    let refusal = Box::pin(checks.refusal(overview, &next)).await?;
    Ok(refusal.map_or(Ok(next), Err))
}

/// Returns true if a split is planned and has not been cancelled.
fn is_splitting(layout: &Layout) -> bool {
    layout.split.is_some() && layout.wish == SplitDecision::GoOn
}

/// Returns a layout with a planned split that moves `slots` of the default namespace into a new
/// shard, or the reason why that split is not possible.
fn plan_slot_split(overview: &ClusterOverview, slots: &Slots) -> Result<Layout, String> {
    let Layout { map, split, .. } = &*overview.layout;
    let is_for_default = target::is_for_default(&overview.layout);
    let is_planned = is_for_default && split.as_ref().is_some_and(|plan| plan.slots == *slots);
    let mut shards = map.shards_in(NamespaceId::DEFAULT, 0);
    if is_planned || shards.any(|shard| map.slots(shard) == Some(slots)) {
        return Ok(Layout::clone(&overview.layout));
    }
    if split.is_some() || !is_for_default {
        return Err(target::conflict(&overview.layout));
    }
    target::check_divisible(map, &[])?;
    let mut owners =
        slots.ranges().iter().cloned().flatten().map(|slot| (slot, map.shard_of(slot)));
    let (first, parent) = owners.next().ok_or("no slots were specified")?;
    if parent == ShardId::ROOT {
        return Err(NO_SHARDS.to_owned());
    }
    if let Some((slot, other)) = owners.find(|(_, shard)| *shard != parent) {
        return Err(format!(
            "slot {first} is in shard {parent} and slot {slot} in shard {other}: all slots of a \
             split must belong to one shard"
        ));
    }
    let machines = machines_for_child(overview, parent)?;
    Ok(with_plan(&overview.layout, map.plan_slots(parent, slots.clone()), machines))
}

/// Chooses the voters of the shard that a split of `parent` creates, with its first leader first.
fn machines_for_child(overview: &ClusterOverview, parent: ShardId) -> Result<Vec<String>, String> {
    if parent != ShardId::ROOT && !overview.table.shards.contains_key(&parent) {
        return Err(format!("no member of shard {parent} has reported its status yet"));
    }
    if is_moving(overview, parent) {
        return Err(format!("shard {parent} is moving; split it after the move has finished"));
    }
    let mut voters = CapacityModel::of(overview).machines_for_child(parent)?;
    let members = overview.table.shards.values().flat_map(|row| &row.status.members);
    let leaders = members.filter(|member| member.leader).map(|member| member.id.as_str());
    let is_in_lead_zone = |name: &str| overview.is_in_lead_zone(name);
    leader_balance::sort_by_leader_preference(
        &mut voters,
        &Vec::from_iter(leaders),
        is_in_lead_zone,
    );
    Ok(voters)
}

fn is_moving(overview: &ClusterOverview, shard: ShardId) -> bool {
    overview.layout.moves.iter().any(|it| it.shard == shard && it.has_begun())
}

fn with_plan(layout: &Layout, plan: Split, machines: Vec<String>) -> Layout {
    assert!(layout.split.is_none(), "a new plan must not replace a split in progress");
    Layout { split: Some(Split { machines, ..plan }), ..layout.clone() }
}

/// Cancels the remaining splits, the moves that can be reverted, and the split in progress.
async fn cancel(machine: &ShardHost) -> AdminResult {
    let overview = machine.current_overview().await?;
    let before = &overview.layout;
    let planned_count = before.map.count() + u16::from(before.split.is_some());
    let has_pending_work =
        before.wanted_shards > planned_count || moves::cancelled(&overview).moves != before.moves;
    if has_pending_work {
        let stop = |overview: &ClusterOverview| {
            Ok(Layout {
                wanted_shards: 0,
                wanted_prefixes: Vec::new(),
                ..moves::cancelled(overview)
            })
        };
        match machine.change_layout(stop).await? {
            AdminReply::Done => {}
            refusal => return Ok(refusal),
        }
    }
    match machine.cancel_split().await? {
        AdminReply::Refused(_) if has_pending_work => Ok(AdminReply::Done),
        AdminReply::Refused(why) if !before.moves.is_empty() => Ok(AdminReply::Refused(format!(
            "{why}, and the remaining shard moves can't be cancelled: either the new replica is \
             already a voter, or the move is mandatory. To end the moves to a node, remove that \
             node"
        ))),
        reply => Ok(reply),
    }
}

/// On the root group's leader, plans the next split or publishes the reason why splitting is
/// blocked. Status reports can be stale, so a planning failure is published only after it has
/// lasted for [`REPORT_TIMEOUT`]. `blocked_since` records when planning began to fail.
pub(super) fn reconcile(
    machine: &ShardHost,
    overview: &ClusterOverview,
    blocked_since: &mut Option<Mono>,
) {
    let now = machine.0.env.clock.now();
    let previous = blocked_since.take();
    let root = machine.root();
    let layout = &overview.layout;
    if layout.map.count() >= layout.wanted_shards {
        machine.0.samples.take();
    }
    if overview.root.role != Role::Leader {
        return;
    }
    let obstacle = match &layout.split {
        Some(plan) => monitor_split(machine, overview, plan),
        None if layout.map.count() < layout.wanted_shards => match plan_next(machine, overview) {
            Ok(()) => None,
            Err(why) => {
                let first_failure = previous.unwrap_or(now);
                *blocked_since = Some(first_failure);
                (now.since(first_failure) >= REPORT_TIMEOUT).then_some(why)
            }
        },
        None => None,
    };
    if let Some(why) = &obstacle
        && overview.table.split_obstacle.is_none()
    {
        tracing::info!("the split waits: {why}");
    }
    root.tell_split_obstacle(obstacle);
}

/// Returns a message if the split `plan` is waiting for an unreachable node. If one of the plan's
/// nodes has failed or must leave, also requests a cancellation, because the parent shard cannot
/// move during a split. The request has no effect once the parent has released the slots.
fn monitor_split(machine: &ShardHost, overview: &ClusterOverview, plan: &Split) -> Option<String> {
    let capacity = CapacityModel::of(overview);
    let exclusion_reason = plan.machines.iter().find_map(|name| capacity.exclusion_reason(name));
    if let Some(why) = exclusion_reason
        && overview.layout.wish == SplitDecision::GoOn
    {
        let next = Layout { wish: SplitDecision::Cancel, ..Layout::clone(&overview.layout) };
        let root = machine.root().clone();
        let child = plan.child;
        machine.spawn_exclusive(OperationKey::Layout, async move {
            tracing::warn!("the plan for shard {child} is given up, because {why}");
            root.set_layout(next).await == Ok(AdminReply::Done)
        });
    }
    let is_unreachable =
        |name: &&String| overview.machine(name).is_some_and(|node| node.silent_ms > 0);
    plan.machines.iter().find(is_unreachable).map(|name| format!("{name} does not answer"))
}

/// Chooses the next shard to split, normally the largest. While the largest shard is moving,
/// prefers another shard that must be split anyway to reach the target shard count.
fn next_parent<'a>(
    overview: &'a ClusterOverview,
    sizes: &ShardSizes,
) -> Option<(ShardId, &'a Slots)> {
    let Layout { map, wanted_shards, .. } = &*overview.layout;
    let size = |(shard, slots): &(ShardId, &Slots)| (sizes.get(shard).copied(), slots.count());
    let mut by_size = target::divisible(&overview.layout);
    by_size.sort_by_key(|candidate| Reverse(size(candidate)));
    let (bytes, slots) = size(by_size.first()?);
    let due = by_size.iter().take(wanted_shards.saturating_sub(map.count()).into());
    let mut due =
        due.filter(|candidate| size(candidate) > (bytes.map(|bytes| bytes / 2), slots / 2));
    due.find(|(shard, _)| !is_moving(overview, *shard)).or(by_size.first()).copied()
}

/// Starts storing the plan for the next split. Does nothing during a transient delay, and returns
/// an error message if the split is blocked.
fn plan_next(machine: &ShardHost, overview: &ClusterOverview) -> Result<(), String> {
    let is_cleaning = |shard| overview.table.shards.get(&shard).is_none_or(|row| row.is_in_split);
    let layout = overview.layout.clone();
    // After a split by key prefix, both shards have the same slots. Wait until each shard has
    // deleted the other shard's keys, because a size sample by slots would include those keys.
    if !layout.is_slots_only() && overview.shards().any(is_cleaning) && has_all_leaders(overview) {
        return Ok(());
    }
    let Some(sizes) = sizes::of(machine, overview)? else { return Ok(()) };
    let mut plan = match target::plan_creation(&layout.map, &layout.wanted_prefixes)? {
        Some(plan) => plan,
        None => {
            let (parent, slots) =
                next_parent(overview, &sizes).ok_or("no shard has more than one slot")?;
            layout.map.plan_slots(parent, upper_slots(slots))
        }
    };
    let parent = plan.parent;
    let is_large = sizes.contains_key(&parent);
    // After a split, a shard's size includes keys that it no longer owns. Wait until those keys are
    // deleted: the shard may then not be the largest, and more capacity may be available.
    if is_large && is_cleaning(parent) {
        return Ok(());
    }
    let machines = match machines_for_child(overview, parent) {
        Ok(machines) => machines,
        Err(_) if overview.shards().any(is_cleaning) && has_all_leaders(overview) => return Ok(()),
        Err(_) if is_in_split(machine.root().split_report().as_ref()) => return Ok(()),
        Err(_) if is_load_missing(overview) => return Ok(()),
        Err(why) => return Err(why),
    };
    let planner = machine.clone();
    machine.spawn_exclusive(OperationKey::Layout, async move {
        let planning = async {
            if is_large && let Some(slots) = layout.map.slots(parent) {
                plan.slots = planner.upper_half(parent, slots.clone()).await?;
            }
            planner.root().set_layout(with_plan(&layout, plan, machines)).await
        };
        let outcome = planning.await;
        tracing::debug!(?outcome, "the plan for a split of {}", parent.name());
        outcome == Ok(AdminReply::Done)
    });
    Ok(())
}

fn has_all_leaders(overview: &ClusterOverview) -> bool {
    overview.table.shards.values().all(|row| row.status.leader != 0)
}

/// Returns the upper half of `slots`, by slot count rather than by data size.
fn upper_slots(slots: &Slots) -> Slots {
    let middle = slots.ranges().iter().cloned().flatten().nth(slots.count() / 2);
    slots.filter(|slot| Some(slot) >= middle)
}

impl ShardHost {
    /// Returns the progress of the current split, if this node leads the group that is being split.
    pub(super) fn own_progress(&self, overview: &ClusterOverview) -> Option<SplitProgress> {
        let parent = overview.layout.split.as_ref()?.parent;
        let role = match parent {
            ShardId::ROOT => overview.root.role,
            _ => self.member(parent)?.status().role,
        };
        let report = self.split_report(parent)?;
        if role == Role::Leader { progress_of(report) } else { None }
    }
}

/// Returns true while a group is taking part in a split, or still stores keys that belong to the
/// other half of the split.
pub(super) fn is_in_split(report: Option<&SplitReport>) -> bool {
    report.is_some_and(|it| it.stage.is_open() || it.has_foreign)
}

fn progress_of(report: SplitReport) -> Option<SplitProgress> {
    let Split { number, parent, child, machines, .. } = report.plan;
    let missing_bytes = |name: String| {
        let learner = report.learners.iter().find(|learner| learner.machine == name);
        (name, learner.and_then(|learner| learner.lacks_bytes))
    };
    let (step, learners) = match report.stage {
        ShardSplitPhase::Joining => {
            (SplitStep::Copying, machines.into_iter().map(missing_bytes).collect())
        }
        ShardSplitPhase::Made { .. } => (SplitStep::Forking, Vec::new()),
        ShardSplitPhase::Ended | ShardSplitPhase::Cancelled | ShardSplitPhase::Forked { .. } => {
            return None;
        }
    };
    Some(SplitProgress { number, parent, child, step, learners })
}

/// Returns the progress of the current split from the layout and the cluster-wide status table,
/// which are available on every node.
pub(super) fn progress(overview: &ClusterOverview, root: &Node) -> Option<SplitProgress> {
    let last = overview.table.progress.clone();
    if let Some(&Split { number, parent, child, .. }) = overview.layout.split.as_ref() {
        let planned = SplitProgress { number, parent, child, ..SplitProgress::default() };
        return Some(last.filter(|reported| reported.number == number).unwrap_or(planned));
    }
    // A split may have just created a shard that has not reported yet. Assume that such a shard is
    // still deleting keys, unless the shard has existed since bootstrap.
    let is_new = |shard: ShardId| shard.0 > overview.layout.initial_shards;
    let is_cleaning =
        |shard| overview.table.shards.get(&shard).map_or(is_new(shard), |row| row.is_in_split);
    if !overview.shards().any(is_cleaning) && !is_in_split(root.split_report().as_ref()) {
        return None;
    }
    Some(SplitProgress {
        step: SplitStep::Cleaning,
        learners: Vec::new(),
        ..last.unwrap_or_default()
    })
}

/// Executes an administrative request on a node that has no shards yet, only the root group.
pub(crate) fn administer(env: &Env, root: &Node, request: AdminRequest) -> AdminFuture {
    match request {
        AdminRequest::Shards(order) => Box::pin(execute(env.clone(), root.clone(), None, order)),
        request => root.administer(request),
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::placement::Move;
    use quorate_api::shards::ShardMap;

    use super::*;
    use crate::machine::votes::tests::overview;

    #[test]
    fn growth_splits_another_shard_while_the_largest_moves_only_if_that_split_is_needed() {
        let parent = |wanted_shards, moving: &[u16]| {
            let begun = |it: &u16| Move { shard: ShardId(*it), begun_in: 1, ..Move::default() };
            let map = ShardMap::even(4).into();
            let moves = moving.iter().map(begun).collect();
            let layout = Layout { map, wanted_shards, moves, ..Layout::default() }.into();
            next_parent(
                &ClusterOverview { layout, ..ClusterOverview::default() },
                &ShardSizes::new(),
            )
            .unwrap()
            .0
            .0
        };
        assert_eq!([parent(8, &[]), parent(8, &[1, 2]), parent(8, &[1, 2, 3, 4])], [1, 3, 1]);
        assert_eq!(parent(6, &[1, 2]), 1, "shard 3 would never be split");
    }

    #[test]
    fn a_node_that_has_not_reported_is_not_described_as_unreachable() {
        let why = |root| {
            CapacityModel::of(&overview(root, "")).machines_for_child(ShardId::FIRST).unwrap_err()
        };
        assert!(
            why("A").ends_with("but a has not reported its status yet. Retry in a moment"),
            "{}",
            why("A")
        );
        assert!(why("A!").contains("but a is unreachable. Bring the node back"), "{}", why("A!"));
    }
}
