//! Holds the context that all components of a replica share: its identity, its Raft group, the
//! applied state, and the channels to peers, clients, worker threads and the node.
//!
//! The context depends on none of those components. Its public methods are the node's read-only
//! interface to the replica.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use quorate_api::Error;
use quorate_api::error::cause::Cause;
use quorate_api::shards::ShardId;
use quorate_consensus::peers::{ClusterId, LinkKind};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{
    Group, GroupId, GroupRole, Index, MembershipConfig, NodeId, SharedLog, Term,
};
use quorate_engine::BackgroundOps;
use quorate_env::{Env, Mono};
use quorate_keyspace::{Counters, Keyspace, WorkUnits};

use crate::context::availability::Availability;
use crate::context::disk_share::DiskSpaceAllocator;
use crate::context::effects::NodeEffectQueue;
use crate::context::jobs::{ContextJobResult, JobRunner};
use crate::context::lanes::WorkerThreads;
use crate::context::links::PeerLinks;
use crate::context::listeners::SubscriberCounts;
use crate::context::memory_share::{
    KeyspaceUsage, MemoryBudget, NodeMemoryUsage, NodeUsageCounters, StoredKeyKinds, UsageAndLimit,
};
use crate::context::observer::SimulationObserver;
use crate::context::relay::RelayQueues;
use crate::context::service::outage::OutageClock;
use crate::context::service::{OutageCause, ServiceState};
use crate::context::session::{ReplyHandle, SharedSession};
use crate::context::settings::Settings;
use crate::context::timestamp::TimestampClock;
use crate::encoding::frames::Frame;
use crate::encoding::members::Members;
use crate::encoding::shards::Layout;
use crate::encoding::taken_over::TakenOverCluster;
use crate::state::machine::{HELD_BYTES_MAX, StateMachine};

/// The data may exceed the memory limit by a reserve: the limit divided by this, and at least
/// `RESERVE_BYTES_MIN`. On a full disk the reserve is only that minimum, because deletions need the
/// free space.
const RESERVE_SHARE: u64 = 8;
pub(crate) const RESERVE_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// The context that all components of a replica share.
pub struct ReplicaContext {
    /// The ID of the replica's Raft group.
    pub(crate) id: GroupId,
    pub(crate) env: Env,
    /// Set only in the simulator.
    pub(crate) observer: Option<Rc<dyn SimulationObserver>>,
    pub(crate) settings: Settings,
    /// This node's member ID, or 0 if the node has not joined a cluster.
    pub(crate) node: NodeId,
    /// The cluster ID, or 0 if the node has not joined a cluster.
    pub(crate) cluster: ClusterId,
    pub(crate) name: String,
    /// A random number, chosen at startup. Request numbers begin at this value, so that none
    /// repeats after a restart. It also identifies this process in handshakes.
    pub(crate) epoch: u64,
    /// During a split: the new shard, if this replica is a learner that has yet to become its
    /// member.
    pub(crate) forks_into: Option<ShardId>,
    /// True once this node has compared wall clocks with the voters, and so knows if it may lead.
    pub(crate) knows_clocks: bool,
    /// The keyspace counters at the moment when a split made this replica a member of the new
    /// shard. The parent shard's replica already reports these counts.
    pub(crate) counted_for_parent: Counters,
    pub(crate) removal_progress: RemovalProgress,
    /// The smallest memory limit of all members; with shards, this replica's share of that limit.
    pub(crate) memory_limit: u64,
    /// The number of bytes by which the data may exceed the limit in [`UsageAndLimit`].
    pub(crate) memory_reserve: u64,
    /// The maximum bytes of old values that the keyspace views of pipelined reads may pin.
    pub(crate) views_bytes_max: u64,
    /// This replica's share of the node's memory. Only set in a sharded cluster.
    pub(crate) memory_share: Option<MemoryBudget>,
    pub(crate) key_kinds: StoredKeyKinds,
    pub(crate) disk_share: DiskSpaceAllocator,
    pub(crate) log: SharedLog,
    /// `None` while the node waits to be added to a cluster.
    pub(crate) group: Option<Group>,
    pub(crate) machine: StateMachine,
    /// The work that this event loop iteration did on state machines that have since been replaced.
    pub(crate) spent_before_swap: WorkUnits,
    pub(crate) timestamp: TimestampClock,
    /// The highest entry timestamp that a waiting read needs to be committed before it can report a
    /// key as expired, or 0 if no read needs one.
    pub(crate) timestamp_wanted_ms: u64,
    pub(crate) availability: Availability,
    pub(crate) service: ServiceState,
    pub(crate) outage: OutageClock,
    pub(crate) links: PeerLinks,
    pub(crate) relay: RelayQueues,
    /// The sessions whose commands wait for another service state.
    pub(crate) waiting: Vec<SharedSession>,
    /// The sessions with a command that waited for the session's earlier commands and may now
    /// start.
    pub(crate) released: Vec<SharedSession>,
    pub(crate) listeners: Rc<dyn SubscriberCounts>,
    pub(crate) jobs: JobRunner,
    pub(crate) lanes: Rc<WorkerThreads>,
    pub(crate) effects: NodeEffectQueue,
    /// Wakes the node's loop.
    pub(crate) waker: Option<Waker>,
}

/// Bookkeeping for the removal of members.
#[derive(Debug, Default)]
pub(crate) struct RemovalProgress {
    /// The commit index when the last membership change was applied. Removed members may know that
    /// entries up to this index are committed.
    pub(crate) others_know: Index,
    /// True if a removed member may have missed the entry that confirms its removal, for example
    /// through a restart, so the leader must propose another such entry.
    pub(crate) asked_again: bool,
    /// In the root group: the members that may be removed because no shard needs them.
    pub(crate) released: Vec<NodeId>,
}

impl std::fmt::Debug for ReplicaContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Local").field("node", &self.node).finish_non_exhaustive()
    }
}

impl ReplicaContext {
    /// The Raft instance, or `None` while the node waits to be added to a cluster.
    pub fn group(&self) -> Option<&Group> {
        self.group.as_ref()
    }

    /// The applied state.
    pub fn keyspace(&self) -> &Keyspace {
        self.machine.keyspace()
    }

    /// The index of the last applied entry.
    pub fn applied(&self) -> Index {
        self.machine.applied()
    }

    /// The voters and learners, as of the applied state.
    pub fn configuration(&self) -> &MembershipConfig {
        self.machine.configuration()
    }

    /// The random number, chosen at startup, that identifies this process in handshakes.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The smallest memory limit of all members; with shards, this replica's share of that limit.
    pub fn memory_limit(&self) -> u64 {
        self.memory_limit
    }

    /// The reason why the node has stopped, or `None` while it runs.
    pub fn stopped(&self) -> Option<&str> {
        self.availability.stopped.as_deref()
    }

    /// True if the node has stopped or is about to, so clients should use other nodes.
    pub fn is_ending(&self) -> bool {
        self.availability.is_draining || self.stopped().is_some()
    }

    /// Describes what this node is waiting for until it joins a cluster.
    pub fn waits_for(&self) -> &str {
        &self.availability.waits_for
    }

    /// True while the replica rejects all client commands.
    pub fn is_closed_to_clients(&self) -> bool {
        self.availability.closed_to_clients.is_some()
    }

    /// The reason why the replica rejects all client commands, if it does.
    pub fn why_closed_to_clients(&self) -> Option<&str> {
        self.availability.closed_to_clients.as_deref()
    }

    /// True if the leader must propose another empty entry to confirm the removal of members.
    pub fn wants_confirmation(&self) -> bool {
        self.removal_progress.asked_again
    }

    /// False until this node has applied all entries that were committed before it started or
    /// became a member, so keys of any age may be missing. Also false while it is a learner for a
    /// split.
    pub fn has_state(&self) -> bool {
        let (applied, members) = (self.applied(), self.configuration());
        // The first entry is the empty state that a cluster begins with.
        applied > Index(1)
            && self.forks_into.is_none()
            && self.group.as_ref().is_some_and(|group| applied >= group.committed_at_start())
            && (members.is_voter(self.node) || members.learners.contains(&self.node))
    }

    /// True while this replica is a learner for a split's new shard, and still follows the parent
    /// shard's log.
    pub fn is_forking(&self) -> bool {
        self.forks_into.is_some()
    }

    /// True if exactly one of this replica and `node` is a learner for a split's new shard. Two
    /// such members exchange only the messages that replicate entries and snapshots.
    #[inline]
    pub fn is_across(&self, node: NodeId) -> bool {
        self.members().is_forking(node) != self.is_forking()
    }

    /// True when this node's control link (the connection for small messages) to `node` is up.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.links.is_up(node, LinkKind::Control)
    }

    /// On the leader: sends all members the entry at `index` and its commit without waiting for the
    /// next heartbeat.
    pub(crate) fn tell_commit_to_all(&mut self, index: Index) {
        if self.is_elected() {
            let forking = self.members().forking().map(|(node, _)| node);
            for node in self.others().chain(forking).collect::<Vec<_>>() {
                self.links.owe_commit(node, index);
            }
        }
    }

    /// The number of bytes queued on the bulk link to `node`.
    pub fn queued_bytes(&self, node: NodeId) -> usize {
        self.links.queued_bytes(node)
    }

    /// True when this node's bulk link (the connection for entries and snapshots) to `node` is up.
    pub fn has_bulk_link(&self, node: NodeId) -> bool {
        self.links.is_up(node, LinkKind::Bulk)
    }

    /// Returns whether this node is the leader, or both its control and bulk links to the leader
    /// are up.
    pub fn is_connected_to_leader(&self) -> bool {
        let is_connected = |leader| self.is_reachable(leader) && self.has_bulk_link(leader);
        self.is_elected() || self.other_leader().is_some_and(is_connected)
    }

    /// The error for a command that has found no leader in time.
    pub fn no_leader(&self) -> Error {
        let reason: Cow<'static, str> = if self.is_waiting() {
            format!("this node is in no cluster yet: {}", self.waits_for()).into()
        } else if self.forks_into.is_some() {
            "this shard has not been split off yet".into()
        } else if self.other_leader().is_some_and(|it| self.is_reachable(it)) && !self.has_state() {
            "this node is still catching up with the leader".into()
        } else if self.service == ServiceState::Unavailable(OutageCause::MajorityFull) {
            "a majority of the voters is unreachable or has a full disk; free disk space, or \
             restart the missing voters"
                .into()
        } else if self.leader().is_some() {
            "the leader can't be reached from this node, or has no majority".into()
        } else if let Some(why) = self.availability.refused_by_others(self.group(), self.now()) {
            why.into()
        } else {
            "no leader is known; a majority of the voters may be unreachable".into()
        };
        Error::NotApplied { reason, hint: self.leader_addr() }
    }

    /// The client address of another leader, which errors include so that clients can retry there.
    fn leader_addr(&self) -> Option<String> {
        self.members().get(self.other_leader()?).map(|member| member.client_addr.clone())
    }

    /// This node's member ID, or 0 if the node has not joined a cluster.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The current and former members of the cluster.
    pub fn members(&self) -> &Members {
        self.machine.catalog().members()
    }

    /// The old clusters that this cluster has replaced through `quorate recover --take-over`.
    pub fn old_clusters(&self) -> &[TakenOverCluster] {
        self.machine.catalog().taken_over().by(self.cluster)
    }

    /// The display name of `node`. Before its first snapshot, a new member knows only member IDs.
    pub fn name_of(&self, node: NodeId) -> String {
        match self.members().get(node) {
            Some(row) if self.members().is_forking(node) => {
                format!("the new shard on {}", row.name)
            }
            Some(row) => row.name.clone(),
            None => format!("number {node}"),
        }
    }

    /// The current cluster format.
    pub fn format(&self) -> u64 {
        self.machine.catalog().format()
    }

    /// The group's election timeout.
    pub fn election_timeout(&self) -> Duration {
        self.settings.pace.election_timeout()
    }

    /// True if this node is the Raft leader. Unlike [`is_leading`](Self::is_leading), this does not
    /// require that the node has applied an entry of its term.
    pub fn is_elected(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.role() == GroupRole::Leader)
    }

    /// The monotonic time.
    pub fn now(&self) -> Mono {
        self.env.clock.now()
    }

    /// As [`ReplicaContext::now`], including the time that the machine has slept.
    pub fn boottime(&self) -> Mono {
        self.env.clock.boottime()
    }

    /// True if this node is the leader and has applied an entry of its own term. Before that, it
    /// knows neither the commit index nor the highest timestamp.
    pub fn is_leading(&self) -> bool {
        self.is_elected() && self.machine.applied_term() == self.term()
    }

    /// The leader, if it is known.
    pub fn leader(&self) -> Option<NodeId> {
        self.group.as_ref().and_then(Group::leader)
    }

    /// The current Raft term, or 0 if the node has not joined a cluster.
    pub fn term(&self) -> Term {
        self.group.as_ref().map_or(Term(0), Group::term)
    }

    /// True while this node is in no cluster.
    pub fn is_waiting(&self) -> bool {
        self.group.is_none() && self.availability.stopped.is_none()
    }

    /// This node's limit on the data size, for all of its shards together.
    pub fn own_memory_limit(&self) -> u64 {
        self.keyspace().data_limit(self.machine_memory_bytes())
    }

    /// The memory limit of the process.
    pub fn machine_memory_bytes(&self) -> u64 {
        self.settings.live.max_memory_bytes
    }

    /// The smallest memory limit of all nodes. With shards, `memory_limit` returns only this
    /// replica's share of that limit.
    pub fn smallest_memory_bytes(&self) -> u64 {
        self.memory_share.as_ref().map_or(self.memory_limit, |share| share.smallest_bytes)
    }

    /// True if `node` is a member of the root group and a shard may still need its vote. The node
    /// exits when the root group removes it, which would stall a shard with two voters permanently.
    pub fn is_needed_by_shards(&self, node: NodeId) -> bool {
        self.layout().is_some()
            && !planted::is(PlantedBug::RemovalIgnoresShards)
            && self.members().get(node).is_some()
            && !self.removal_progress.released.contains(&node)
    }

    /// The shard layout, if this is the root group of a sharded cluster.
    pub fn layout(&self) -> Option<&Arc<Layout>> {
        self.machine.catalog().layout()
    }

    /// The group's replicated metadata: its members, cluster format and shard record.
    pub fn catalog(&self) -> &crate::state::catalog::Catalog {
        self.machine.catalog()
    }

    /// The current latency of log writes.
    pub fn log_delay(&self) -> Duration {
        self.log.borrow().delay()
    }

    /// Returns the number of completed log writes, and the duration of the latest write.
    pub fn last_log_write(&self) -> (u64, Duration) {
        self.log.borrow().last_write()
    }

    /// Returns the error with which a follower rejects a request because its disk is full.
    pub fn no_space(&self, what: &str) -> Error {
        Error::NotApplied { reason: Cause::node_disk_full(what).into(), hint: self.leader_addr() }
    }

    /// Sends a frame for this group. Returns false if the link is down, or if the frame may not
    /// pass between a split learner and a member of the parent shard.
    pub fn send_frame(&self, to: NodeId, link: LinkKind, frame: &Frame) -> bool {
        let is_of_catching_up = || {
            matches!(
                frame,
                Frame::UsersAsk { .. } | Frame::UsersHave { .. } | Frame::Transfer { .. }
            ) || matches!(frame, Frame::TransferAsk { .. } | Frame::TransferAt { .. })
        };
        (!self.is_across(to) || is_of_catching_up()) && self.links.send_frame(to, link, frame)
    }

    /// Frees a large value on a worker thread.
    pub fn free(&self, garbage: Box<dyn Send>) {
        self.lanes.garbage.submit(Box::new(move || drop(garbage)));
    }
}

/// Methods for the replica's components, not for the node.
impl ReplicaContext {
    /// The Raft instance, unless the node has stopped.
    #[inline]
    pub(crate) fn running_group(&self) -> Option<&Group> {
        self.group().filter(|_| self.stopped().is_none())
    }

    /// Wakes the node's event loop for another iteration.
    pub(crate) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Delivers `answer` to `reply_handle`. If later commands of the session were waiting for this
    /// command, adds the session to `released` so that they can start.
    pub(crate) fn answer(&mut self, reply_handle: ReplyHandle, answer: quorate_api::Answer) {
        let index = self.machine.applied().0;
        self.released.extend(reply_handle.answer(answer, index));
    }

    pub(crate) fn answer_all(&mut self, reply_handles: Vec<ReplyHandle>, error: &Error) {
        for reply_handle in reply_handles {
            self.answer(reply_handle, Err(error.clone()));
        }
    }

    /// The time at which reads evaluate expiry: on the leader its clock, and on other members the
    /// timestamp of the last applied entry.
    pub(crate) fn now_ms(&mut self) -> u64 {
        let applied_ms = self.machine.keyspace().timestamp_ms();
        if self.is_leading() {
            self.timestamp.now_ms(&*self.env.clock).max(applied_ms)
        } else {
            applied_ms
        }
    }

    /// Requests that the leader commit an entry with a timestamp of at least `timestamp_ms`.
    pub(crate) fn want_timestamp(&mut self, timestamp_ms: u64) {
        if self.is_leading() {
            self.timestamp_wanted_ms = self.timestamp_wanted_ms.max(timestamp_ms);
        } else if let Some(leader) = self.leader() {
            self.send_frame(leader, LinkKind::Control, &Frame::TimestampRequest { timestamp_ms });
        }
    }

    pub(crate) fn ask_for_commits(&mut self) {
        if let Some(leader) = self.other_leader()
            && self.links.commits.asks_again(leader, self.env.clock.now())
        {
            self.send_frame(leader, LinkKind::Control, &Frame::Watching);
        }
    }

    /// Runs `job` on one of the reader threads.
    pub(crate) fn read_elsewhere<T: std::any::Any + Send>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) {
        self.jobs.run(self.lanes.reader(), job);
    }

    /// Starts the engine's due background work.
    pub(crate) fn start_engine_work(&mut self) {
        let Some(lanes) = &self.lanes.engine else { return };
        while let Some(work) = self.machine.background().and_then(BackgroundOps::take_work) {
            self.jobs.run(lanes.lane_for(&work), move || {
                work.run();
                ContextJobResult::EngineWorked
            });
        }
    }

    /// True if a read waits for an entry with a later timestamp than the last applied entry has.
    pub(crate) fn is_timestamp_wanted(&self) -> bool {
        self.timestamp_wanted_ms > self.keyspace().timestamp_ms()
    }

    /// The leader, if it is known and is another member.
    pub(crate) fn other_leader(&self) -> Option<NodeId> {
        self.leader().filter(|leader| *leader != self.node)
    }

    /// The current members other than this node.
    pub(crate) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.members().iter().map(|(node, _)| node).filter(|node| *node != self.node)
    }

    /// The memory that is left for a large result.
    pub(crate) fn spare_bytes(&self) -> u64 {
        let (keyspace, limit) = (self.keyspace(), self.settings.live.max_memory_bytes);
        let Some(share) = &self.memory_share else { return keyspace.spare_bytes(limit) };
        keyspace.spare_bytes(limit.saturating_sub(share.others_memory())).max(reserve(limit))
    }

    /// Makes the leader propose another empty entry that confirms member removals, if any member
    /// has left.
    pub(crate) fn dispel_doubts(&mut self) {
        self.removal_progress.asked_again |= self.members().has_leavers();
    }
}

/// Memory limits.
impl ReplicaContext {
    /// Recomputes this replica's limits from the smallest memory limit of all members.
    pub(crate) fn take_smallest_limit(&mut self, smallest_bytes: u64) {
        let views_bytes = (reserve(self.settings.live.max_memory_bytes) / 2).min(HELD_BYTES_MAX);
        self.views_bytes_max = self.settings.share.of_u64(views_bytes);
        let own_bytes = self.own_memory_limit();
        if let Some(share) = &mut self.memory_share {
            (share.smallest_bytes, share.machine_bytes) = (smallest_bytes, own_bytes);
            self.share_memory();
        } else {
            (self.memory_limit, self.memory_reserve) = (smallest_bytes, reserve(smallest_bytes));
        }
    }

    /// With shards: publishes this replica's memory use to the node's other replicas, and
    /// recomputes its limit from their memory use.
    #[inline]
    pub(crate) fn tell_neighbours(&mut self) {
        if self.memory_share.is_some() {
            self.share_memory();
        }
    }

    fn share_memory(&mut self) {
        let (is_leading, keyspace) = (self.is_leading(), self.machine.keyspace());
        let Some(share) = &mut self.memory_share else { return };
        let (used_bytes, own_bytes) = (keyspace.used_bytes(), keyspace.own_bytes());
        let (can_evict, policy) = (keyspace.can_evict(), keyspace.eviction_policy());
        let spares_keys =
            policy.is_volatile() || (policy.evicts() && !keyspace.caches().is_empty());
        let data = KeyspaceUsage { used_bytes, own_bytes, can_evict, spares_keys };
        share.resize_profile(|| keyspace.evictable_bytes());
        share.tell(data, keyspace.engine().stats().memory_bytes);
        let (evicts, whole) = (policy.evicts(), reserve(share.smallest_bytes));
        self.memory_limit = share.take_limit(evicts, is_leading);
        // Scale the reserve with this shard's limit: one shard may have most of the data, and while
        // its snapshot is written, the values that it evicts stay in memory.
        let part = self.settings.share.of_u64(whole).max(self.memory_limit / RESERVE_SHARE);
        self.memory_reserve = if evicts { part } else { whole };
        if evicts {
            self.evict_at_quota();
        }
    }

    /// The counters that all replicas on this node share, in a sharded cluster.
    pub fn neighbours(&self) -> Option<&NodeUsageCounters> {
        self.memory_share.as_ref().map(|share| &share.neighbours)
    }

    /// True until this replica has applied anything beyond the cluster's empty initial state.
    pub(crate) fn is_empty(&self) -> bool {
        self.applied() <= Index(1)
    }

    /// Counts the received `bytes` of a replica's first snapshot as used memory. Later snapshots
    /// are not counted, because they replace an existing state.
    pub(crate) fn count_arriving(&mut self, bytes: u64) {
        let counts = self.is_empty() && !self.keyspace().may_be_cold();
        let bytes = if counts { bytes } else { 0 };
        self.memory_share.iter_mut().for_each(|it| it.arriving_bytes = bytes);
    }

    /// With shards: this node's memory usage, to report to the leader. `None` while the replica has
    /// no data yet, because a shard must not reject writes for a node on which it may never fit.
    pub fn machine_load(&self) -> Option<NodeMemoryUsage> {
        self.memory_share.as_ref().filter(|_| !self.is_empty()).map(MemoryBudget::load)
    }

    /// True if this node's memory usage differs so much from its last report, `told`, that the
    /// leader would admit or reject the wrong writes.
    pub fn has_load_changed(&self, told: Option<NodeMemoryUsage>) -> bool {
        let (keyspace, load) = (self.keyspace(), self.machine_load());
        let told = told.unwrap_or(NodeMemoryUsage::unknown(u64::MAX));
        let evicts = keyspace.eviction_policy().evicts();
        load.is_some_and(|load| load.differs(told, keyspace.used_bytes(), evicts))
    }

    /// The data size and its limit. With shards, both refer to the fullest node, unless an eviction
    /// policy makes each shard evict within its own share.
    #[inline]
    pub(crate) fn level(&self) -> UsageAndLimit {
        let keyspace = self.keyspace();
        match &self.memory_share {
            Some(share) if !keyspace.eviction_policy().evicts() => {
                share.level(keyspace.used_bytes())
            }
            Some(share) => share.level_of_part(keyspace.own_bytes(), self.memory_limit),
            None => UsageAndLimit::own(keyspace.own_bytes(), self.memory_limit),
        }
    }

    /// True when the data exceeds the memory limit of the member that has the least memory for it.
    pub(crate) fn is_over_memory(&self) -> bool {
        let UsageAndLimit { used, limit, .. } = self.level();
        used > limit
    }

    /// True if this replica or another replica on this node can evict keys, or if the elements of
    /// evicted keys are still being freed.
    pub fn can_free_memory(&self) -> bool {
        let keyspace = self.keyspace();
        keyspace.eviction_policy().evicts()
            && (keyspace.can_evict()
                || keyspace.has_garbage()
                || self.memory_share.as_ref().is_some_and(|share| share.relies_on_neighbours))
    }

    /// True if open keyspace views (for snapshots and long reads) keep so many old values in memory
    /// that this node has exceeded its memory limit plus the reserve.
    pub fn holds_too_much(&self) -> bool {
        let (keyspace, own) = (self.keyspace(), self.settings.live.max_memory_bytes);
        let (UsageAndLimit { used, limit, .. }, beyond) = match self.memory_share {
            Some(_) => (self.level(), self.memory_reserve),
            None => (UsageAndLimit::own(keyspace.used_bytes(), own), reserve(own)),
        };
        keyspace.engine().stats().held_bytes > self.settings.share.of_u64(reserve(own))
            && used > keyspace.data_limit(limit).saturating_add(beyond)
    }
}

/// The number of bytes by which the data may exceed `limit`.
pub(crate) fn reserve(limit: u64) -> u64 {
    (limit / RESERVE_SHARE).max(RESERVE_BYTES_MIN)
}
