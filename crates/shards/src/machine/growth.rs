//! An operator's orders about splits, and the planner that follows them (`docs/decisions/0074`).
//!
//! An order only changes the layout. The root's leader plans one split after the other from that,
//! so a growth goes on whoever dies. Before the first split there is only the root.

mod capacity;
mod sizes;

use std::cmp::Reverse;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::api::Administering;
use quorate_api::growth::{Order, SplitProgress, SplitStep};
use quorate_api::limits::SHARDS_MAX;
use quorate_api::shards::{ShardId, Slots, Split};
use quorate_api::status::Role;
use quorate_api::{AdminReply, AdminRequest, Api as _, CommandId, Consistency, Error};
use quorate_api::{OwnedArgs, OwnedCall, Reply, command};
use quorate_env::{Env, Mono};
use quorate_node::Node;
use quorate_node::shards::{Layout, NO_SHARDS, SplitReport, SplitWish, Stage};

use self::capacity::Capacity;
pub(super) use self::sizes::Samples;
use self::sizes::Sizes;
use super::moves::{self, change_layout};
use super::overview::ClusterOverview;
use super::placement::{LACKS_DISK, LACKS_MEMORY};
use super::status::describe_layout;
use super::{Machine, Work, run_on};
use crate::member::REPORT_EVERY;

type Outcome = Result<AdminReply, Error>;

/// How long an order waits for reports: the first of new machines and shards, or of more room.
const REPORT_TIME: Duration = Duration::from_secs(3);

const IMPORTING: &str = "an import has not ended, and a split would stop it. Let it finish, or \
    give it up with IMPORT END";

/// Carries `order` out. `machine` is `None` until the root has a layout.
pub(crate) async fn follow(
    env: Env,
    root: Node,
    machine: Option<Machine>,
    order: Order,
) -> Outcome {
    // A dry run plans like the real operation, and then keeps the current layout.
    let is_dry_run = matches!(order, Order::CheckGrow { .. } | Order::CheckSplit(_));
    let to_store = |overview: &ClusterOverview, next: Layout| {
        if is_dry_run { Layout::clone(&overview.layout) } else { next }
    };
    match (order, machine) {
        (Order::Show, _) => {
            root.catch_up().await?;
            let layout = describe_layout(&ClusterOverview::of(&root), &root).unwrap_or_default();
            Ok(AdminReply::Layout(Box::new(layout)))
        }
        (Order::Grow { shards, is_forced } | Order::CheckGrow { shards, is_forced }, _) => {
            let grow = async |overview: &ClusterOverview| {
                let next = grown(&env, &root, overview, shards, is_forced).await?;
                Ok(next.map(|next| to_store(overview, next)))
            };
            order_splits(&env, &root, grow).await
        }
        (Order::Split(slots) | Order::CheckSplit(slots), Some(_)) => {
            let is_importing = is_importing(&root).await?;
            let split = |overview: &ClusterOverview| match set_apart(overview, &slots)? {
                next if is_importing && next != *overview.layout => Err(IMPORTING.to_owned()),
                next => Ok(to_store(overview, next)),
            };
            order_splits(&env, &root, async |overview: &ClusterOverview| Ok(split(overview))).await
        }
        (Order::Cancel, Some(machine)) => cancel(&machine).await,
        (Order::Adopt, Some(machine)) => machine.adopt_split().await,
        (Order::Split(_) | Order::CheckSplit(_) | Order::Cancel | Order::Adopt, None) => {
            root.catch_up().await?;
            match root.layout() {
                Some(_) => Err(Error::not_applied("this node is getting its first shard; retry")),
                None => Ok(AdminReply::Refused(NO_SHARDS.to_owned())),
            }
        }
    }
}

/// The operator may have just made the room that a refusal has asked for, and reports lag behind.
async fn order_splits(
    env: &Env,
    root: &Node,
    change: impl AsyncFn(&ClusterOverview) -> Result<Result<Layout, String>, Error>,
) -> Outcome {
    await_reports(env, root).await;
    match change_layout(env, root, &change).await? {
        AdminReply::Refused(why) if why.contains(LACKS_MEMORY) || why.contains(LACKS_DISK) => {}
        reply => return Ok(reply),
    }
    env.clock.sleep(REPORT_TIME).await;
    change_layout(env, root, &change).await
}

pub(super) async fn await_reports(env: &Env, root: &Node) {
    let deadline = env.clock.now() + REPORT_TIME;
    let lacks_one = |overview: ClusterOverview| {
        overview.shards().any(|it| !overview.table.shards.contains_key(&it))
            || lacks_load(&overview)
    };
    while lacks_one(ClusterOverview::of(root)) && env.clock.now() < deadline {
        env.clock.sleep(REPORT_EVERY).await;
    }
}

/// True if a machine answers, and has not reported yet.
fn lacks_load(ClusterOverview { root, layout, table, .. }: &ClusterOverview) -> bool {
    let mut heard = root.members.iter().filter(|it| it.silent_ms == 0);
    layout.version != 0 && heard.any(|it| !table.loads.contains_key(&it.id))
}

/// True from the first step of an import to its end, also if its process has died.
async fn is_importing(root: &Node) -> Result<bool, Error> {
    let (mut session, spec) = (root.open(), command::spec(CommandId::ImportStatus));
    let (args, consistency) = (OwnedArgs::new([spec.name]), Consistency::Linearizable);
    session.submit(OwnedCall { spec, db: 0, args, consistency, idempotency: None }.as_call());
    Ok(matches!(poll_fn(|cx| session.poll_answer(cx)).await?, Reply::Array(_)))
}

/// The layout that wants so many `shards`, or why they can't be made.
async fn grown(
    env: &Env,
    root: &Node,
    overview: &ClusterOverview,
    shards: u16,
    is_forced: bool,
) -> Result<Result<Layout, String>, Error> {
    let mut next = Layout::clone(&overview.layout);
    let is_cancelled = next.wish != SplitWish::GoOn;
    let count = next.map.count() + u16::from(next.split.is_some() && !is_cancelled);
    if !(1..=SHARDS_MAX).contains(&usize::from(shards)) {
        return Ok(Err(format!("a cluster can have 1 to {SHARDS_MAX} shards")));
    }
    if shards < count {
        return Ok(Err(format!("the cluster has {count} shards, and shards are never merged")));
    }
    if shards == count || shards <= next.wanted_shards {
        next.wanted_shards = next.wanted_shards.min(shards);
        return Ok(Ok(next));
    }
    next.wanted_shards = shards;
    let mut overview = overview.clone();
    if count == 0 {
        match root.check_first_split(true).await? {
            // Only machines report, and there are none yet.
            AdminReply::Layout(found) => {
                let loads = found.loads.into_iter().map(|load| (load.name.clone(), load));
                Arc::make_mut(&mut overview.table).loads = loads.collect();
            }
            AdminReply::Refused(why) => return Ok(Err(why)),
            other => return Err(Error::not_applied(format!("the leader has answered {other:?}"))),
        }
    }
    let (mut capacity, mut unevicted) =
        (Capacity::of(&overview), Capacity::without_eviction(&overview));
    let forecast = move || {
        capacity.check_growth(shards)?;
        Ok(unevicted.check_growth(shards).err())
    };
    let evicts = match run_on(&*env.tasks.lane("placement"), forecast).await {
        Ok(harm) => harm,
        Err(why) => return Ok(Err(why)),
    };
    if is_forced {
        return Ok(Ok(next));
    }
    // Force overrules all of these, so the operator must have seen them all.
    let mut harms = Vec::new();
    if count == 0
        && let AdminReply::Refused(why) = root.check_first_split(false).await?
    {
        harms.push(why);
    }
    harms.extend(
        evicts.map(|why| format!("{why}. Or force the split, which evicts up to half of the keys")),
    );
    if is_importing(root).await? {
        harms.push(format!("{IMPORTING}. Or force the split, and run the import again"));
    }
    Ok(if harms.is_empty() { Ok(next) } else { Err(harms.join(". Also, ")) })
}

/// The layout with a plan that gives `slots` to a new shard, or why there can't be one.
fn set_apart(overview: &ClusterOverview, slots: &Slots) -> Result<Layout, String> {
    let Layout { map, split, .. } = &*overview.layout;
    let is_planned = split.as_ref().is_some_and(|it| it.slots == *slots);
    if is_planned || map.iter().any(|(_, own)| own == slots) {
        return Ok(Layout::clone(&overview.layout));
    }
    if let Some(Split { child, .. }) = split {
        return Err(format!(
            "shard {child} is being made: wait for it, or stop that with `quorate shard cancel`"
        ));
    }
    let mut owners = slots.ranges().iter().cloned().flatten().map(|it| (it, map.shard_of(it)));
    let (first, parent) = owners.next().ok_or("no slot is given")?;
    if parent == ShardId::ROOT {
        return Err(NO_SHARDS.to_owned());
    }
    if let Some((slot, other)) = owners.find(|(_, shard)| *shard != parent) {
        return Err(format!(
            "slot {first} is in shard {parent} and slot {slot} in shard {other}: a split takes the \
             slots of one shard"
        ));
    }
    let machines = machines_for_child(overview, parent)?;
    Ok(with_plan(&overview.layout, parent, slots.clone(), machines))
}

fn machines_for_child(overview: &ClusterOverview, parent: ShardId) -> Result<Vec<String>, String> {
    if parent != ShardId::ROOT && !overview.table.shards.contains_key(&parent) {
        return Err(format!("no member of shard {parent} has reported"));
    }
    if is_moving(overview, parent) {
        return Err(format!("shard {parent} is moving, and can be split after that"));
    }
    Capacity::of(overview).machines_for_child(parent)
}

fn is_moving(overview: &ClusterOverview, shard: ShardId) -> bool {
    overview.layout.moves.iter().any(|it| it.shard == shard && it.has_begun())
}

fn with_plan(layout: &Layout, parent: ShardId, slots: Slots, machines: Vec<String>) -> Layout {
    let child = ShardId(layout.map.count() + 1);
    Layout { split: Some(Split { number: 0, parent, child, slots, machines }), ..layout.clone() }
}

async fn cancel(machine: &Machine) -> Outcome {
    let overview = machine.current_overview().await?;
    let before = &overview.layout;
    let has_more = before.wanted_shards > before.map.count() + u16::from(before.split.is_some())
        || moves::cancelled(&overview).moves != before.moves;
    if has_more {
        let stop = |overview: &ClusterOverview| {
            Ok(Layout { wanted_shards: 0, ..moves::cancelled(overview) })
        };
        match machine.change_layout(stop).await? {
            AdminReply::Done => {}
            refusal => return Ok(refusal),
        }
    }
    match machine.cancel_split().await? {
        AdminReply::Refused(_) if has_more => Ok(AdminReply::Done),
        AdminReply::Refused(why) if !before.moves.is_empty() => Ok(AdminReply::Refused(format!(
            "{why}, and the moves can't be taken back: they have given a vote already, or can't be \
             avoided. Those to a machine end when it is removed"
        ))),
        reply => Ok(reply),
    }
}

/// On the root's leader: plans the next split, or says why it waits. Reports lag, so it says that
/// only when it has been unable to plan for a while, `since` that time.
pub(super) fn steer(machine: &Machine, overview: &ClusterOverview, since: &mut Option<Mono>) {
    let (now, before) = (machine.0.env.clock.now(), since.take());
    let (root, layout) = (machine.root(), &overview.layout);
    if layout.map.count() >= layout.wanted_shards {
        machine.0.samples.take();
    }
    if overview.root.role != Role::Leader {
        return;
    }
    let obstacle = match &layout.split {
        Some(plan) => watch(machine, overview, plan),
        None if layout.map.count() < layout.wanted_shards => {
            let why = plan_next(machine, overview).err();
            why.filter(|_| now.since(*since.insert(before.unwrap_or(now))) >= REPORT_TIME)
        }
        None => None,
    };
    if let Some(why) = obstacle.as_ref().filter(|_| overview.table.split_obstacle.is_none()) {
        tracing::info!("the split waits: {why}");
    }
    root.tell_split_obstacle(obstacle);
}

/// Returns what `plan` waits for. It is given up if it waits for a machine that is lost or has to
/// go, because it keeps its parent from moving. If that is too late, the wish has no effect.
fn watch(machine: &Machine, overview: &ClusterOverview, plan: &Split) -> Option<String> {
    let capacity = Capacity::of(overview);
    let fault = plan.machines.iter().find_map(|name| capacity.fault(name));
    if let Some(why) = fault.filter(|_| overview.layout.wish == SplitWish::GoOn) {
        let next = Layout { wish: SplitWish::Cancel, ..Layout::clone(&overview.layout) };
        let (root, child) = (machine.root().clone(), plan.child);
        machine.begin(Work::Layout, async move {
            tracing::warn!("the plan for shard {child} is given up, because {why}");
            root.set_layout(next).await == Ok(AdminReply::Done)
        });
    }
    let is_silent = |name: &&String| overview.machine(name).is_some_and(|it| it.silent_ms > 0);
    plan.machines.iter().find(is_silent).map(|name| format!("{name} does not answer"))
}

/// The largest shard. While that moves, one that the growth would halve later anyway.
fn next_parent<'a>(overview: &'a ClusterOverview, sizes: &Sizes) -> Option<(ShardId, &'a Slots)> {
    let Layout { map, wanted_shards, .. } = &*overview.layout;
    let size = |(shard, slots): &(ShardId, &Slots)| (sizes.get(shard).copied(), slots.count());
    let mut all = Vec::from_iter(map.iter().filter(|(_, slots)| slots.count() > 1));
    all.sort_by_key(|it| Reverse(size(it)));
    let (bytes, slots) = size(all.first()?);
    let due = all.iter().take(wanted_shards.saturating_sub(map.count()).into());
    let mut due = due.filter(|it| size(it) > (bytes.map(|bytes| bytes / 2), slots / 2));
    due.find(|(shard, _)| !is_moving(overview, *shard)).or(all.first()).copied()
}

fn plan_next(machine: &Machine, overview: &ClusterOverview) -> Result<(), String> {
    let is_cleaning = |shard| overview.table.shards.get(&shard).is_none_or(|row| row.is_in_split);
    let Some(sizes) = sizes::of(machine, overview)? else { return Ok(()) };
    let largest = next_parent(overview, &sizes);
    let (parent, slots) = largest.map_or((ShardId::ROOT, Slots::all()), |it| (it.0, it.1.clone()));
    let is_large = sizes.contains_key(&parent);
    // Foreign keys count as data until they are removed: it may not be the largest, and there may
    // be room in a moment.
    if is_large && is_cleaning(parent) {
        return Ok(());
    }
    let machines = match machines_for_child(overview, parent) {
        Ok(machines) => machines,
        Err(_) if overview.shards().any(is_cleaning) && has_all_leaders(overview) => return Ok(()),
        Err(_) if is_in_split(machine.root().split_report().as_ref()) => return Ok(()),
        Err(_) if lacks_load(overview) => return Ok(()),
        Err(why) => return Err(why),
    };
    let (theirs, layout) = (machine.clone(), overview.layout.clone());
    machine.begin(Work::Layout, async move {
        let planning = async {
            let slots = match parent {
                ShardId::ROOT => slots,
                _ if is_large => theirs.upper_half(parent, slots).await?,
                _ => upper_slots(&slots),
            };
            theirs.root().set_layout(with_plan(&layout, parent, slots, machines)).await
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

fn upper_slots(slots: &Slots) -> Slots {
    let middle = slots.ranges().iter().cloned().flatten().nth(slots.count() / 2);
    slots.filter(|slot| Some(slot) >= middle)
}

impl Machine {
    /// How far the split under way has got, if this machine leads its parent.
    pub(super) fn own_progress(&self, overview: &ClusterOverview) -> Option<SplitProgress> {
        let parent = overview.layout.split.as_ref()?.parent;
        let role = match parent {
            ShardId::ROOT => overview.root.role,
            _ => self.member(parent)?.status().role,
        };
        progress_of(self.split_report(parent).filter(|_| role == Role::Leader)?)
    }
}

/// True until the group has ended its part in a split, and has only its own keys.
pub(super) fn is_in_split(report: Option<&SplitReport>) -> bool {
    report.is_some_and(|it| it.stage.is_open() || it.has_foreign)
}

fn progress_of(report: SplitReport) -> Option<SplitProgress> {
    let Split { number, parent, child, machines, .. } = report.plan;
    let lacks = |name: String| {
        let learner = report.learners.iter().find(|it| it.machine == name);
        (name, learner.and_then(|it| it.lacks_bytes))
    };
    let (step, learners) = match report.stage {
        Stage::Joining => (SplitStep::Copying, machines.into_iter().map(lacks).collect()),
        Stage::Made { .. } => (SplitStep::Forking, Vec::new()),
        Stage::Ended | Stage::Cancelled | Stage::Forked { .. } => return None,
    };
    Some(SplitProgress { number, parent, child, step, learners })
}

/// The split under way, as any machine can know it.
pub(super) fn progress(overview: &ClusterOverview, root: &Node) -> Option<SplitProgress> {
    let last = overview.table.progress.clone();
    if let Some(&Split { number, parent, child, .. }) = overview.layout.split.as_ref() {
        let planned = SplitProgress { number, parent, child, ..SplitProgress::default() };
        return Some(last.filter(|it| it.number == number).unwrap_or(planned));
    }
    // A shard that has not reported yet may have just been made.
    let is_new = |shard: ShardId| shard.0 > overview.layout.initial_shards;
    let is_cleaning = |it| overview.table.shards.get(&it).map_or(is_new(it), |row| row.is_in_split);
    (overview.shards().any(is_cleaning) || is_in_split(root.split_report().as_ref())).then(|| {
        SplitProgress {
            step: SplitStep::Cleaning,
            learners: Vec::new(),
            ..last.unwrap_or_default()
        }
    })
}

/// What a root without a machine does with `request`.
pub(crate) fn administer(env: &Env, root: &Node, request: AdminRequest) -> Administering {
    match request {
        AdminRequest::Shards(order) => Box::pin(follow(env.clone(), root.clone(), None, order)),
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
    fn while_the_largest_shard_moves_another_is_split_if_that_changes_only_the_order() {
        let parent = |wanted_shards, moving: &[u16]| {
            let begun = |it: &u16| Move { shard: ShardId(*it), begun_in: 1, ..Move::default() };
            let (map, moves) = (ShardMap::even(4).into(), moving.iter().map(begun).collect());
            let layout = Layout { map, wanted_shards, moves, ..Layout::default() }.into();
            next_parent(&ClusterOverview { layout, ..ClusterOverview::default() }, &Sizes::new())
                .unwrap()
                .0
                .0
        };
        assert_eq!([parent(8, &[]), parent(8, &[1, 2]), parent(8, &[1, 2, 3, 4])], [1, 3, 1]);
        assert_eq!(parent(6, &[1, 2]), 1, "shard 3 would never be split");
    }

    #[test]
    fn a_machine_that_has_not_reported_is_not_taken_for_silent() {
        let why = |root| {
            Capacity::of(&overview(root, "")).machines_for_child(ShardId::FIRST).unwrap_err()
        };
        assert!(
            why("A").ends_with("but a has not reported yet. Retry in a moment"),
            "{}",
            why("A")
        );
        assert!(why("A!").contains("but a does not answer. Bring it back"), "{}", why("A!"));
    }
}
