//! Members come and go while the process runs. A machine fetches the shards that it should have,
//! and deletes a member only when its shard has let it go: the root's wish is not enough, because
//! the shard may still need its vote.

use std::time::Duration;

use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::placement::Wanted;
use quorate_api::shards::ShardId;
use quorate_node::Config;
use quorate_node::planted::{self, Planted};
use quorate_node::shards::{delete, finish_deleting, shards_in};

use super::facts::{Facts, has_or_gets_vote};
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

    /// Does nothing while `shard` has a member, or the directory of the last one is being deleted.
    pub(super) fn start_member(&self, shard: ShardId, config: Config) {
        if self.has_directory(shard) {
            return;
        }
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

    /// Ends the member of `shard` with all its tasks, and deletes its directory. The caller must
    /// know that its group needs nothing of it. This goes on even if the future is dropped.
    pub async fn stop_member(&self, shard: ShardId) {
        self.begin_to_stop(shard);
        let mut changes = self.changes();
        while self.0.stopping.borrow().contains(&shard) && changes.changed().await.is_ok() {}
    }

    pub(super) fn begin_to_stop(&self, shard: ShardId) {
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

/// Begins to fetch the shards that the machine lacks, and to leave those that it should not have.
pub(super) fn follow(machine: &Machine, facts: &Facts) {
    if next_to_fetch(machine, facts).is_some() {
        machine.begin(Work::Fetch, fetch(machine.clone()));
    }
    for member in machine.members().into_iter().filter(|it| should_leave(facts, it)) {
        machine.begin(Work::Leave(member.shard()), leave(machine.clone(), member));
    }
}

fn next_to_fetch(machine: &Machine, facts: &Facts) -> Option<ShardId> {
    let has_space = machine.directories() < MACHINE_SHARDS_MAX;
    let lacking = facts.shards().filter(|shard| has_space && !machine.has_directory(*shard));
    let first = lacking.filter_map(|shard| Some((facts.own(shard)?, shard))).min();
    first.filter(|(wanted, _)| *wanted != Wanted::Nothing).map(|(_, shard)| shard)
}

async fn fetch(machine: Machine) -> bool {
    // A root that replays its log passes through layouts in which every machine has every shard.
    let Ok(facts) = machine.current_facts().await else { return false };
    while let Some(shard) = next_to_fetch(&machine, &facts).filter(|_| !machine.0.is_draining.get())
    {
        machine.start_member(shard, machine.config_of(shard));
    }
    true
}

fn should_leave(facts: &Facts, member: &Member) -> bool {
    let (shard, name) = (member.shard(), &facts.root.id);
    if !facts.has_shard(shard) || facts.own(shard) != Some(Wanted::Nothing) || !member.is_open() {
        return false;
    }
    // A member that replays its log may not know of its vote yet.
    let row = facts.table.shards.get(&shard);
    let is_listed_as_voter = row.is_none_or(|row| row.member(name).is_some_and(has_or_gets_vote));
    let own = member.status();
    let votes = own.members.iter().any(|it| it.node == own.node && has_or_gets_vote(it));
    planted::is(Planted::DropsOnRootsWish)
        || !(is_listed_as_voter || votes || facts.is_coming(shard, name))
}

/// Once a member has retired it has to go, even if it is wanted again. A new one takes its place.
async fn leave(machine: Machine, member: Member) -> bool {
    let Ok(facts) = machine.current_facts().await else { return false };
    if !should_leave(&facts, &member) {
        return true;
    }
    if planted::is(Planted::DropsOnRootsWish)
        || member.ask(|node| async move { node.close_if_waiting() }).await == Some(true)
    {
        machine.begin_to_stop(member.shard());
        return true;
    }
    member.retire().await;
    member.ask(|node| async move { node.drain_archive().await }).await;
    tracing::info!("the member of shard {} has retired, and asks to be removed", member.shard());
    while member.end().is_none()
        && member.ask(|node| async move { node.leave_shard().await }).await.is_some()
    {
        machine.0.env.clock.sleep(RETRY).await;
    }
    true
}
