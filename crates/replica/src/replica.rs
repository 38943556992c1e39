//! Defines the replica, this node's copy of one Raft group's state. A replica accepts commands,
//! replicates them through the log, and applies committed entries.
//!
//! A replica has a member ID, a log, worker threads, and links to other members. It does not manage
//! the links, and is unaware of the rest of the node. It returns work that concerns more than its
//! own state to the node through a [`NodeEffectQueue`]. The node inspects the replica through
//! [`ReplicaContext`], and controls it through [`requests`].
//!
//! Components hold no reference to the replica, so a method's arguments show which other components
//! it reads or modifies. The replica's own methods pass commands, ticks, frames and entries between
//! the components.

mod admit;
mod apply;
mod assess;
pub(crate) mod beginning;
mod dispatch;
pub mod divergence;
mod excerpt;
mod figures;
pub(crate) mod follow;
mod forking;
mod messages;
pub(crate) mod rehearsals;
mod relaying;
mod reports;
mod requests;
mod role;
mod slot_checks;
pub(crate) mod timings;
mod upkeep;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;

use quorate_api::functions::RunningFunction;
use quorate_api::{Args, Error, Spec};
use quorate_consensus::log::HardState;
use quorate_consensus::peers::ClusterId;
use quorate_consensus::snapshot::SnapshotStore;
use quorate_consensus::{
    GroupId, GroupOutput, Index, NodeId, Pace, PossiblyLostEntry, SharedLog, SnapshotMetadata,
};
use quorate_env::Env;
use quorate_keyspace::WorkUnits;

use crate::commands::apply::queue::ApplyQueue;
use crate::commands::propose::free_space::DataLimitTracker;
use crate::commands::read::reads::ReadQueues;
use crate::commands::scripts::ScriptRuntime;
use crate::commands::tickets::clients::BlockedClients;
use crate::commands::users::AclChangeTracker;
use crate::commands::write::batch::PendingWrites;
use crate::commands::write::cleaning::{BackgroundBudget, CleanupScheduler};
use crate::commands::write::eviction::Evictor;
use crate::commands::write::staging::StagingQueue;
use crate::context::admission::AdmissionControl;
use crate::context::availability::Availability;
use crate::context::disk_share::{DiskSpaceAllocator, DiskUsage};
use crate::context::divergence::{DivergenceDetector, DivergenceVerdict};
use crate::context::effects::NodeEffectQueue;
use crate::context::jobs::JobRunner;
use crate::context::lanes::WorkerThreads;
use crate::context::links::PeerLinks;
use crate::context::listeners::SubscriberCounts;
use crate::context::local::{RemovalProgress, ReplicaContext};
use crate::context::memory_share::StoredKeyKinds;
use crate::context::relay::RelayQueues;
use crate::context::service::ServiceState;
use crate::context::service::outage::OutageClock;
use crate::context::settings::Settings;
use crate::context::timestamp::TimestampClock;
use crate::replica::role::Role;
use crate::replica::timings::EntryLatencies;
use crate::state::machine::StateMachine;
use crate::storage::defragmentation::DefragScheduler;
use crate::storage::scrub::Scrubber;
use crate::storage::snapshots::PersistenceMode;
use crate::storage::snapshots::catching_up::CatchUpTracker;
use crate::storage::snapshots::receiving::SnapshotReceiver;
use crate::storage::snapshots::sending::SnapshotSender;

/// This node's copy of one Raft group: its Raft instance, its state machine, and the components
/// that move commands between them.
pub struct Replica {
    pub(crate) local: ReplicaContext,
    pub(crate) role: Role,
    pub(crate) admission: AdmissionControl,
    pub(crate) writes: PendingWrites,
    pub(crate) reads: ReadQueues,
    pub(crate) apply_queue: ApplyQueue,
    pub(crate) scripts: ScriptRuntime,
    pub(crate) staging: StagingQueue,
    pub(crate) blocked: BlockedClients,
    pub(crate) cleanup: CleanupScheduler,
    pub(crate) freeing: BackgroundBudget,
    pub(crate) defragmentation: DefragScheduler,
    pub(crate) limit: DataLimitTracker,
    pub(crate) eviction: Evictor,
    pub(crate) durability: PersistenceMode,
    pub(crate) sender: SnapshotSender,
    pub(crate) receiver: SnapshotReceiver,
    pub(crate) catching_up: CatchUpTracker,
    pub(crate) scrub: Scrubber,
    pub(crate) users: AclChangeTracker,
    pub(crate) divergence: DivergenceDetector,
    pub(crate) timings: EntryLatencies,
    /// The output of Raft that the replica has not processed yet.
    pub(crate) out: GroupOutput,
    /// The last log index at startup. Entries up to this index may have been applied before the
    /// restart, so they emit no keyspace events and do not count as writes. The index falls if a
    /// leader replaces some of these entries.
    pub(crate) told_to: Index,
    /// The node has asked to be notified of each applied entry from this index on.
    pub(crate) awaited: Option<Index>,
    /// During a split: the index that each member has yet to confirm as applied.
    pub(crate) awaited_learners: BTreeMap<NodeId, Index>,
    /// The number of open client sessions.
    pub(crate) clients: usize,
    /// True if, at the last tick, the other reachable voters did not form a quorum.
    pub(crate) is_needed_for_quorum: bool,
    /// Raft's hard state at startup, and the highest entry that log recovery may have truncated.
    pub(crate) found_state: (HardState, Option<PossiblyLostEntry>),
    pub(crate) found_snapshot: Option<SnapshotMetadata>,
}

impl Deref for Replica {
    type Target = ReplicaContext;

    fn deref(&self) -> &ReplicaContext {
        &self.local
    }
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.local.fmt(f)
    }
}

/// Everything that a replica needs to start.
pub struct ReplicaInit {
    /// The ID of the replica's Raft group.
    pub id: GroupId,
    /// The replica's settings.
    pub settings: Settings,
    /// The cluster ID, or 0 if the node has not joined a cluster.
    pub cluster: ClusterId,
    /// The node's member ID, or 0 if the node has not joined a cluster.
    pub node: NodeId,
    /// The name of the node.
    pub name: String,
    /// Describes what the node is waiting for until it joins a cluster.
    pub waits_for: String,
    /// The Pub/Sub subscriber counts, for scripts.
    pub listeners: Rc<dyn SubscriberCounts>,
    /// The log, which all groups of a node share.
    pub log: SharedLog,
    /// The worker threads, which all groups of a node share.
    pub lanes: Rc<WorkerThreads>,
    /// Raft's hard state, as found in the log.
    pub hard_state: HardState,
    /// The highest entry that log recovery may have truncated, if any.
    pub doubt: Option<PossiblyLostEntry>,
    /// The state machine.
    pub machine: StateMachine,
    /// The log position of the state in `machine`, or `None` if that state is empty.
    pub mark: Option<SnapshotMetadata>,
    /// Where snapshots are kept.
    pub store: SnapshotStore,
    /// The size of the newest snapshot file.
    pub snapshot_bytes: u64,
    /// The replica's share of the disk space.
    pub volume: DiskUsage,
    /// The result of the divergence check, if an earlier run saved one.
    pub verdict: Option<DivergenceVerdict>,
}

impl std::fmt::Debug for ReplicaInit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Start").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Replica {
    /// Creates a replica. It does not take part in Raft until [`Replica::join`] is called.
    #[expect(clippy::too_many_lines, reason = "one line for each component")]
    pub fn new(env: &Env, start: ReplicaInit, jobs: JobRunner) -> Self {
        let ReplicaInit { id, settings, cluster, node, name, log, lanes, machine, .. } = start;
        let (now, told_to) = (env.clock.now(), log.borrow().last_index(id));
        let engine = machine.keyspace().engine();
        let durability = PersistenceMode::new(engine, start.store.clone(), start.snapshot_bytes);
        let local = ReplicaContext {
            id,
            env: env.clone(),
            observer: None,
            settings,
            node,
            cluster,
            name,
            epoch: 0,
            forks_into: None,
            knows_clocks: false,
            counted_for_parent: quorate_keyspace::Counters::default(),
            removal_progress: RemovalProgress::default(),
            memory_limit: 0,
            memory_reserve: 0,
            views_bytes_max: 0,
            memory_share: None,
            key_kinds: StoredKeyKinds::default(),
            disk_share: DiskSpaceAllocator::new(start.volume, engine.stats().disk_bytes, now),
            log,
            group: None,
            machine,
            spent_before_swap: WorkUnits::default(),
            timestamp: TimestampClock::default(),
            timestamp_wanted_ms: 0,
            availability: Availability::new(start.waits_for, now),
            service: ServiceState::Delayed,
            outage: OutageClock::default(),
            links: PeerLinks::new(id),
            relay: RelayQueues::default(),
            waiting: Vec::new(),
            released: Vec::new(),
            listeners: start.listeners,
            jobs,
            lanes,
            effects: NodeEffectQueue::default(),
            waker: None,
        };
        Self {
            admission: AdmissionControl::default(),
            writes: PendingWrites::default(),
            role: Role::Leaderless,
            reads: ReadQueues::default(),
            apply_queue: ApplyQueue::new(local.settings.share),
            scripts: ScriptRuntime::default(),
            staging: StagingQueue::default(),
            blocked: BlockedClients::new(&local.settings.buffers),

            cleanup: CleanupScheduler::new(local.keyspace().may_be_cold()),
            freeing: BackgroundBudget::for_freeing(),
            defragmentation: DefragScheduler::default(),
            limit: DataLimitTracker::default(),
            eviction: Evictor::default(),
            durability,
            sender: SnapshotSender::default(),
            receiver: SnapshotReceiver::new(&local, start.store),
            catching_up: CatchUpTracker::default(),
            scrub: Scrubber::default(),
            users: AclChangeTracker::default(),
            divergence: DivergenceDetector::new(start.verdict),
            timings: EntryLatencies::default(),
            out: GroupOutput::default(),
            told_to,
            awaited: None,
            awaited_learners: BTreeMap::new(),
            clients: 0,
            is_needed_for_quorum: true,
            found_state: (start.hard_state, start.doubt),
            found_snapshot: start.mark,
            local,
        }
    }

    /// True if the command calls a script or function that this node knows to be `no-writes`.
    pub fn is_read_only_script(&self, spec: &Spec, args: Args<'_>) -> bool {
        crate::commands::scripts::is_read_only(self.keyspace(), spec, args)
    }

    /// Reports the commands that scripts call to `tap`, which observes the node's traffic.
    pub fn set_tap(&mut self, tap: quorate_api::traffic::TrafficTap) {
        self.scripts.shared.tap = tap;
    }

    /// The longest-running function on this node's worker threads.
    pub fn running_function(&self) -> Option<RunningFunction> {
        self.scripts.shared.running.oldest(self.local.env.clock.wall_us())
    }

    /// The timing parameters of the Raft group.
    pub fn pace(&self) -> Pace {
        self.settings.pace
    }

    /// True when no client waits for a write or is blocked.
    pub fn is_idle(&self) -> bool {
        !self.writes.has_open()
            && self.admission.turns.is_empty()
            && !self.has_leader_work()
            && self.writes.in_flight.is_empty()
            && self.local.waiting.is_empty()
            && self.blocked.is_empty()
            && self.staging.is_idle()
    }

    /// Ends an event loop iteration. Returns true if its budget was used up, so work may remain.
    /// `besides` returns the node's own work, which is added to the total for the observer.
    pub fn end_turn(&mut self, besides: impl FnOnce() -> WorkUnits) -> bool {
        let was_spent = self.tickets().catch_up() || self.is_turn_spent();
        self.local.note_spent();
        let mut spent = std::mem::take(&mut self.local.spent_before_swap);
        if let Some(observer) = &self.local.observer {
            spent += besides();
            observer.turned(self.local.node, spent);
            observer.is_doing(self.local.node, self.activity());
        }
        was_spent
    }

    /// True while scripts of this node's clients may have Pub/Sub messages that will be published
    /// when their log entry is applied.
    pub fn has_unpublished(&self) -> bool {
        self.writes.in_flight.has_messages()
    }

    /// Fails all waiting commands: with `stopped` if they were certainly not proposed, otherwise
    /// with `unknown`.
    pub fn end(&mut self, reason: String, stopped: &Error, unknown: &Error) {
        self.change_role(Role::Leaderless);
        self.tickets().fail_all(stopped, unknown);
        let on = &mut self.local;
        self.admission.refuse_all(stopped);
        self.writes.fail_queued(on, stopped);
        self.writes.in_flight.give_up(on, unknown.reason());
        on.abandon_renewals(unknown.reason());
        self.staging.fail_all(on, stopped, unknown);
        self.users.end(on);
        // An unfinished read has changed nothing, so its outcome is never unknown.
        self.reads.fail_all(on, stopped);
        on.fail_waiting(stopped);
        on.availability.stopped = Some(reason);
    }
}

#[cfg(test)]
mod tests;
