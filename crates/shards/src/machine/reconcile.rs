//! Keeps the members of a machine in step, a few times a second. A round reads their reports, tells
//! each member what it must know, reports to the root's leader, and starts what is due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Status;
use quorate_api::placement::Wanted;
use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_env::Mono;
use quorate_node::planted::{self, Planted};
use quorate_node::shards::Row;
use tokio::sync::mpsc;

use super::overview::ClusterOverview;
use super::release::{self, Release};
use super::watchdog::Watchdog;
use super::{Machine, Work, growth, leads, members, moves, reconfigure, votes};
use crate::member::{Member, REPORT_EVERY};

/// A machine gets leads only when it has been reachable for so long. One that keeps crashing would
/// take them down each time.
const STEADY: Duration = Duration::from_secs(3);
/// No other transfer follows one that has failed for so long. Each attempt delays a shard's writes.
const FAILED_TRANSFER_PAUSE: Duration = Duration::from_secs(30);
/// A shard that is behind the root's users, functions and settings for so long is reported.
const COPY_TIME: Duration = Duration::from_secs(3);
/// How often a machine reports to the root's leader, unless leaders or members have changed.
const TABLE_EVERY: Duration = Duration::from_secs(1);

type Rows = BTreeMap<ShardId, Row>;

pub(super) struct Reconciler {
    machine: Machine,
    /// At the last round: the version of the layout, the last leader of each shard, and the leaders
    /// that the members which serve know.
    told: (u64, Vec<u64>, Vec<(ShardId, u64)>),
    /// When it has last reported, and what of that can't wait.
    reported: (Mono, Vec<u64>),
    /// Since when each machine has been reachable, and has lost no lead.
    reachable: BTreeMap<String, Mono>,
    /// The last known leader of each shard.
    leaders: BTreeMap<ShardId, String>,
    release: Release,
    watchdog: Watchdog,
    /// Since when the next split can't be planned.
    unplanned: Option<Mono>,
    /// Since when a shard is behind the root, and has stayed at this revision.
    uncopied: BTreeMap<(ShardId, u64), Mono>,
}

impl Reconciler {
    pub(super) fn new(machine: Machine) -> Self {
        let (told, reported, reachable, leaders, release, unplanned, uncopied) = Default::default();
        let watchdog = Watchdog::default();
        Self { machine, told, reported, reachable, leaders, release, watchdog, unplanned, uncopied }
    }

    pub(super) async fn run(mut self, mut news: mpsc::Receiver<()>) {
        let mut of_root = self.machine.root().topology_changes();
        loop {
            let woken = async {
                if news.recv().await.is_none() {
                    std::future::pending::<()>().await;
                }
            };
            // The machine has the root, and so the sender.
            let woken = first(woken, async { drop(of_root.changed().await) });
            first(self.machine.0.env.clock.sleep(REPORT_EVERY), woken).await;
            self.round();
        }
    }

    fn round(&mut self) {
        let (machine, mut overview) = (self.machine.clone(), self.machine.overview());
        self.signal_changes(&overview);
        if machine.members().iter().all(|member| !member.status().loading) {
            machine.0.is_loading.set(false);
        }
        self.tell_members();
        if machine.0.is_draining.get() || members::reconcile(&machine, &overview).is_break() {
            return;
        }
        self.watch_copies();
        let rows = machine.rows(&overview);
        self.report(&overview, &rows);
        overview.table = machine.root().table();
        self.release.round(&machine, &overview);
        moves::steer(&machine, &overview, &mut self.watchdog);
        growth::steer(&machine, &overview, &mut self.unplanned);
        self.follow_root(&overview, &rows);
        if !planted::is(Planted::LeadsStay) {
            self.spread_leads(&overview, &rows);
        }
    }

    fn signal_changes(&mut self, overview: &ClusterOverview) {
        let machine = &self.machine;
        if overview.layout.version != self.told.0 {
            machine.count_commands_anew();
        }
        let leaders = overview.shards().map(|shard| machine.known(overview, shard).last_leader);
        let serving = machine.members().into_iter().filter(Member::serves);
        let own = serving.map(|member| (member.shard(), member.status().leader));
        let now = (overview.layout.version, leaders.collect(), own.collect());
        if std::mem::replace(&mut self.told, now) != self.told || machine.root().was_removed() {
            machine.0.changes.send_replace(());
        }
    }

    /// Only the machine that leads a shard keeps it up to date, so only that one can judge.
    fn watch_copies(&mut self) {
        let parts = &self.machine.0;
        let (now, due) = (parts.env.clock.now(), parts.root.shared_revision());
        let all = self.machine.members().into_iter().map(|it| (it.shard(), it.report()));
        let behind =
            all.filter(|(_, it)| it.status.role == Role::Leader && it.copied_revision < due);
        let behind = behind.map(|(shard, report)| (shard, report.copied_revision));
        self.uncopied = since(&self.uncopied, behind, now);
        let late = self.uncopied.iter().filter(|(_, at)| now.since(**at) >= COPY_TIME);
        *parts.lack_copy.borrow_mut() = late.map(|((shard, _), _)| *shard).collect();
    }

    fn tell_members(&self) {
        let of_root = Arc::new(self.machine.root().root_report());
        for member in self.machine.members().iter().filter(|member| member.is_open()) {
            let of_root = Arc::clone(&of_root);
            member.spawn(move |_, node| {
                node.follow_root(&of_root);
                Box::pin(async {})
            });
        }
    }

    fn report(&mut self, overview: &ClusterOverview, rows: &Rows) {
        let (machine, now) = (&self.machine, self.machine.0.env.clock.now());
        let mut urgent = vec![overview.root.leader, machine.directories() as u64];
        for Row { status, confirmed, is_in_split, .. } in
            rows.values().filter(|it| it.status.role == Role::Leader)
        {
            urgent.extend([status.term, *confirmed, (*is_in_split).into()]);
            urgent.extend(status.members.iter().flat_map(|it| [it.node, it.voter.into()]));
        }
        let progress = machine.own_progress(overview);
        urgent.extend(progress.as_ref().map(|it| it.step as u64));
        let is_due = urgent != self.reported.1 || now.since(self.reported.0) >= TABLE_EVERY;
        if is_due && overview.layout.version != 0 {
            self.reported = (now, urgent);
            machine.root().report(machine.load(&overview.root), rows.clone(), progress);
        }
    }

    /// Starts the next change of members in each shard that this machine leads.
    fn follow_root(&self, overview: &ClusterOverview, rows: &Rows) {
        for (shard, row) in rows.iter().filter(|(_, row)| row.status.role == Role::Leader) {
            let Some(member) = self.machine.member(*shard) else { continue };
            let (machine, work) = (self.machine.clone(), Work::Shard(*shard));
            if row.confirmed < overview.table.asked {
                self.machine.begin(work, release::confirm(machine, member));
            } else if votes::next_step(overview, *shard, &member.report()).is_some() {
                self.machine.begin(work, reconfigure::take_next_step(machine, member));
            }
        }
    }

    /// Hands one lead over, if this machine has too many.
    fn spread_leads(&mut self, overview: &ClusterOverview, rows: &Rows) {
        let (parts, root) = (&self.machine.0, &overview.root);
        let now = parts.env.clock.now();
        let alive = root.members.iter().filter(|machine| machine.alive);
        self.reachable = since(&self.reachable, alive.map(|machine| machine.id.clone()), now);
        // A machine that shuts down gives its leads away before it says so. It must get no new one.
        for shard in overview.shards() {
            let Some(leader) = leader(overview, rows, shard) else { continue };
            let before = self.leaders.insert(shard, leader.to_owned()).filter(|it| it != leader);
            before.and_then(|it| self.reachable.get_mut(&it)).into_iter().for_each(|at| *at = now);
        }
        let is_changing = parts.working.borrow().iter().any(|it| matches!(it, Work::Shard(_)));
        let is_unled = |it: &Status| it.leader == 0 && it.role != Role::Learner;
        if now < parts.next_transfer.get()
            || is_changing
            || rows.values().any(|it| is_unled(&it.status))
        {
            return;
        }
        let shards =
            Vec::from_iter(overview.shards().filter_map(|it| self.lead_of(overview, rows, it)));
        let zone = root.policy.as_ref().and_then(|policy| policy.lead_in.as_ref());
        let is_in_zone =
            |name: &str| overview.machine(name).is_some_and(|it| Some(&it.zone) == zone);
        let Some((shard, to)) = leader_balance::next_transfer(&root.id, &shards, is_in_zone) else {
            return;
        };
        let Some(member) = self.machine.member(shard) else { return };
        let work = reconfigure::transfer_leadership(member, to.to_owned());
        // The leads of shards that it lacks are known only from the table. If all machines went on
        // in step with that, they could hand the same leads back and forth.
        let chance = Duration::from_millis(parts.env.rng.below(1000));
        let pause = if overview.has_placement() { TABLE_EVERY + chance } else { Duration::ZERO };
        let machine = self.machine.clone();
        self.machine.begin(Work::Shard(shard), async move {
            let is_done = work.await;
            let pause = if is_done { pause } else { FAILED_TRANSFER_PAUSE };
            machine.0.next_transfer.set(machine.0.env.clock.now() + pause);
            is_done
        });
    }

    /// Who leads `shard`, and who could.
    fn lead_of<'a>(
        &self,
        overview: &'a ClusterOverview,
        own: &'a Rows,
        shard: ShardId,
    ) -> Option<leader_balance::Shard<'a>> {
        let now = self.machine.0.env.clock.now();
        let rows = own.get(&shard).into_iter().chain(overview.table.shards.get(&shard));
        let leader = leader(overview, own, shard)?;
        let is_fit = |name: &&str| {
            self.reachable.get(*name).is_some_and(|at| now.since(*at) >= STEADY)
                && overview
                    .machine(name)
                    .is_some_and(|it| overview.wanted(it, shard) == Wanted::Voter)
                && !overview.is_being_split(shard)
        };
        let of_leader = rows.filter(|row| row.status.id == leader).take(1);
        let successors = of_leader.flat_map(|row| &row.successors).map(String::as_str);
        Some(leader_balance::Shard {
            shard,
            leader,
            successors: successors.filter(is_fit).collect(),
        })
    }
}

/// The machine that leads `shard`, by this machine's member or else by the table.
fn leader<'a>(overview: &'a ClusterOverview, own: &'a Rows, shard: ShardId) -> Option<&'a str> {
    let rows = own.get(&shard).into_iter().chain(overview.table.shards.get(&shard));
    rows.flat_map(|row| &row.status.members).find(|it| it.leader).map(|it| it.id.as_str())
}

/// Since when each of `present` has been so, without a break.
pub(super) fn since<K: Ord, T: Copy>(
    before: &BTreeMap<K, T>,
    present: impl Iterator<Item = K>,
    now: T,
) -> BTreeMap<K, T> {
    present
        .map(|key| (before.get(&key).copied().unwrap_or(now), key))
        .map(|(at, key)| (key, at))
        .collect()
}
