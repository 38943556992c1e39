//! Plans, starts and completes moves of shard replicas between nodes (`docs/design/shards.md`).
//!
//! The root group's leader starts a move by changing the placement (the desired voters of each
//! shard), a few moves at a time. Each shard then adjusts its own membership. Only rebalancing
//! moves are queued in the layout. Repair moves, such as a move off a failed node, are recomputed
//! from the root group's member list in every round.

use std::time::Duration;

use quorate_api::placement::{DesiredRole, Move};
use quorate_api::status::Role;
use quorate_api::{AdminReply, AdminRequest, Api as _, Error, MemberPolicy, QuorumCheck};
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::shards::{Layout, NO_SHARDS};

use super::growth::{REPORT_TIMEOUT, await_reports};
use super::overview::ClusterOverview;
use super::placement::{CapacityHorizon, Cluster, Eligibility, NodeModel, RejectReason};
use super::watchdog::Watchdog;
use super::{OperationKey, ShardHost, run_on};
use crate::member::REPORT_EVERY;

/// The maximum number of concurrent replica moves to one node. The same limit applies separately to
/// moves from one node.
const CONCURRENT_MOVES_MAX: usize = 2;
/// How long an operator's change is retried while it conflicts with other changes of the root
/// group.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

impl ShardHost {
    /// Plans replica moves that distribute the shards evenly over the nodes. Unless `dry_run` is
    /// set, the plan replaces the queued moves in the replicated layout, so it survives node
    /// failures, and a cluster without a member policy receives the default policy.
    ///
    /// # Errors
    /// The cluster has no shards, the root group cannot be read or updated, or a shard or a
    /// reachable node has not reported its status yet.
    pub async fn balance(&self, dry_run: bool) -> Result<Vec<Move>, Error> {
        self.root().catch_up().await?;
        self.await_nodes().await;
        let overview = self.current_overview().await?;
        if overview.shards().next().is_none() {
            return Err(Error::not_applied(NO_SHARDS));
        }
        if let Some(shard) =
            overview.shards().find(|shard| !overview.table.shards.contains_key(shard))
        {
            return Err(Error::not_applied(format!(
                "no member of shard {shard} has reported its status yet"
            )));
        }
        let before = overview.cluster();
        if let Some((name, _)) =
            before.hosts.iter().find(|(_, host)| is_unavailable(host) && host.is_unreported)
        {
            return Err(Error::not_applied(format!(
                "{name} {}; retry, or stop {name} to balance without it",
                RejectReason::NotReported.text()
            )));
        }
        let lane = self.0.env.tasks.lane("placement");
        let plan = move || {
            let mut after = before.clone();
            after.balance();
            before.moves_to(&after)
        };
        let moves = run_on(&*lane, plan).await;
        if dry_run {
            return Ok(moves);
        }
        // Order matters: set the member policy before the placement. Without a policy, every node
        // that joins would become a voter of the root group.
        if overview.root.policy.is_none() {
            let policy = AdminRequest::SetPolicy(Some(MemberPolicy::default()));
            refusal_to_error(self.root().administer(policy).await?)?;
        }
        let enqueue = |overview: &ClusterOverview| {
            let mut next = Layout::clone(&overview.layout);
            next.placement = overview.cluster().placement();
            next.moves.retain(Move::has_begun);
            next.moves.extend(moves.iter().cloned());
            Ok(next)
        };
        refusal_to_error(self.change_layout(enqueue).await?).map(|()| moves)
    }

    /// Waits for missing status reports and unreachable nodes, or until a timeout. A node that has
    /// just joined or restarted can be ready for clients before this node has connected to it.
    async fn await_nodes(&self) {
        let clock = &self.0.env.clock;
        let deadline = clock.now() + REPORT_TIMEOUT;
        await_reports(&self.0.env, self.root()).await;
        while clock.now() < deadline && self.overview().cluster().hosts.values().any(is_unavailable)
        {
            clock.sleep(REPORT_EVERY).await;
        }
    }

    /// Stores the layout that `change` computes from the current cluster state. If `change` returns
    /// an error message, replies with a refusal that contains the message.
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

/// Reads the root group linearizably, and stores the layout that `change` computes, retrying on
/// conflicts. Unlike [`ShardHost::change_layout`], this also works before the cluster has shards,
/// and `change` can query other nodes. The inner error of `change` becomes a refusal.
pub(super) async fn change_layout(
    env: &Env,
    root: &Node,
    change: impl AsyncFn(&ClusterOverview) -> Result<Result<Layout, String>, Error>,
) -> Result<AdminReply, Error> {
    let deadline = env.clock.now() + RETRY_TIMEOUT;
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

fn is_unavailable(host: &NodeModel) -> bool {
    host.eligibility == Eligibility::Unavailable
}

fn refusal_to_error(reply: AdminReply) -> Result<(), Error> {
    if let AdminReply::Refused(why) = reply { Err(Error::not_applied(why)) } else { Ok(()) }
}

/// Completes and starts replica moves, and removes leaving nodes that are empty or down. Acts only
/// on the root group's leader.
pub(super) fn reconcile(machine: &ShardHost, overview: &ClusterOverview, watchdog: &mut Watchdog) {
    if overview.root.role != Role::Leader {
        *watchdog = Watchdog::default();
        return;
    }
    let root = machine.root();
    let blocked = watchdog.observe(overview, machine.0.env.clock.now());
    let blocked = if overview.table.split_obstacle.is_none() { blocked } else { None };
    if !overview.has_placement() {
        return root.tell_obstacle(blocked);
    }
    let (next, obstacle) = next_layout(overview);
    let obstacle = obstacle.or(blocked);
    if let Some(why) = &obstacle
        && overview.table.obstacle.is_none()
    {
        tracing::warn!("{why}");
    }
    root.tell_obstacle(obstacle);
    if next != *overview.layout {
        let root = root.clone();
        machine.spawn_exclusive(OperationKey::Layout, async move {
            root.set_layout(next).await == Ok(AdminReply::Done)
        });
    }
    // Trying to remove a leaving node too early is safe: the root group rejects the removal while a
    // shard still needs the node.
    let leaving =
        overview.root.members.iter().filter(|node| overview.layout.leaving.contains(&node.node));
    let is_empty =
        |name: &String| overview.table.loads.get(name).is_some_and(|load| load.shards == 0);
    for emptied in leaving.filter(|node| is_empty(&node.id) || !node.alive) {
        let member = emptied.id.clone();
        let quorum_check = QuorumCheck::KeepMajority;
        let root = root.clone();
        machine.spawn_exclusive(OperationKey::Remove(emptied.node), async move {
            // Never retry: the conflicting change may be the cancellation of this removal.
            let removing = root.administer_once(AdminRequest::Leave { member, quorum_check });
            removing.await == Ok(AdminReply::Done)
        });
    }
}

/// Computes the next layout by deleting finished moves and starting every move that can start. Also
/// returns a message for the operator if a move is blocked.
fn next_layout(overview: &ClusterOverview) -> (Layout, Option<String>) {
    let mut next = Layout::clone(&overview.layout);
    next.leaving.retain(|node| overview.root.members.iter().any(|member| member.node == *node));
    let (mut running, mut queue): (Vec<_>, Vec<_>) =
        std::mem::take(&mut next.moves).into_iter().partition(Move::has_begun);
    running.retain(|started| !is_finished(overview, started));
    let mut current = overview.cluster();
    let mut planned = current.clone();
    queue.retain(|queued| planned.apply(queued));
    let mut repaired = planned.clone();
    repaired.repair();
    let repairs = planned.moves_to(&repaired);
    for repair in &repairs {
        try_start(overview, &mut current, &mut running, repair);
    }
    queue.retain(|queued| {
        running.iter().any(|other| other.shard == queued.shard)
            || !try_start(overview, &mut current, &mut running, queued)
    });
    if running.is_empty() {
        // Drop queued moves that no longer fit on their destination because shards have grown since
        // the rebalance was planned. No move is running that could free space.
        queue.retain(|queued| current.has_capacity(queued, CapacityHorizon::Later));
    }
    next.placement = current.placement();
    next.moves = [running, queue].concat();
    let blocked_move =
        || next.moves.iter().chain(&repairs).find_map(|pending| blocking_reason(overview, pending));
    let obstacle = repaired.obstacle(|_| true).or_else(blocked_move);
    (next, obstacle)
}

/// Returns a message if the move is blocked until an unreachable node recovers or is replaced. An
/// ordinary election does not count as blocking. The wording must match `Status::obstacles`, so
/// that the status does not list the problem twice.
fn blocking_reason(overview: &ClusterOverview, Move { shard, to, .. }: &Move) -> Option<String> {
    let is_unreachable =
        |name: &String| overview.machine(name).is_some_and(|node| node.silent_ms > 0);
    let status = &overview.table.shards.get(shard)?.status;
    let why = match to {
        Some(to) if is_unreachable(to) => format!("{to} does not answer"),
        _ if status.leader == 0
            && status.members.iter().any(|member| is_unreachable(&member.id)) =>
        {
            "it has no leader".to_owned()
        }
        _ => return None,
    };
    Some(format!("the move of shard {shard} waits: {why}"))
}

/// Returns the layout after a cancellation: queued moves are dropped, and running moves are
/// reverted if their destination is not a voter yet. Repair moves are kept, because the planner
/// would recreate them immediately.
pub(super) fn cancelled(overview: &ClusterOverview) -> Layout {
    let mut next = Layout::clone(&overview.layout);
    let mut cluster = overview.cluster();
    let mut try_revert = |started: &Move| {
        let row = overview.table.shards.get(&started.shard);
        let votes =
            |name: &String| row.and_then(|row| row.member(name)).is_some_and(|member| member.voter);
        let (Some(from), Some(to)) = (&started.from, &started.to) else { return false };
        if !votes(from) || votes(to) {
            return false;
        }
        cluster.apply(&Move { from: Some(to.clone()), to: Some(from.clone()), ..started.clone() })
    };
    next.moves.retain(|pending| pending.has_begun() && !try_revert(pending));
    if overview.has_placement() {
        next.placement = cluster.placement();
    }
    next
}

/// Starts `candidate` if possible, by applying the move to the placement in `current` and adding it
/// to `running`. Returns true if the move was started.
fn try_start(
    overview: &ClusterOverview,
    current: &mut Cluster,
    running: &mut Vec<Move>,
    candidate: &Move,
) -> bool {
    assert!(!candidate.has_begun(), "a move must not start twice");
    let is_busy = |endpoint: fn(&Move) -> Option<&String>| {
        endpoint(candidate).is_some()
            && running.iter().filter(|other| endpoint(other) == endpoint(candidate)).count()
                >= CONCURRENT_MOVES_MAX
    };
    // A move puts no load on a source node that is down, so the limit on concurrent outgoing moves
    // applies only to a live source.
    let source = candidate.from.as_ref().and_then(|name| overview.machine(name));
    let is_source_alive = source.is_some_and(|node| node.alive);
    let has_to_wait = is_busy(|other| other.to.as_ref())
        || (is_source_alive && is_busy(|other| other.from.as_ref()));
    let has_leader =
        overview.table.shards.get(&candidate.shard).is_some_and(|row| row.status.leader != 0);
    let has_started = has_leader
        && !has_to_wait
        && !overview.is_being_split(candidate.shard)
        && current.has_capacity(candidate, CapacityHorizon::Now)
        && current.apply(candidate);
    if has_started {
        running.push(Move { begun_in: overview.layout.version + 1, ..candidate.clone() });
    }
    has_started
}

/// Returns true if the shard has completed the move, or a later move has reverted it.
fn is_finished(overview: &ClusterOverview, Move { shard, from, to, .. }: &Move) -> bool {
    let placed = overview.voters(*shard);
    if from.iter().any(|name| placed.contains(name)) || to.iter().any(|name| !placed.contains(name))
    {
        return true;
    }
    let Some(row) = overview.table.shards.get(shard) else { return false };
    let may_stay = |name: &str| {
        overview.has_queued_move_to(*shard, name)
            || overview
                .machine(name)
                .is_some_and(|node| overview.wanted(node, *shard) == DesiredRole::Learner)
    };
    let has_gone =
        |name: &String| row.member(name).is_none_or(|member| !member.voter && may_stay(name));
    from.iter().all(has_gone)
        && to.iter().all(|name| row.member(name).is_some_and(|member| member.voter))
}
