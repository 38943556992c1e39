//! The node's reconciliation loop, which runs several times per second. Each round reads the status
//! of the local shard members, sends them the root group's state, reports to the root group's
//! leader, and starts any necessary membership changes, moves, splits and leadership transfers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Status;
use quorate_api::placement::DesiredRole;
use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_env::Mono;
use quorate_node::planted::{self, PlantedBug};
use quorate_node::shards::ShardStatusRow;
use tokio::sync::mpsc;

use super::overview::ClusterOverview;
use super::release::{self, RemovalGate};
use super::watchdog::Watchdog;
use super::{OperationKey, ShardHost, growth, leader_balance, members, moves, reconfigure, votes};
use crate::member::{Member, REPORT_EVERY};

/// How long a node must be continuously reachable before leader balancing transfers leadership to
/// it. Otherwise, a node in a crash loop would interrupt shards at every crash.
const STABLE_AFTER: Duration = Duration::from_secs(3);
/// How long leader balancing pauses after a failed leadership transfer, because each attempt delays
/// the shard's writes.
const FAILED_TRANSFER_PAUSE: Duration = Duration::from_secs(30);
/// How long a shard may make no progress in copying the root group's users, functions and settings
/// before the node's status reports the problem.
const COPY_OVERDUE_AFTER: Duration = Duration::from_secs(3);
/// How often a node reports its status to the root group's leader. Leadership and membership
/// changes are reported immediately.
const TABLE_REPORT_EVERY: Duration = Duration::from_secs(1);

type ShardStatuses = BTreeMap<ShardId, ShardStatusRow>;

/// The state whose changes are signalled to the subscribers of [`ShardHost::changes`].
#[derive(Default, PartialEq, Eq)]
struct Topology {
    layout_version: u64,
    /// The node number of each shard's last known leader.
    last_leaders: Vec<u64>,
    /// The current leader according to each local member that serves requests.
    local_leaders: Vec<(ShardId, u64)>,
}

pub(super) struct Reconciler {
    machine: ShardHost,
    /// The layout version and shard leaders that the previous round observed.
    topology: Topology,
    /// When this node last reported its status to the root group's leader.
    reported_at: Mono,
    /// The values in the last status report, such as terms and voters, whose change triggers a new
    /// report immediately.
    reported_urgent: Vec<u64>,
    /// For each reachable node, the time since which it has been continuously reachable and has not
    /// lost the leadership of any shard.
    stable_since: BTreeMap<String, Mono>,
    /// The last known leader of each shard.
    leaders: BTreeMap<ShardId, String>,
    release: RemovalGate,
    watchdog: Watchdog,
    /// The time at which planning the next split began to fail. `None` unless planning is failing.
    split_blocked_since: Option<Mono>,
    /// For each shard that is behind in copying the root group's users, functions and settings: the
    /// time since which the shard has been stuck. The key includes the last copied revision.
    copy_stalled_since: BTreeMap<(ShardId, u64), Mono>,
}

impl Reconciler {
    pub(super) fn new(machine: ShardHost) -> Self {
        Self {
            machine,
            topology: Topology::default(),
            reported_at: Mono::default(),
            reported_urgent: Vec::new(),
            stable_since: BTreeMap::new(),
            leaders: BTreeMap::new(),
            release: RemovalGate::default(),
            watchdog: Watchdog::default(),
            split_blocked_since: None,
            copy_stalled_since: BTreeMap::new(),
        }
    }

    pub(super) async fn run(mut self, mut wakeup: mpsc::Receiver<()>) {
        let mut root_changes = self.machine.root().topology_changes();
        loop {
            let woken = async {
                if wakeup.recv().await.is_none() {
                    std::future::pending::<()>().await;
                }
            };
            // `changed` cannot fail, because the root group's member owns the sender and outlives
            // this loop.
            let woken = first(woken, async { drop(root_changes.changed().await) });
            first(self.machine.0.env.clock.sleep(REPORT_EVERY), woken).await;
            self.round();
        }
    }

    fn round(&mut self) {
        let machine = self.machine.clone();
        let mut overview = self.machine.overview();
        self.signal_changes(&overview);
        if machine.members().iter().all(|member| !member.status().loading) {
            machine.0.is_loading.set(false);
        }
        self.broadcast_root_report();
        if machine.0.is_draining.get() || members::reconcile(&machine, &overview).is_break() {
            return;
        }
        self.detect_overdue_copies();
        machine.sample_kept_size(&overview);
        machine.track_client_nodes(&overview);
        let rows = machine.rows(&overview);
        self.report(&overview, &rows);
        overview.table = machine.root().table();
        self.release.round(&machine, &overview);
        moves::reconcile(&machine, &overview, &mut self.watchdog);
        growth::reconcile(&machine, &overview, &mut self.split_blocked_since);
        self.reconfigure_shards(&overview, &rows);
        if !planted::is(PlantedBug::LeadsStay) {
            self.balance_leaders(&overview, &rows);
        }
    }

    /// Notifies the subscribers of [`ShardHost::changes`] if the topology differs from the last
    /// round.
    fn signal_changes(&mut self, overview: &ClusterOverview) {
        let machine = &self.machine;
        if overview.layout.version != self.topology.layout_version {
            machine.reset_recent_commands();
        }
        let leaders =
            overview.shards().map(|shard| machine.best_known_status(overview, shard).last_leader);
        let serving = machine.members().into_iter().filter(Member::serves);
        let own = serving.map(|member| (member.shard(), member.status().leader));
        let topology = Topology {
            layout_version: overview.layout.version,
            last_leaders: leaders.collect(),
            local_leaders: own.collect(),
        };
        let has_changed = topology != self.topology;
        self.topology = topology;
        if has_changed {
            machine.0.changes.send_replace(());
        }
    }

    /// Records which shards are overdue in copying the root group's users, functions and settings.
    /// A shard's leader does the copying, so this node checks only the shards that it leads.
    fn detect_overdue_copies(&mut self) {
        let inner = &self.machine.0;
        let now = inner.env.clock.now();
        let root_revision = inner.root.shared_revision();
        let reports =
            self.machine.members().into_iter().map(|member| (member.shard(), member.report()));
        let behind = reports.filter(|(_, report)| {
            report.status.role == Role::Leader && report.copied_revision < root_revision
        });
        let behind = behind.map(|(shard, report)| (shard, report.copied_revision));
        self.copy_stalled_since = track_first_seen(&self.copy_stalled_since, behind, now);
        let overdue =
            self.copy_stalled_since.iter().filter(|(_, at)| now.since(**at) >= COPY_OVERDUE_AFTER);
        *inner.overdue_copies.borrow_mut() = overdue.map(|((shard, _), _)| *shard).collect();
    }

    fn broadcast_root_report(&self) {
        let root_report = Arc::new(self.machine.root().root_report());
        for member in self.machine.members().iter().filter(|member| member.is_open()) {
            let root_report = Arc::clone(&root_report);
            member.spawn(move |_, node| {
                node.follow_root(&root_report);
                Box::pin(async {})
            });
        }
    }

    /// Sends this node's status to the root group's leader, if a report is due.
    fn report(&mut self, overview: &ClusterOverview, rows: &ShardStatuses) {
        let machine = &self.machine;
        let now = self.machine.0.env.clock.now();
        let mut urgent = vec![overview.root.leader, machine.directory_count() as u64];
        for ShardStatusRow { status, confirmed, is_in_split, .. } in
            rows.values().filter(|row| row.status.role == Role::Leader)
        {
            urgent.extend([status.term, *confirmed, (*is_in_split).into()]);
            urgent.extend(
                status.members.iter().flat_map(|member| [member.node, member.voter.into()]),
            );
        }
        let progress = machine.own_progress(overview);
        urgent.extend(progress.as_ref().map(|split| split.step as u64));
        let is_due =
            urgent != self.reported_urgent || now.since(self.reported_at) >= TABLE_REPORT_EVERY;
        if is_due && overview.layout.version != 0 {
            self.reported_at = now;
            self.reported_urgent = urgent;
            machine.root().report(machine.load(&overview.root), rows.clone(), progress);
        }
    }

    /// In each shard that this node leads, confirms the voters if the root group's leader has
    /// requested that, and otherwise starts the next membership change.
    fn reconfigure_shards(&self, overview: &ClusterOverview, rows: &ShardStatuses) {
        for (shard, row) in rows.iter().filter(|(_, row)| row.status.role == Role::Leader) {
            let Some(member) = self.machine.member(*shard) else { continue };
            let machine = self.machine.clone();
            let work = OperationKey::Shard(*shard);
            if row.confirmed < overview.table.asked {
                self.machine.spawn_exclusive(work, release::confirm(machine, member));
            } else if votes::next_step(overview, *shard, &member.report()).is_some() {
                self.machine.spawn_exclusive(work, reconfigure::take_next_step(machine, member));
            }
        }
    }

    /// Transfers the leadership of one shard if another node receives the shard's writes, or if
    /// this node leads too many shards or is outside the preferred leader zone.
    fn balance_leaders(&mut self, overview: &ClusterOverview, rows: &ShardStatuses) {
        let inner = &self.machine.0;
        let root = &overview.root;
        let now = inner.env.clock.now();
        let alive = root.members.iter().filter(|machine| machine.alive);
        self.stable_since =
            track_first_seen(&self.stable_since, alive.map(|machine| machine.id.clone()), now);
        // Restart the stability timer of any node that has lost a leadership. A node transfers its
        // leaderships before it announces a shutdown, and must not receive new ones meanwhile.
        for shard in overview.shards() {
            let Some(leader) = leader(overview, rows, shard) else { continue };
            let previous = self.leaders.insert(shard, leader.to_owned());
            if let Some(previous) = previous
                && previous != leader
                && let Some(stable_since) = self.stable_since.get_mut(&previous)
            {
                *stable_since = now;
            }
        }
        let is_changing =
            inner.operations.borrow().iter().any(|work| matches!(work, OperationKey::Shard(_)));
        let is_leaderless = |status: &Status| status.leader == 0 && status.role != Role::Learner;
        if now < inner.next_transfer.get()
            || is_changing
            || rows.values().any(|row| is_leaderless(&row.status))
        {
            return;
        }
        let shards = Vec::from_iter(
            overview.shards().filter_map(|shard| self.leadership_of(overview, rows, shard)),
        );
        let is_in_zone = |name: &str| overview.is_in_lead_zone(name);
        let to_clients = self.machine.next_transfer_to_clients(root, &shards);
        let for_balance = || leader_balance::next_transfer(&root.id, &shards, is_in_zone);
        let Some((shard, to)) = to_clients.or_else(for_balance) else { return };
        let Some(member) = self.machine.member(shard) else { return };
        let work = reconfigure::transfer_leadership(member, to.to_owned());
        // This node learns the leaders of remote shards only from periodic status reports. Add
        // jitter, or nodes that act on the same stale report could transfer leaderships back and
        // forth.
        let jitter = Duration::from_millis(inner.env.rng.below(1000));
        let pause =
            if overview.has_placement() { TABLE_REPORT_EVERY + jitter } else { Duration::ZERO };
        let machine = self.machine.clone();
        self.machine.spawn_exclusive(OperationKey::Shard(shard), async move {
            let is_done = work.await;
            let pause = if is_done { pause } else { FAILED_TRANSFER_PAUSE };
            machine.0.next_transfer.set(machine.0.env.clock.now() + pause);
            is_done
        });
    }

    /// Returns the leader of `shard` and the nodes that are eligible to take over its leadership.
    fn leadership_of<'a>(
        &self,
        overview: &'a ClusterOverview,
        own: &'a ShardStatuses,
        shard: ShardId,
    ) -> Option<leader_balance::Shard<'a>> {
        let now = self.machine.0.env.clock.now();
        let rows = own.get(&shard).into_iter().chain(overview.table.shards.get(&shard));
        let leader = leader(overview, own, shard)?;
        let is_eligible = |name: &&str| {
            self.stable_since.get(*name).is_some_and(|at| now.since(*at) >= STABLE_AFTER)
                && overview
                    .machine(name)
                    .is_some_and(|node| overview.wanted(node, shard) == DesiredRole::Voter)
                && !overview.is_being_split(shard)
        };
        let leader_row = rows.filter(|row| row.status.id == leader).take(1);
        let successors = leader_row.flat_map(|row| &row.successors).map(String::as_str);
        Some(leader_balance::Shard {
            shard,
            leader,
            successors: successors.filter(is_eligible).collect(),
        })
    }
}

/// Returns the name of the node that leads `shard`, according to the local member or, failing that,
/// the cluster-wide status table.
fn leader<'a>(
    overview: &'a ClusterOverview,
    own: &'a ShardStatuses,
    shard: ShardId,
) -> Option<&'a str> {
    let rows = own.get(&shard).into_iter().chain(overview.table.shards.get(&shard));
    rows.flat_map(|row| &row.status.members)
        .find(|member| member.leader)
        .map(|member| member.id.as_str())
}

/// Maps each key in `present` to the time since which it has been continuously present. A key keeps
/// its value from `before`, and a new key receives `now`.
pub(super) fn track_first_seen<K: Ord, T: Copy>(
    before: &BTreeMap<K, T>,
    present: impl Iterator<Item = K>,
    now: T,
) -> BTreeMap<K, T> {
    present
        .map(|key| {
            let since = before.get(&key).copied().unwrap_or(now);
            (key, since)
        })
        .collect()
}
