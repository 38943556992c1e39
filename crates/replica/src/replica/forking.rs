//! Performs a replica's role in a shard split, either as a member of the parent group or as a
//! learner that forks into the new shard (`docs/design/shards.md`).

use bytes::Bytes;
use quorate_api::shards::ShardId;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{CommittedEntry, EntryBody, GroupError, Index, NodeId};

use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::encoding::frames::Frame;
use crate::encoding::split::{SPLIT_NOTE, ShardSplitPhase};
use crate::replica::Replica;

fn stop_for_fork(error: &GroupError) -> FatalError {
    FatalError(format!(
        "this replica failed to become a member of the new shard during a split: {error}"
    ))
}

impl ReplicaContext {
    fn stage(&self) -> Option<ShardSplitPhase> {
        self.catalog().split().map(|record| record.stage)
    }

    /// True if the last applied entry is the SPLIT step, in which the parent gives up the slots.
    pub fn has_just_split(&self) -> bool {
        matches!(self.stage(), Some(ShardSplitPhase::Made { at, .. }) if at == self.applied())
    }

    /// During a split: the index after which the log is retained, if disk space allows, for lagging
    /// learners of the new shard. Every member retains the log, because any member may become the
    /// leader.
    pub(crate) fn kept_for_split(&self) -> Option<Index> {
        let Some(ShardSplitPhase::Made { kept_after, .. }) = self.stage() else { return None };
        Some(kept_after)
    }

    /// True if a snapshot at `index` may be sent to `to`. A node that is, or may be, a learner for
    /// a split's new shard must only receive a state from before the SPLIT entry.
    pub(crate) fn may_send_state(&self, to: NodeId, index: Index) -> bool {
        let is_known = index <= self.applied();
        if !self.members().is_forking(to) {
            return is_known || self.members().get(to).is_some();
        }
        match self.stage() {
            Some(ShardSplitPhase::Made { at, .. }) => index < at,
            stage => stage == Some(ShardSplitPhase::Joining) && is_known,
        }
    }

    /// The numbers of expired and evicted keys, excluding those from before a split created this
    /// shard. The parent shard reports those keys.
    pub(crate) fn expired_and_evicted(&self) -> (u64, u64) {
        let all = self.keyspace().counters();
        let parents = if self.is_forking() { all } else { self.counted_for_parent };
        (all.expired.saturating_sub(parents.expired), all.evicted.saturating_sub(parents.evicted))
    }

    /// True if this split learner is not ready for the new shard's first election, because it is
    /// not connected to all planned learners or has not compared wall clocks.
    pub(crate) fn misses_learners(&self) -> bool {
        let is_linked =
            |node| node == self.node || (self.is_reachable(node) && self.has_bulk_link(node));
        let linked = self.members().forking().filter(|(node, _)| is_linked(*node));
        let planned = self.catalog().split().map(|record| record.plan.machines.len());
        planned != Some(linked.count()) || !self.knows_clocks
    }
}

impl Replica {
    /// Makes this replica a learner that a split will turn into a member of shard `child`, unless
    /// that has already happened. `None` makes it an ordinary member. Call this before
    /// [`Replica::join`].
    pub fn fork_into(&mut self, child: Option<ShardId>) {
        let own = self.catalog().ownership().map(|owner| owner.shard);
        self.local.forks_into = child.filter(|_| child != own);
    }

    /// Records whether this node has compared its wall clock with the other nodes' clocks.
    ///
    /// A split learner that joined the new shard before that comparison could not campaign, and the
    /// new shard would wait for an election timeout.
    pub fn set_knows_clocks(&mut self, knows: bool) {
        self.local.knows_clocks = knows;
    }

    /// Makes the newly started Raft instance of a split learner wait for the SPLIT entry.
    pub(crate) fn await_fork(&mut self) -> Result<(), FatalError> {
        let ReplicaContext { forks_into: Some(_), group: Some(group), .. } = &mut self.local else {
            return Ok(());
        };
        group.await_fork(Bytes::from_static(SPLIT_NOTE)).map_err(|error| stop_for_fork(&error))?;
        self.fork_if_due()
    }

    /// Advances a split after a configuration change or a snapshot was applied.
    pub(crate) fn follow_split(&mut self, may_have_split: bool) -> Result<(), FatalError> {
        if may_have_split {
            self.tickets().end_foreign_waits();
        }
        self.fork_if_due()?;
        self.update_role();
        Ok(())
    }

    /// In a split learner: appends the FORK entry once SPLIT is applied, and completes the fork
    /// once the state belongs to the new shard.
    fn fork_if_due(&mut self) -> Result<(), FatalError> {
        let now = self.now();
        let ReplicaContext { forks_into, group, machine, observer, node, .. } = &mut self.local;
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
        // A learner of a cancelled split may still receive entries, and must not fork.
        let record = catalog.split().filter(|_| catalog.members().is_forking(*node));
        let fork = group.term_at(machine.applied()).and_then(|term| machine.fork_entry(term));
        let (
            Some(record),
            Some(CommittedEntry { index, term, body: EntryBody::Change { change, .. } }),
        ) = (record, fork)
        else {
            return Ok(());
        };
        if let Some(observer) = observer {
            observer.forks(*node, record.plan.parent, machine.keyspace());
        }
        group.fork(index, term, &change).map_err(|error| stop_for_fork(&error))
    }

    /// On the parent's leader: asks the split learners to confirm when they have applied this
    /// node's applied index and could elect a leader. Their appends are briefly sent without
    /// batching. Caught-up members are asked too, because their nodes need a router before the root
    /// group applies SPLIT.
    pub fn ask_learners(&mut self) {
        let (now, index, on) = (self.now(), self.applied(), &mut self.local);
        let Some(group) = on.group() else { return };
        let mut asked = group.progress();
        asked.retain(|it| it.node != on.node && (on.is_across(it.node) || group.has_caught_up(it)));
        self.awaited_learners = asked.iter().map(|it| (it.node, index)).collect();
        for node in self.awaited_learners.keys().copied() {
            on.hurry(node, now);
            on.links.owe_commit(node, index);
            on.send_frame(node, LinkKind::Control, &Frame::UsersAsk { index });
        }
        on.wake();
    }

    /// True when all members that [`Replica::ask_learners`] asked have applied the requested index.
    pub fn have_learners_answered(&self) -> bool {
        self.awaited_learners.is_empty()
    }

    /// Records that member `from` has applied the entry at `index`.
    pub(crate) fn learner_has(&mut self, from: NodeId, index: Index) {
        self.awaited_learners.retain(|node, awaited| *node != from || *awaited > index);
    }
}
