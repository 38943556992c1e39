//! Starts, retires and deletes this node's shard members, as their [lifecycle](super::lifecycle)
//! requires.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use quorate_api::counters::add_counters;
use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::shards::ShardId;
use quorate_node::Config;
use quorate_node::shards::{delete, finish_deleting, shards_in};

use super::lifecycle::{Action, DesiredState, State, next_action};
use super::overview::ClusterOverview;
use super::{Inner, OperationKey, ShardHost, run_on};
use crate::member::Member;

/// The delay before retrying a member's request to leave its shard, or a failed directory deletion.
const RETRY_DELAY: Duration = Duration::from_secs(2);

impl ShardHost {
    /// Starts a member for each shard directory on disk, and resumes interrupted directory
    /// deletions.
    pub(super) fn start_members(&self) {
        let disk = self.0.env.disk.clone();
        let dir = self.root().data_dir();
        match shards_in(&*disk, &dir) {
            Ok(shards) => {
                for shard in shards {
                    self.start_member(shard, self.config_of(shard));
                }
            }
            Err(error) => {
                let why = format!("the shards in {} can't be listed: {error}", dir.display());
                self.0.failure.send_replace(Some(why));
            }
        }
        self.0.deletion_lane.submit(Box::new(move || {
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
        let Inner { env, root, members, lanes, neighbours, wakeup, changes, .. } = &*self.0;
        let member = Member::start(env, shard, config, lanes.clone(), wakeup.clone());
        let neighbours = neighbours.clone();
        let root_report = root.root_report();
        let hub = root.offer_hub();
        self.connections().mark_used(shard);
        member.spawn(move |_, node| {
            node.share_process(neighbours);
            node.use_hub(hub);
            node.follow_root(&root_report);
            Box::pin(async {})
        });
        members.borrow_mut().insert(shard, member);
        changes.send_replace(());
    }

    fn has_directory(&self, shard: ShardId) -> bool {
        self.0.members.borrow().contains_key(&shard) || self.0.stopping.borrow().contains(&shard)
    }

    /// Returns the number of shard directories on this node, including those that are being
    /// deleted.
    pub(super) fn directory_count(&self) -> usize {
        self.0.members.borrow().len() + self.0.stopping.borrow().len()
    }

    fn state_of(&self, overview: &ClusterOverview, shard: ShardId) -> State {
        match self.member(shard) {
            None if self.has_directory(shard) => State::Deleting,
            None => State::Absent,
            // Order matters: read `exit_reason` before `was_removed`. In the opposite order, a
            // member that is removed between the two reads would be treated as failed.
            Some(member) if member.exit_reason().is_some() => {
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
        // Order matters: read the member's state before its report, because the report is only a
        // placeholder until the member has left `State::Loading`.
        let state = self.state_of(overview, shard);
        let report = self.member(shard).map(|member| member.report());
        next_action(state, DesiredState::of(overview, shard, report.as_deref()))
    }

    /// Stops the member of `shard` with all its tasks, and deletes its directory.
    fn start_deletion(&self, shard: ShardId) {
        let Some(member) = self.0.members.borrow_mut().remove(&shard) else { return };
        add_counters(&mut self.0.former_counters.borrow_mut(), &member.status());
        let is_first_deletion = self.0.stopping.borrow_mut().insert(shard);
        assert!(is_first_deletion, "shard {shard} had a member while it was being deleted");
        self.0.changes.send_replace(());
        self.0.env.tasks.spawn(Box::pin(self.clone().delete(member)));
    }

    async fn delete(self, member: Member) {
        let env = &self.0.env;
        let shard = member.shard();
        // Order matters: stop the member before deleting its directory, because a running job could
        // recreate files.
        member.stop().await;
        let mut has_failed = false;
        loop {
            let disk = env.disk.clone();
            let dir = self.root().data_dir();
            match run_on(&*self.0.deletion_lane, move || delete(&*disk, &dir, shard)).await {
                Ok(()) => break,
                Err(_) if has_failed => {}
                Err(error) => {
                    has_failed = true;
                    tracing::warn!(%error, "shard {shard} can't be deleted; retrying");
                }
            }
            env.clock.sleep(RETRY_DELAY).await;
        }
        tracing::info!("shard {shard} has left this machine, and its directory is deleted");
        let was_stopping = self.0.stopping.borrow_mut().remove(&shard);
        assert!(was_stopping, "shard {shard} must stay reserved until its directory is deleted");
        self.0.changes.send_replace(());
    }
}

/// Starts the next lifecycle transition of every local shard member. Returns `Break` if a member
/// has failed and the process must exit.
pub(super) fn reconcile(machine: &ShardHost, overview: &ClusterOverview) -> ControlFlow<()> {
    let plan = overview.layout.split.as_ref();
    let mut shards = BTreeSet::from_iter(overview.shards().chain(plan.map(|plan| plan.child)));
    shards.extend(machine.0.members.borrow().keys());
    for shard in shards {
        let Some(action) = machine.next_action(overview, shard) else { continue };
        // `leave` stops an unregistered member just before deleting it. That stop must not be
        // treated as a failure that ends the process.
        let is_leaving = machine.0.operations.borrow().contains(&OperationKey::Leave(shard));
        match action {
            Action::Join if machine.directory_count() < MACHINE_SHARDS_MAX => {
                machine.spawn_exclusive(OperationKey::Join, join_missing_shards(machine.clone()));
            }
            Action::JoinSplit if let Some(plan) = plan => {
                machine.start_member(shard, machine.root().config_of_learner(plan));
            }
            Action::Leave | Action::Discard => {
                machine.spawn_exclusive(
                    OperationKey::Leave(shard),
                    leave_or_discard(machine.clone(), shard),
                );
            }
            // A node that was removed from the cluster keeps its data for a recovery.
            Action::Delete if !machine.root().was_removed() => machine.start_deletion(shard),
            Action::StopProcess if !is_leaving => {
                let why = machine
                    .member(shard)
                    .and_then(|member| member.exit_reason())
                    .unwrap_or_default();
                machine.0.failure.send_replace(Some(format!("shard {shard}: {why}")));
                return ControlFlow::Break(());
            }
            Action::Join | Action::JoinSplit | Action::Delete | Action::StopProcess => {}
        }
    }
    ControlFlow::Continue(())
}

/// Starts a member for each shard that this node should store but does not. Shards in which the
/// node should vote come first.
async fn join_missing_shards(machine: ShardHost) -> bool {
    // Read the layout linearizably. While the root group's log is being replayed, the local layout
    // can be an old version in which every node stores every shard.
    let Ok(overview) = machine.current_overview().await else { return false };
    let mut missing = Vec::from_iter(overview.shards());
    missing.retain(|shard| machine.next_action(&overview, *shard) == Some(Action::Join));
    missing.sort_by_key(|shard| overview.own_role(*shard));
    for shard in missing {
        if machine.directory_count() < MACHINE_SHARDS_MAX && !machine.0.is_draining.get() {
            machine.start_member(shard, machine.config_of(shard));
        }
    }
    true
}

/// Makes the local member leave `shard`, or discards the member of a cancelled split. Both actions
/// delete data, so the decision is checked again after a linearizable read of the root group.
async fn leave_or_discard(machine: ShardHost, shard: ShardId) -> bool {
    let Ok(overview) = machine.current_overview().await else { return false };
    match (machine.next_action(&overview, shard), machine.member(shard)) {
        (Some(Action::Leave), Some(member)) => leave(&machine, &member).await,
        (Some(Action::Discard), _) => {
            tracing::info!(shard = shard.0, "its split was given up");
            machine.start_deletion(shard);
        }
        _ => {}
    }
    true
}

/// Retires `member`, and asks its shard to remove it. Retirement is irreversible: if the shard is
/// assigned to this node again, the member still leaves, and a new member joins afterwards.
async fn leave(machine: &ShardHost, member: &Member) {
    if member.ask(|node| async move { node.close_if_waiting() }).await == Some(true) {
        return machine.start_deletion(member.shard());
    }
    member.retire().await;
    member.ask(|node| async move { node.drain_archive().await }).await;
    tracing::info!("the member of shard {} has retired, and asks to be removed", member.shard());
    while member.exit_reason().is_none()
        && member.ask(|node| async move { node.leave_shard().await }).await.is_some()
    {
        machine.0.env.clock.sleep(RETRY_DELAY).await;
    }
}
