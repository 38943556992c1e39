//! Performs a replica's role in a shard split, either as a member of the parent group or as a
//! learner that forks into the new shard (`docs/design/shards.md`).

use bytes::Bytes;
use quorate_api::shards::ShardId;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Body, Committed, GroupError, Index, NodeId};

use crate::effects::Stop;
use crate::frames::Frame;
use crate::local::Local;
use crate::replica::Replica;
use crate::split::{SPLIT_NOTE, Stage};

fn stop_for_fork(error: &GroupError) -> Stop {
    Stop(format!("this replica failed to become a member of the new shard during a split: {error}"))
}

impl Local {
    fn stage(&self) -> Option<Stage> {
        self.catalog().split().map(|record| record.stage)
    }

    /// True when SPLIT is the last entry that was applied.
    pub fn has_just_split(&self) -> bool {
        matches!(self.stage(), Some(Stage::Made { at, .. }) if at == self.applied())
    }

    /// The log after this entry is kept for a late learner, as far as there is space. Every member
    /// does so, because any may lead next.
    pub(crate) fn kept_for_split(&self) -> Option<Index> {
        let Some(Stage::Made { kept_after, .. }) = self.stage() else { return None };
        Some(kept_after)
    }

    /// True unless `to` may be the learner of a split, and the state at `index` too late for it.
    pub(crate) fn may_send_state(&self, to: NodeId, index: Index) -> bool {
        let is_known = index <= self.applied();
        if !self.members().is_forking(to) {
            return is_known || self.members().get(to).is_some();
        }
        match self.stage() {
            Some(Stage::Made { at, .. }) => index < at,
            stage => stage == Some(Stage::Joining) && is_known,
        }
    }

    /// The keys that have expired, and that were evicted, in this member's own group.
    pub(crate) fn expired_and_evicted(&self) -> (u64, u64) {
        let all = self.keyspace().counters();
        let parents = if self.is_forking() { all } else { self.counted_for_parent };
        (all.expired.saturating_sub(parents.expired), all.evicted.saturating_sub(parents.evicted))
    }

    /// True if this learner could not take part in the child's first election yet.
    pub(crate) fn misses_learners(&self) -> bool {
        let is_linked =
            |node| node == self.node || (self.is_reachable(node) && self.has_bulk_link(node));
        let linked = self.members().forking().filter(|(node, _)| is_linked(*node));
        let planned = self.catalog().split().map(|record| record.plan.machines.len());
        planned != Some(linked.count()) || !self.knows_clocks
    }
}

impl Replica {
    /// Makes this the learner of a split that becomes the shard `child`, unless it has forked
    /// already; `None`: an ordinary member. Must come before [`Replica::join`].
    pub fn fork_into(&mut self, child: Option<ShardId>) {
        let own = self.catalog().ownership().map(|owner| owner.shard);
        self.local.forks_into = child.filter(|_| child != own);
    }

    /// A learner that forked before it knew the others' clocks could ask for no votes, and the
    /// child's slots would wait for an election timeout.
    pub fn set_knows_clocks(&mut self, knows: bool) {
        self.local.knows_clocks = knows;
    }

    /// The group has just started.
    pub(crate) fn await_fork(&mut self) -> Result<(), Stop> {
        let Local { forks_into: Some(_), group: Some(group), .. } = &mut self.local else {
            return Ok(());
        };
        group.await_fork(Bytes::from_static(SPLIT_NOTE)).map_err(|error| stop_for_fork(&error))?;
        self.fork_if_due()
    }

    /// After a change of members, or a snapshot.
    pub(crate) fn follow_split(&mut self, may_have_split: bool) -> Result<(), Stop> {
        if may_have_split {
            self.tickets.end_foreign_waits(&mut self.local);
        }
        self.fork_if_due()
    }

    /// Appends FORK behind SPLIT, and ends the wait when the state is the child's.
    fn fork_if_due(&mut self) -> Result<(), Stop> {
        let now = self.now();
        let Local { forks_into, group, machine, observer, node, .. } = &mut self.local;
        let (Some(child), Some(group)) = (*forks_into, group) else { return Ok(()) };
        let catalog = machine.catalog();
        if catalog.ownership().is_some_and(|owner| owner.shard == child) {
            tracing::info!(
                index = machine.applied().0,
                "this learner has become a member of its shard"
            );
            *forks_into = None;
            group.forked(now);
            self.local.counted_for_parent = self.local.keyspace().counters();
            return Ok(());
        }
        // The learner of a plan that was cancelled may still get entries.
        let record = catalog.split().filter(|_| catalog.members().is_forking(*node));
        let fork = group.term_at(machine.applied()).and_then(|term| machine.fork_entry(term));
        let (Some(record), Some(Committed { index, term, body: Body::Change { change, .. } })) =
            (record, fork)
        else {
            return Ok(());
        };
        if let Some(observer) = observer {
            observer.forks(*node, record.plan.parent, machine.keyspace());
        }
        group.fork(index, term, &change).map_err(|error| stop_for_fork(&error))
    }

    /// On the parent's leader: asks the learners to say when they have applied all that is
    /// committed, and could elect a leader. For a while, no entry for them is held back. The
    /// members that keep up are asked, too: their machines must have a router before the root's
    /// SPLIT.
    pub fn ask_learners(&mut self) {
        let (now, index, on) = (self.now(), self.applied(), &mut self.local);
        let Some(group) = on.group() else { return };
        let mut asked = group.progress();
        asked.retain(|it| it.node != on.node && (on.is_across(it.node) || group.has_caught_up(it)));
        self.awaited_learners = asked.iter().map(|it| (it.node, index)).collect();
        for node in self.awaited_learners.keys().copied() {
            on.links.hurry(node, now, &mut on.group);
            on.links.owe_commit(node, index);
            on.send_frame(node, LinkKind::Control, &Frame::UsersAsk { index });
        }
        on.wake();
    }

    /// True when all have answered [`Replica::ask_learners`].
    pub fn have_learners_answered(&self) -> bool {
        self.awaited_learners.is_empty()
    }

    /// A member has applied the entry at `index`.
    pub(crate) fn learner_has(&mut self, from: NodeId, index: Index) {
        self.awaited_learners.retain(|node, awaited| *node != from || *awaited > index);
    }
}
