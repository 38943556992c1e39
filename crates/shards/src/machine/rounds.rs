//! Keeps the members of a machine in step, a few times a second. A round reads their reports, tells
//! each member what it must know, and starts the changes that [`votes`] and [`leads`] ask for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Role};
use quorate_api::versioned::first;
use quorate_api::{AdminReply, AdminRequest, Api as _, Status};
use quorate_env::Mono;
use quorate_node::planted::{self, Planted};
use quorate_node::shards::ShardReport;
use tokio::sync::mpsc;

use super::release::Release;
use super::{Machine, leads, votes};
use crate::member::{Member, REPORT_EVERY};

/// A machine gets leads only when it has been reachable for so long. One that keeps crashing would
/// take them down each time.
const STEADY: Duration = Duration::from_secs(3);
/// The pause after a change that has failed.
const FAILED_CHANGE_PAUSE: Duration = Duration::from_secs(1);
/// No other transfer follows one that has failed for so long. Each attempt delays a shard's writes.
const FAILED_TRANSFER_PAUSE: Duration = Duration::from_secs(30);
/// A shard that is behind the root's users, functions and settings for so long is reported.
const COPY_TIME: Duration = Duration::from_secs(3);

pub(super) struct Rounds {
    machine: Machine,
    /// The version of the layout and the number of each shard's leader, at the last round.
    told: (u64, Vec<u64>),
    /// Since when the root reaches each machine.
    reachable: BTreeMap<String, Mono>,
    release: Release,
    /// Since when a shard is behind the root, and has stayed at this revision.
    uncopied: BTreeMap<(ShardId, u64), Mono>,
}

impl Rounds {
    pub(super) fn new(machine: Machine) -> Self {
        let (reachable, release, uncopied) = Default::default();
        Self { machine, told: (0, Vec::new()), reachable, release, uncopied }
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

    fn reports(&self) -> Vec<Arc<ShardReport>> {
        self.machine.members().iter().map(Member::report).collect()
    }

    fn round(&mut self) {
        let (reports, parts) = (self.reports(), &self.machine.0);
        let leaders = Vec::from_iter(reports.iter().map(|report| report.status.leader));
        let version = self.machine.layout().map_or(0, |layout| layout.version);
        if std::mem::replace(&mut self.told, (version, leaders)) != self.told {
            parts.changes.send_replace(());
        }
        if reports.iter().all(|report| !report.status.loading) {
            parts.is_loading.set(false);
        }
        self.tell_members();
        if parts.is_draining.get() {
            return;
        }
        let end = |member: &Member| Some(format!("shard {}: {}", member.shard(), member.end()?));
        if let Some(why) = self.machine.members().iter().find_map(end) {
            parts.end.send_replace(Some(why));
            return;
        }
        let root = parts.root.status();
        self.release.round(&self.machine, &root.members, &reports);
        self.follow_root(&root.members, &reports);
        if !planted::is(Planted::LeadsStay) {
            self.spread_leads(&root, &reports);
        }
        self.watch_copies(&reports);
    }

    /// Only the machine that leads a shard keeps it up to date, so only that one can judge.
    fn watch_copies(&mut self, reports: &[Arc<ShardReport>]) {
        let parts = &self.machine.0;
        let (now, due) = (parts.env.clock.now(), parts.root.shared_revision());
        let all = self.machine.members().into_iter().zip(reports);
        let behind =
            all.filter(|(_, it)| it.status.role == Role::Leader && it.copied_revision < due);
        let behind = behind.map(|(member, report)| (member.shard(), report.copied_revision));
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

    /// Starts the next change of members in each shard that this machine leads.
    fn follow_root(&self, root: &[MemberStatus], reports: &[Arc<ShardReport>]) {
        for (member, report) in self.machine.members().iter().zip(reports) {
            let shard = Arc::clone(&report.status);
            if shard.role == Role::Leader && votes::next_step(root, &shard.members).is_some() {
                let work = change_members(self.machine.clone(), member.clone(), shard);
                self.change(member, work);
            }
        }
    }

    /// Hands one lead over, if this machine has too many.
    fn spread_leads(&mut self, root: &Status, reports: &[Arc<ShardReport>]) {
        let now = self.machine.0.env.clock.now();
        let alive = root.members.iter().filter(|machine| machine.alive);
        self.reachable = since(&self.reachable, alive.map(|machine| machine.id.clone()), now);
        let parts = &self.machine.0;
        if now < parts.next_transfer.get() || !parts.changing.borrow().is_empty() {
            return;
        }
        let is_steady =
            |name: &str| self.reachable.get(name).is_some_and(|at| now.since(*at) >= STEADY);
        let zone = root.policy.as_ref().and_then(|policy| policy.lead_in.as_ref());
        let is_in_zone =
            |name: &str| root.members.iter().any(|it| it.id == name && Some(&it.zone) == zone);
        let shards = Vec::from_iter(reports.iter().map(|report| leads::Shard::of(report)));
        let Some((at, to)) = leads::next_transfer(&root.id, &shards, is_steady, is_in_zone) else {
            return;
        };
        if let Some(member) = self.machine.members().get(at) {
            let work = ask_leader(
                member.clone(),
                AdminRequest::Transfer { to: Some(to.to_owned()) },
                None,
            );
            let machine = self.machine.clone();
            self.change(member, async move {
                let is_done = work.await;
                if !is_done {
                    machine.0.next_transfer.set(machine.0.env.clock.now() + FAILED_TRANSFER_PAUSE);
                }
                is_done
            });
        }
    }

    /// Runs `work`, which says whether it has succeeded, unless the shard is being changed already.
    fn change(&self, member: &Member, work: impl Future<Output = bool> + 'static) {
        let (machine, shard) = (self.machine.clone(), member.shard());
        if machine.0.changing.borrow().contains(&shard) {
            return;
        }
        machine.0.changing.borrow_mut().push(shard);
        self.machine.0.env.tasks.spawn(Box::pin(async move {
            // The next decision needs a report that shows the result.
            let pause = if work.await { REPORT_EVERY } else { FAILED_CHANGE_PAUSE };
            machine.0.env.clock.sleep(pause).await;
            machine.0.changing.borrow_mut().retain(|it| *it != shard);
        }));
    }
}

/// Since when each of `present` has been so, without a break.
pub(super) fn since<K: Ord>(
    before: &BTreeMap<K, Mono>,
    present: impl Iterator<Item = K>,
    now: Mono,
) -> BTreeMap<K, Mono> {
    present
        .map(|key| (before.get(&key).copied().unwrap_or(now), key))
        .map(|(at, key)| (key, at))
        .collect()
}

/// Takes the next step for a shard that had the status `shard`.
async fn change_members(machine: Machine, member: Member, shard: Arc<Status>) -> bool {
    // Order matters: a machine joins the root before it joins a shard. So if it is in `shard` and
    // not in a root that is current after that, it has left. A root that is behind can't tell.
    if !planted::is(Planted::RemovalOnStaleRoot) && machine.root().catch_up().await.is_err() {
        return false;
    }
    let root = machine.root().status().members;
    let Some((step, row)) = votes::next_step(&root, &shard.members) else { return true };
    ask_leader(member, step.request(row), Some(row.node)).await
}

/// Makes the request if the member still leads, and still has the member with the number `about`.
/// A request names a machine, and by now that name may be another machine's.
async fn ask_leader(member: Member, request: AdminRequest, about: Option<u64>) -> bool {
    let asking = member.ask(move |node| async move {
        let status = node.status();
        let is_there = about.is_none_or(|about| status.members.iter().any(|it| it.node == about));
        if status.role != Role::Leader || !is_there {
            return true;
        }
        let outcome = node.administer(request.clone()).await;
        let is_done = outcome == Ok(AdminReply::Done);
        if !is_done {
            tracing::debug!(?request, ?outcome, "a change of the shard has to wait");
        }
        is_done
    });
    asking.await.unwrap_or_default()
}
