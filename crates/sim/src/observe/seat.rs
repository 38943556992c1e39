//! Routes the events that one member reports to the checks of the correct Raft group.
//!
//! After a split, the child shard's history starts with the parent's history. A state is therefore
//! compared within the group that the state's own catalog names. For a learner that the split
//! creates, that group is the parent until the FORK entry.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::rc::Rc;

use quorate_api::shards::ShardId;
use quorate_consensus::observer::{self, AppendedEntry, GroupObserver};
use quorate_consensus::{Index, MembershipConfig, NodeId, Term};
use quorate_keyspace::snapshot::export;
use quorate_keyspace::{Keyspace, WorkUnits};
use quorate_node::observer::{AppliedEntryId, Catalog, RoleState, SimulationObserver};
use quorate_node::shards::ShardSplitPhase;

use super::standing::ShardMetadata;
use super::{GroupChecks, HashFrequency, RunObserver};
use crate::check::following::RootConfig;
use crate::check::machine::StateDigest;
use crate::check::violation::Violation;
use crate::check::{ownership, splits};
use crate::coverage::RoleChange;
use crate::fault::TriggerPoint;
use crate::shards::name_of;
use crate::world::HostId;
use crate::world::rng::fold;

const CONTENT_EVERY: u64 = 16;
const LARGE_CONTENT_EVERY: u64 = 256;
/// A split or move step can trigger a fault only on a member that lags its group by at most this
/// many entries. A member that lags further is only replaying an old step.
const LAG_MAX: u64 = 8;

/// Passes one member's events to the checks. It records the host, because checks identify members
/// by node ID but faults target hosts.
#[derive(Debug)]
pub struct MemberObserver {
    host: HostId,
    /// The member's Raft group, or `None` in an unsharded cluster.
    group: Option<ShardId>,
    /// The initial number of shards. All other shards are created by splits.
    first_shards: u16,
    watch: Rc<RunObserver>,
    /// Whether this shard member started without a node ID and has not received one yet.
    pub(crate) lacks_number: Cell<bool>,
    /// What the member was doing after its last event loop iteration.
    activity: Cell<RoleState>,
    standing: RefCell<ShardMetadata>,
    /// The previous shard metadata, if the next reported state may have changed it.
    before: RefCell<Option<ShardMetadata>>,
}

fn content(state: &Keyspace) -> Option<u64> {
    let mut hash = 0;
    let mut take = |bytes: &[u8]| {
        hash = fold(hash, bytes);
        ControlFlow::Continue(())
    };
    export(&*state.view(), &mut take).ok()?;
    Some(hash)
}

impl MemberObserver {
    /// Creates the observer for a node of an unsharded cluster.
    pub fn new(host: HostId, watch: &Rc<RunObserver>) -> Self {
        let (lacks_number, activity, standing, before) = Default::default();
        let watch = Rc::clone(watch);
        Self { host, group: None, first_shards: 0, watch, lacks_number, activity, standing, before }
    }

    /// Creates the observer for a member of `group`, in a cluster that started with `first_shards`.
    pub fn of_group(
        host: HostId,
        group: ShardId,
        first_shards: u16,
        watch: &Rc<RunObserver>,
    ) -> Self {
        Self { group: Some(group), first_shards, ..Self::new(host, watch) }
    }

    fn own(&self) -> ShardId {
        self.group.unwrap_or_default()
    }

    fn is_bootstrapped(&self) -> bool {
        self.own().0 <= self.first_shards
    }

    /// Returns true unless the member's state still belongs to an ancestor shard.
    fn has_own_state(&self) -> bool {
        self.is_bootstrapped() || self.standing.borrow().group == self.group
    }

    /// Runs a check of this member's group.
    fn check(&self, check: impl FnOnce(&mut GroupChecks) -> Option<Violation>) {
        self.check_in(self.own(), check);
    }

    /// Runs a check of the group that this member's state belongs to.
    fn check_state(&self, check: impl FnOnce(&mut GroupChecks) -> Option<Violation>) {
        if let Some(group) = self.standing.borrow().group {
            self.check_in(group, check);
        }
    }

    fn check_in(&self, group: ShardId, check: impl FnOnce(&mut GroupChecks) -> Option<Violation>) {
        let groups = &mut *self.watch.groups.borrow_mut();
        let checks = groups.entry(group).or_default();
        // After an injected memory corruption, the members' states may diverge. The final reads
        // then check that all nodes agree again.
        checks.machines.may_diverge = self.watch.memory.was_corrupted();
        let Some(mut violation) = check(checks) else { return };
        if self.group.is_some() {
            violation.evidence = format!("{}: {}", name_of(group), violation.evidence);
        }
        self.watch.tell(violation);
    }

    /// In a sharded cluster, checks `state` if it is the newest that any member of its group has
    /// had.
    fn check_newest(&self, state: &Keyspace, looks_at_keys: bool) {
        let ShardMetadata { group, keys, stage, .. } = &*self.standing.borrow();
        let Some(group) = self.group.and(*group) else { return };
        self.check_in(group, |checks| {
            if state.applied() <= checks.newest {
                return None;
            }
            (checks.newest, checks.copied) = (state.applied(), Some(RootConfig::of(state)));
            let had_foreign = std::mem::replace(&mut checks.has_foreign, state.has_foreign());
            let looks = looks_at_keys || (had_foreign && !checks.has_foreign);
            let serves = *stage != Some(ShardSplitPhase::Forked { at: Index(state.applied()) });
            let twice = serves.then(|| self.watch.owners.borrow_mut().see(group, keys));
            twice.flatten().or_else(|| looks.then(|| ownership::check(keys, state))?)
        });
    }

    /// In a sharded cluster, records the split or move step that the entry at `index` represents.
    fn note_step(&self, index: Index, before: Option<&ShardMetadata>) {
        let now = &*self.standing.borrow();
        let begins =
            matches!(now.stage, Some(ShardSplitPhase::Forked { at }) if at.next() == index);
        let moment =
            begins.then_some(TriggerPoint::ChildCommits).or_else(|| now.moment_since(before?));
        let Some((moment, group)) = moment.zip(self.group.and(now.group)) else { return };
        if now.stage == Some(ShardSplitPhase::Cancelled)
            && before.is_some_and(ShardMetadata::is_made)
        {
            self.watch.adopted.set(Some(group));
        }
        let newest = self.watch.groups.borrow().get(&group).map_or(0, |checks| checks.newest);
        if index.0 + LAG_MAX >= newest {
            self.note(moment);
        }
    }

    /// Counts `change` if `state` is a leader state.
    fn count_role_change(&self, state: RoleState, change: RoleChange) {
        if RoleChange::LEADER_STATES.contains(&state) {
            *self.watch.role_changes.borrow_mut().entry(change.branch(state)).or_default() += 1;
        }
    }

    fn note(&self, moment: TriggerPoint) {
        self.watch.moments.borrow_mut().push((self.host, moment));
    }
}

impl GroupObserver for MemberObserver {
    fn voted(&self, node: NodeId, term: Term, candidate: NodeId) {
        self.check(|checks| checks.elections.voted(node, term, candidate));
    }

    fn elected(&self, node: NodeId, term: Term, term_at: &dyn Fn(Index) -> Option<Term>) {
        self.watch.has_election.set(true);
        self.check(|checks| checks.elections.elected(node, term));
        self.check(|checks| checks.committed.elected(node, term, term_at));
    }

    fn appended(&self, _: NodeId, entry: AppendedEntry) {
        // While the member's state belongs to an ancestor shard, the entry may belong to any
        // ancestor. Such an entry is compared only when it is applied.
        if self.has_own_state() {
            self.check(|checks| checks.logs.appended(entry));
        }
    }

    fn at(&self, _: NodeId, moment: observer::FaultInjectionPoint) {
        if moment == observer::FaultInjectionPoint::HandsOver {
            self.count_role_change(self.activity.get(), RoleChange::HandsOver);
        }
        self.note(moment.into());
    }
}

impl SimulationObserver for MemberObserver {
    fn has_catalog(&self, _: NodeId, catalog: &Catalog, configuration: &MembershipConfig) {
        self.watch.most_voters.update(|most| most.max(configuration.voters.len()));
        if let Some(shard) = self.group.filter(|group| *group != ShardId::ROOT) {
            self.watch.removals.borrow_mut().see_swap(shard, configuration);
        }
        if self.group == Some(ShardId::ROOT) {
            let layouts =
                catalog.layout().cloned().into_iter().chain(self.watch.applied_layout.take());
            self.watch.applied_layout.replace(layouts.max_by_key(|layout| layout.version));
        }
        let now = ShardMetadata::of((self.own(), self.first_shards), catalog, configuration);
        let split = matches!(now.stage, Some(ShardSplitPhase::Forked { .. })).then_some(now.split);
        self.before.replace(Some(self.standing.replace(now)));
        self.check_state(|checks| {
            // The ID of an abandoned child shard is reused for the next child, so reset its checks.
            if checks.made_by.is_some() && split > checks.made_by {
                *checks = GroupChecks::default();
            }
            checks.made_by = checks.made_by.max(split);
            None
        });
    }

    fn stood(&self, node: NodeId, state: &Keyspace) {
        let held = StateDigest { digest: state.digest(), content: content(state) };
        let (index, is_own) = (Index(state.applied()), self.has_own_state());
        self.watch.installs.borrow_mut().push(self.host);
        self.before.take();
        // Skip shards created by splits: a learner gets its node ID from the parent, and the next
        // plan may assign a different one.
        if self.is_bootstrapped() {
            self.check(|checks| match self.lacks_number.take() {
                true => checks.numbers.begins(node),
                false => checks.numbers.goes_on(node),
            });
        }
        self.check_state(|checks| match is_own {
            true => checks.machines.stood(node, index, held),
            false => checks.machines.compare(node, index, held),
        });
        self.check_newest(state, true);
    }

    fn forks(&self, node: NodeId, parent: ShardId, state: &Keyspace) {
        let held = StateDigest { digest: state.digest(), content: content(state) };
        let (index, stage) = (state.applied(), self.standing.borrow().stage);
        self.check_in(parent, |checks| checks.machines.compare(node, Index(index), held));
        self.check(|_| splits::fork(stage, index));
        self.note(TriggerPoint::Forks);
    }

    fn leased(&self, _: NodeId) {
        self.watch.leased.set(self.watch.leased.get() + 1);
    }

    fn is_doing(&self, _: NodeId, activity: RoleState) {
        let before = self.activity.replace(activity);
        match activity {
            _ if activity == before => {}
            RoleState::Leaderless => self.count_role_change(before, RoleChange::LosesLeader),
            RoleState::Following => self.count_role_change(before, RoleChange::Follows),
            RoleState::Idle => {}
            RoleState::Replicating => self.note(TriggerPoint::Replicates),
            RoleState::Trial => self.note(TriggerPoint::RunsTrial),
            RoleState::Draft => self.note(TriggerPoint::HoldsDraft),
        }
    }

    fn turned(&self, node: NodeId, spent: WorkUnits) {
        self.watch.most_excess.update(|most| most.max(spent.excess));
        if let Some(violation) = crate::check::turns::check(node, spent) {
            self.check(|_| Some(violation));
        }
    }

    fn applied(&self, node: NodeId, entry: AppliedEntryId, state: &Keyspace) {
        let (AppliedEntryId { index, term, known_in }, before) = (entry, self.before.take());
        let (now, is_own) = (self.standing.borrow().stage, self.has_own_state());
        let has_forked = now == Some(ShardSplitPhase::Forked { at: index });
        let is_split = matches!(now, Some(ShardSplitPhase::Made { at, .. }) if at == index);
        let looks = match self.watch.hashing.get() {
            HashFrequency::Never => false,
            _ if is_split || has_forked => true,
            HashFrequency::Rarely => index.0.is_multiple_of(LARGE_CONTENT_EVERY),
            HashFrequency::Sometimes => index.0.is_multiple_of(CONTENT_EVERY),
            HashFrequency::Always => true,
        };
        let content = if looks { content(state) } else { None };
        let held = StateDigest { digest: state.digest(), content };
        self.check_state(|checks| {
            if !is_own {
                return checks.machines.inherited(node, index, term, held);
            }
            checks.committed.applied(index, term, known_in);
            match has_forked {
                true => checks.machines.stood(node, index, held),
                false => checks.machines.applied(node, index, term, held),
            }
        });
        self.check_newest(state, looks);
        self.note_step(index, before.as_ref());
    }
}
