//! Starts, retires and deletes this node's shard members, as their [lifecycle](super::lifecycle)
//! requires.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_node::Config;
use quorate_node::shards::{delete, finish_deleting, shards_in};

use super::lifecycle::{Action, Demand, State, next_action};
use super::overview::ClusterOverview;
use super::{Machine, Parts, Work, run_on, status};
use crate::member::Member;

/// The pause before a member asks again to be removed, or a directory is deleted again.
const RETRY: Duration = Duration::from_secs(2);

impl Machine {
    /// Starts the members whose directories exist.
    pub(super) fn start_members(&self) {
        let (disk, dir) = (self.0.env.disk.clone(), self.root().data_dir());
        match shards_in(&*disk, &dir) {
            Ok(all) => all.into_iter().for_each(|it| self.start_member(it, self.config_of(it))),
            Err(error) => {
                let why = format!("the shards in {} can't be listed: {error}", dir.display());
                self.0.end.send_replace(Some(why));
            }
        }
        self.0.deleting.submit(Box::new(move || {
            if let Err(error) = finish_deleting(&*disk, &dir) {
                tracing::warn!(%error, "the files of a shard that has left can't be removed");
            }
        }));
    }

    fn config_of(&self, shard: ShardId) -> Config {
        self.root().config_of_shard(shard)
    }

    fn start_member(&self, shard: ShardId, config: Config) {
        assert!(!self.has_directory(shard), "shard {shard} would have two members on this node");
        let Parts { env, root, members, lanes, neighbours, news, changes, .. } = &*self.0;
        let member = Member::start(env, shard, config, lanes.clone(), news.clone());
        let (neighbours, of_root) = (neighbours.clone(), root.root_report());
        let hub = root.offer_hub();
        self.connections().note_member(shard);
        member.spawn(move |_, node| {
            node.share_process(neighbours);
            node.use_hub(hub);
            node.follow_root(&of_root);
            Box::pin(async {})
        });
        members.borrow_mut().insert(shard, member);
        changes.send_replace(());
    }

    fn has_directory(&self, shard: ShardId) -> bool {
        self.0.members.borrow().contains_key(&shard) || self.0.stopping.borrow().contains(&shard)
    }

    /// How many shards have a directory.
    pub(super) fn directories(&self) -> usize {
        self.0.members.borrow().len() + self.0.stopping.borrow().len()
    }

    fn state_of(&self, overview: &ClusterOverview, shard: ShardId) -> State {
        match self.member(shard) {
            None if self.has_directory(shard) => State::Deleting,
            None => State::Absent,
            // Order matters: the member's thread may end between the two reads.
            Some(member) if member.end().is_some() => {
                if member.was_removed() {
                    State::Removed
                } else {
                    State::Failed
                }
            }
            Some(member) if !member.is_open() => State::Loading,
            Some(member) if member.is_retiring() => State::Retiring,
            Some(member) => State::of_running(overview, shard, &member.report()),
        }
    }

    fn next_action(&self, overview: &ClusterOverview, shard: ShardId) -> Option<Action> {
        // Order matters: the report is a placeholder until the member has left `State::Loading`.
        let state = self.state_of(overview, shard);
        let report = self.member(shard).map(|member| member.report());
        next_action(state, Demand::of(overview, shard, report.as_deref()))
    }

    /// Stops the member of `shard` with all its tasks, and deletes its directory.
    fn begin_to_delete(&self, shard: ShardId) {
        let Some(member) = self.0.members.borrow_mut().remove(&shard) else { return };
        status::add_counters(&mut self.0.former.borrow_mut(), &member.status());
        self.0.stopping.borrow_mut().insert(shard);
        self.0.changes.send_replace(());
        self.0.env.tasks.spawn(Box::pin(self.clone().delete(member)));
    }

    async fn delete(self, member: Member) {
        let (env, shard) = (&self.0.env, member.shard());
        // Order matters: a job that still ran could make files again.
        member.stop().await;
        let mut has_failed = false;
        loop {
            let (disk, dir) = (env.disk.clone(), self.root().data_dir());
            match run_on(&*self.0.deleting, move || delete(&*disk, &dir, shard)).await {
                Ok(()) => break,
                Err(_) if std::mem::replace(&mut has_failed, true) => {}
                Err(error) => tracing::warn!(%error, "shard {shard} can't be deleted; retrying"),
            }
            env.clock.sleep(RETRY).await;
        }
        tracing::info!("shard {shard} has left this machine, and its directory is deleted");
        self.0.stopping.borrow_mut().remove(&shard);
        self.0.changes.send_replace(());
    }
}

/// Starts the due transition of every member. Breaks if a member has failed and the process ends.
pub(super) fn reconcile(machine: &Machine, overview: &ClusterOverview) -> ControlFlow<()> {
    let plan = overview.layout.split.as_ref();
    let mut shards = BTreeSet::from_iter(overview.shards().chain(plan.map(|plan| plan.child)));
    shards.extend(machine.0.members.borrow().keys());
    for shard in shards {
        let Some(action) = machine.next_action(overview, shard) else { continue };
        // `leave` stops an unregistered member just before it deletes the member.
        let is_leaving = machine.0.working.borrow().contains(&Work::Leave(shard));
        match action {
            Action::Join if machine.directories() < MACHINE_SHARDS_MAX => {
                machine.begin(Work::Fetch, fetch(machine.clone()));
            }
            Action::JoinSplit if let Some(plan) = plan => {
                machine.start_member(shard, machine.root().config_of_learner(plan));
            }
            Action::Leave | Action::Discard => {
                machine.begin(Work::Leave(shard), leave_or_discard(machine.clone(), shard));
            }
            // A node that was removed from the cluster keeps its data for a recovery.
            Action::Delete if !machine.root().was_removed() => machine.begin_to_delete(shard),
            Action::StopProcess if !is_leaving => {
                let why = machine.member(shard).and_then(|it| it.end()).unwrap_or_default();
                machine.0.end.send_replace(Some(format!("shard {shard}: {why}")));
                return ControlFlow::Break(());
            }
            Action::Join | Action::JoinSplit | Action::Delete | Action::StopProcess => {}
        }
    }
    ControlFlow::Continue(())
}

/// Starts the missing members, voters first.
async fn fetch(machine: Machine) -> bool {
    // A root that replays its log passes through layouts in which every machine has every shard.
    let Ok(overview) = machine.current_overview().await else { return false };
    let mut missing = Vec::from_iter(overview.shards());
    missing.retain(|shard| machine.next_action(&overview, *shard) == Some(Action::Join));
    missing.sort_by_key(|shard| overview.own(*shard));
    for shard in missing {
        if machine.directories() < MACHINE_SHARDS_MAX && !machine.0.is_draining.get() {
            machine.start_member(shard, machine.config_of(shard));
        }
    }
    true
}

/// Both actions lose data, so they are decided again after a linearizable read of the root.
async fn leave_or_discard(machine: Machine, shard: ShardId) -> bool {
    let Ok(overview) = machine.current_overview().await else { return false };
    match (machine.next_action(&overview, shard), machine.member(shard)) {
        (Some(Action::Leave), Some(member)) => leave(&machine, &member).await,
        (Some(Action::Discard), _) => {
            tracing::info!(shard = shard.0, "its split was given up");
            machine.begin_to_delete(shard);
        }
        _ => {}
    }
    true
}

/// Once a member has retired it has to go, even if it is wanted again. A new one takes its place.
async fn leave(machine: &Machine, member: &Member) {
    if member.ask(|node| async move { node.close_if_waiting() }).await == Some(true) {
        return machine.begin_to_delete(member.shard());
    }
    member.retire().await;
    member.ask(|node| async move { node.drain_archive().await }).await;
    tracing::info!("the member of shard {} has retired, and asks to be removed", member.shard());
    while member.end().is_none()
        && member.ask(|node| async move { node.leave_shard().await }).await.is_some()
    {
        machine.0.env.clock.sleep(RETRY).await;
    }
}
