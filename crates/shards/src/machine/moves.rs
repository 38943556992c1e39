//! Moves of shards between machines (`docs/decisions/0075`).
//!
//! The root's leader changes the placement, a few moves at a time, and the shards follow it. Only
//! the moves of a balance wait in the layout. Those that can't be avoided are planned anew each
//! time, from the root's table of members.

use std::time::Duration;

use quorate_api::placement::{Move, Wanted};
use quorate_api::status::Role;
use quorate_api::{AdminReply, AdminRequest, Api as _, Caution, Error, MemberPolicy};
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::shards::{BUSY, Layout, NO_SHARDS};

use super::growth::await_reports;
use super::overview::ClusterOverview;
use super::placement::{Cluster, Moment};
use super::watchdog::Watchdog;
use super::{Machine, Work, run_on};
use crate::member::REPORT_EVERY;

/// The moves to one machine that are under way at a time, and as many from it.
const AT_A_TIME: usize = 2;
/// How long an operator's change is tried, while others come first.
const PATIENCE: Duration = Duration::from_secs(5);

impl Machine {
    /// Plans the moves that spread the shards evenly. Unless `dry_run`, they replace those that
    /// wait in the root's layout, and go on whichever node dies. A root without a policy gets one.
    ///
    /// # Errors
    /// The root can't be read or changed, or a shard has not been reported yet.
    pub async fn balance(&self, dry_run: bool) -> Result<Vec<Move>, Error> {
        self.root().catch_up().await?;
        // The plan would leave out a machine that has just joined.
        await_reports(&self.0.env, self.root()).await;
        let overview = self.current_overview().await?;
        if overview.shards().next().is_none() {
            return Err(Error::not_applied(NO_SHARDS));
        }
        if let Some(shard) = overview.shards().find(|it| !overview.table.shards.contains_key(it)) {
            return Err(Error::not_applied(format!("no member of shard {shard} has reported")));
        }
        let (before, lane) = (overview.cluster(), self.0.env.tasks.lane("placement"));
        let plan = move || {
            let mut after = before.clone();
            after.balance();
            before.moves_to(&after)
        };
        let moves = run_on(&*lane, plan).await;
        if dry_run {
            return Ok(moves);
        }
        // Order matters: without a policy, every machine that joins would vote in the root.
        if overview.root.policy.is_none() {
            let policy = AdminRequest::SetPolicy(Some(MemberPolicy::default()));
            done(self.root().administer(policy).await?)?;
        }
        let order = |overview: &ClusterOverview| {
            let mut next = Layout::clone(&overview.layout);
            next.placement = overview.cluster().placement();
            next.moves.retain(Move::has_begun);
            next.moves.extend(moves.iter().cloned());
            Ok(next)
        };
        done(self.change_layout(order).await?).map(|()| moves)
    }

    /// Passes an operator's request to the root. Each step of a split or a move is a change of its
    /// members, too, and there is one at a time, so the request waits for its turn.
    pub(super) async fn ask_root(&self, request: AdminRequest) -> Result<AdminReply, Error> {
        let clock = &self.0.env.clock;
        let deadline = clock.now() + PATIENCE;
        loop {
            match self.root().administer(request.clone()).await {
                Err(Error::NotApplied { reason, .. })
                    if reason == BUSY && clock.now() < deadline => {}
                outcome => return outcome,
            }
            clock.sleep(REPORT_EVERY / 4).await;
        }
    }

    /// Sets the layout that `change` makes of the current one, or refuses with its reason.
    pub(super) async fn change_layout(
        &self,
        change: impl Fn(&ClusterOverview) -> Result<Layout, String>,
    ) -> Result<AdminReply, Error> {
        change_layout(&self.0.env, self.root(), async |overview: &ClusterOverview| {
            Ok(change(overview))
        })
        .await
    }
}

/// The same for a root that may have no machine, and a change that may have to ask others.
pub(super) async fn change_layout(
    env: &Env,
    root: &Node,
    change: impl AsyncFn(&ClusterOverview) -> Result<Result<Layout, String>, Error>,
) -> Result<AdminReply, Error> {
    let deadline = env.clock.now() + PATIENCE;
    loop {
        root.catch_up().await?;
        let overview = ClusterOverview::of(root);
        let outcome = match change(&overview).await {
            Ok(Ok(next)) if next == *overview.layout => Ok(AdminReply::Done),
            Ok(Ok(next)) => root.set_layout(next).await,
            Ok(Err(why)) => Ok(AdminReply::Refused(why)),
            Err(error) => Err(error),
        };
        if !matches!(outcome, Err(Error::NotApplied { .. })) || env.clock.now() > deadline {
            return outcome;
        }
        env.clock.sleep(REPORT_EVERY / 4).await;
    }
}

fn done(reply: AdminReply) -> Result<(), Error> {
    if let AdminReply::Refused(why) = reply { Err(Error::not_applied(why)) } else { Ok(()) }
}

/// On the root's leader: ends and begins moves, and removes the machines that they have emptied.
pub(super) fn steer(machine: &Machine, overview: &ClusterOverview, watchdog: &mut Watchdog) {
    if overview.root.role != Role::Leader {
        *watchdog = Watchdog::default();
        return;
    }
    let root = machine.root();
    let blocked = watchdog.observe(overview, machine.0.env.clock.now());
    let blocked = blocked.filter(|_| overview.table.split_obstacle.is_none());
    if !overview.has_placement() {
        return root.tell_obstacle(blocked);
    }
    let (next, obstacle) = next_layout(overview);
    let obstacle = obstacle.or(blocked);
    if let Some(why) = obstacle.as_ref().filter(|_| overview.table.obstacle.is_none()) {
        tracing::warn!("{why}");
    }
    root.tell_obstacle(obstacle);
    if next != *overview.layout {
        let root = root.clone();
        machine.begin(
            Work::Layout,
            async move { root.set_layout(next).await == Ok(AdminReply::Done) },
        );
    }
    // The root itself refuses while a shard needs the machine.
    let leaving =
        overview.root.members.iter().filter(|it| overview.layout.leaving.contains(&it.node));
    let is_empty = |name: &String| overview.table.loads.get(name).is_some_and(|it| it.shards == 0);
    for emptied in leaving.filter(|it| is_empty(&it.id) || !it.alive) {
        let (member, caution) = (emptied.id.clone(), Caution::KeepMajority);
        let removing = root.administer(AdminRequest::Leave { member, caution });
        machine.begin(Work::Remove(emptied.node), async { removing.await == Ok(AdminReply::Done) });
    }
}

/// The layout without the moves that are over, and with those begun that can begin. Also returns
/// why a shard that must move can't.
fn next_layout(overview: &ClusterOverview) -> (Layout, Option<String>) {
    let mut next = Layout::clone(&overview.layout);
    next.leaving.retain(|node| overview.root.members.iter().any(|it| it.node == *node));
    let (mut begun, mut waiting): (Vec<_>, Vec<_>) =
        std::mem::take(&mut next.moves).into_iter().partition(Move::has_begun);
    begun.retain(|it| !is_over(overview, it));
    let mut now = overview.cluster();
    let mut planned = now.clone();
    waiting.retain(|it| planned.apply(it));
    let mut repaired = planned.clone();
    repaired.repair();
    let repairs = planned.moves_to(&repaired);
    for repair in &repairs {
        begin(overview, &mut now, &mut begun, repair);
    }
    waiting.retain(|it| {
        begun.iter().any(|other| other.shard == it.shard)
            || !begin(overview, &mut now, &mut begun, it)
    });
    if begun.is_empty() {
        // The shards have grown since the balance, and no other move will make room.
        waiting.retain(|it| now.has_room(it, Moment::Later));
    }
    (next.placement, next.moves) = (now.placement(), [begun, waiting].concat());
    let of_move = || next.moves.iter().chain(&repairs).find_map(|it| hindrance(overview, it));
    let obstacle = repaired.obstacle(|_| true).or_else(of_move);
    (next, obstacle)
}

/// Why `it` waits until a machine comes back or is given up. An election alone is no such cause.
/// The words are those of `Status::obstacles`, so that it is not listed twice.
fn hindrance(overview: &ClusterOverview, Move { shard, to, .. }: &Move) -> Option<String> {
    let is_silent = |name: &String| overview.machine(name).is_some_and(|it| it.silent_ms > 0);
    let status = &overview.table.shards.get(shard)?.status;
    let why = match to {
        Some(to) if is_silent(to) => format!("{to} does not answer"),
        _ if status.leader == 0 && status.members.iter().any(|it| is_silent(&it.id)) => {
            "it has no leader".to_owned()
        }
        _ => return None,
    };
    Some(format!("the move of shard {shard} waits: {why}"))
}

/// The layout without the moves that wait, and with those taken back that have brought no vote yet.
/// Moves that can't be avoided stay: they would be planned again at once.
pub(super) fn cancelled(overview: &ClusterOverview) -> Layout {
    let (mut next, mut cluster) = (Layout::clone(&overview.layout), overview.cluster());
    let mut take_back = |it: &Move| {
        let row = overview.table.shards.get(&it.shard);
        let votes = |name: &String| row.and_then(|row| row.member(name)).is_some_and(|it| it.voter);
        it.from.as_ref().zip(it.to.as_ref()).is_some_and(|(from, to)| votes(from) && !votes(to))
            && cluster.apply(&Move { from: it.to.clone(), to: it.from.clone(), ..it.clone() })
    };
    next.moves.retain(|it| it.has_begun() && !take_back(it));
    if overview.has_placement() {
        next.placement = cluster.placement();
    }
    next
}

/// Changes the placement of `now` by `it`, if that can begin. True if it has.
fn begin(overview: &ClusterOverview, now: &mut Cluster, begun: &mut Vec<Move>, it: &Move) -> bool {
    let is_busy = |end: fn(&Move) -> Option<&String>| {
        end(it).is_some() && begun.iter().filter(|other| end(other) == end(it)).count() >= AT_A_TIME
    };
    // A machine that is gone has no work with a move.
    let is_there =
        it.from.as_ref().and_then(|name| overview.machine(name)).is_some_and(|it| it.alive);
    let has_to_wait = is_busy(|it| it.to.as_ref()) || (is_there && is_busy(|it| it.from.as_ref()));
    let is_led = overview.table.shards.get(&it.shard).is_some_and(|row| row.status.leader != 0);
    let begins = is_led
        && !has_to_wait
        && !overview.is_being_split(it.shard)
        && now.has_room(it, Moment::Now)
        && now.apply(it);
    if begins {
        begun.push(Move { begun_in: overview.layout.version + 1, ..it.clone() });
    }
    begins
}

/// True when the shard has completed `it`, or a later move has taken it back.
fn is_over(overview: &ClusterOverview, Move { shard, from, to, .. }: &Move) -> bool {
    let placed = overview.voters(*shard);
    if from.iter().any(|name| placed.contains(name)) || to.iter().any(|it| !placed.contains(it)) {
        return true;
    }
    let Some(row) = overview.table.shards.get(shard) else { return false };
    let may_stay = |name: &str| {
        overview.is_coming(*shard, name)
            || overview
                .machine(name)
                .is_some_and(|it| overview.wanted(it, *shard) == Wanted::Learner)
    };
    let has_gone = |name: &String| row.member(name).is_none_or(|it| !it.voter && may_stay(name));
    from.iter().all(has_gone) && to.iter().all(|name| row.member(name).is_some_and(|it| it.voter))
}
