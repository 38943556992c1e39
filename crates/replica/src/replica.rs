//! Defines the replica, this node's copy of one Raft group's state. A replica accepts commands,
//! replicates them through the log, and applies committed entries.
//!
//! A replica has a member ID, a log, worker threads, and links to other members. It does not manage
//! the links, and is unaware of the rest of the node. It returns work that concerns more than its
//! own state to the node as [`Effects`]. The node inspects the replica through [`Local`], and
//! controls it through [`requests`].
//!
//! Components hold no reference to the replica, so a method's arguments show which other components
//! it reads or modifies. The replica's own methods pass commands, ticks, frames and entries between
//! the components.

mod messages;
mod requests;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;

use quorate_api::functions::Running;
use quorate_api::{Args, Error, Spec};
use quorate_consensus::log::HardState;
use quorate_consensus::peers::ClusterId;
use quorate_consensus::snapshot::SnapshotStore;
use quorate_consensus::{Doubted, GroupId, Index, NodeId, Output, Pace, SharedLog, SnapshotMark};
use quorate_env::Env;
use quorate_keyspace::Spent;

use crate::admission::Admission;
use crate::apply::machine::Machine;
use crate::apply::queue::ApplyQueue;
use crate::availability::Availability;
use crate::defragmentation::Defragmentation;
use crate::divergence::state::{Divergence, Verdict};
use crate::effects::Effects;
use crate::jobs::Jobs;
use crate::lanes::Lanes;
use crate::links::Links;
use crate::listeners::Listeners;
use crate::local::{Local, Removals};
use crate::memory_share::KeyKinds;
use crate::propose::draft::Draft;
use crate::propose::free_space::DataLimit;
use crate::read::reads::Reads;
use crate::scripts::Scripts;
use crate::scrub::Scrub;
use crate::settings::Settings;
use crate::snapshots::Durability;
use crate::snapshots::catching_up::CatchingUp;
use crate::snapshots::disk_share::{DiskShare, Measured};
use crate::snapshots::receiving::SnapshotReceiver;
use crate::snapshots::sending::SnapshotSender;
use crate::tickets::Tickets;
use crate::timestamp::TimestampClock;
use crate::timings::Timings;
use crate::users::UserChanges;
use crate::write::batch::Writes;
use crate::write::cleaning::{Allowance, CleanupPace};
use crate::write::eviction::Eviction;
use crate::write::staging::Staging;

/// This node's copy of one Raft group: its Raft instance, its state machine, and the components
/// that move commands between them.
pub struct Replica {
    pub(crate) local: Local,
    pub(crate) admission: Admission,
    pub(crate) writes: Writes,
    pub(crate) reads: Reads,
    pub(crate) apply_queue: ApplyQueue,
    pub(crate) scripts: Scripts,
    pub(crate) staging: Staging,
    pub(crate) tickets: Tickets,
    /// The next entry, which the leader proposes once it has confirmed that the blocked clients
    /// served by that entry are still connected.
    pub(crate) draft: Option<Draft>,
    pub(crate) cleanup: CleanupPace,
    pub(crate) freeing: Allowance,
    pub(crate) defragmentation: Defragmentation,
    pub(crate) limit: DataLimit,
    pub(crate) eviction: Eviction,
    pub(crate) durability: Durability,
    pub(crate) sender: SnapshotSender,
    pub(crate) receiver: SnapshotReceiver,
    pub(crate) catching_up: CatchingUp,
    pub(crate) scrub: Scrub,
    pub(crate) users: UserChanges,
    pub(crate) divergence: Divergence,
    pub(crate) timings: Timings,
    /// The output of Raft that the replica has not processed yet.
    pub(crate) out: Output,
    /// The last log index at startup. Entries up to this index may have been applied before the
    /// restart, so they emit no keyspace events.
    pub(crate) told_to: Index,
    /// The node has asked to be notified of each applied entry from this index on.
    pub(crate) awaited: Option<Index>,
    /// During a split: the index that each member has yet to confirm as applied.
    pub(crate) awaited_learners: BTreeMap<NodeId, Index>,
    /// The number of open client sessions.
    pub(crate) clients: usize,
    /// True if, at the last tick, the other reachable voters did not form a quorum.
    pub(crate) is_needed_for_quorum: bool,
    /// The hard state at startup, and the highest entry that log recovery may have truncated.
    pub(crate) found_state: (HardState, Option<Doubted>),
    pub(crate) found_snapshot: Option<SnapshotMark>,
}

impl Deref for Replica {
    type Target = Local;

    fn deref(&self) -> &Local {
        &self.local
    }
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.local.fmt(f)
    }
}

/// Everything that a replica needs to start.
pub struct Start {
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
    pub listeners: Rc<dyn Listeners>,
    /// The log, which all groups of a node share.
    pub log: SharedLog,
    /// The worker threads, which all groups of a node share.
    pub lanes: Rc<Lanes>,
    /// Raft's hard state, as found in the log.
    pub hard_state: HardState,
    /// The highest entry that log recovery may have truncated, if any.
    pub doubt: Option<Doubted>,
    /// The state machine.
    pub machine: Machine,
    /// The log position of the state in `machine`, or `None` if that state is empty.
    pub mark: Option<SnapshotMark>,
    /// Where snapshots are kept.
    pub store: SnapshotStore,
    /// The size of the newest snapshot file.
    pub snapshot_bytes: u64,
    /// The replica's share of the disk space.
    pub volume: Measured,
    /// The result of the divergence check, if an earlier run saved one.
    pub verdict: Option<Verdict>,
}

impl std::fmt::Debug for Start {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Start").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Replica {
    /// Creates a replica. It does not take part in Raft until [`Replica::join`] is called.
    pub fn new(env: &Env, start: Start, jobs: Jobs) -> Self {
        let Start { id, settings, cluster, node, name, listeners, log, lanes, machine, .. } = start;
        let (now, told_to) = (env.clock.now(), log.borrow().last_index(id));
        let engine = machine.keyspace().engine();
        let durability = Durability::new(engine, start.store.clone(), start.snapshot_bytes);
        let local = Local {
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
            leavers: Removals::default(),
            memory_limit: 0,
            memory_reserve: 0,
            views_bytes_max: 0,
            memory_share: None,
            key_kinds: KeyKinds::default(),
            disk_share: DiskShare::new(start.volume, engine.stats().disk_bytes, now),
            log,
            group: None,
            machine,
            spent_before_swap: Spent::default(),
            timestamp: TimestampClock::default(),
            timestamp_wanted_ms: 0,
            availability: Availability::new(start.waits_for, now),
            links: Links::new(id),
            released: Vec::new(),
            listeners,
            jobs,
            lanes,
            effects: Effects::default(),
            waker: None,
        };
        Self {
            admission: Admission::default(),
            writes: Writes::default(),
            draft: None,
            reads: Reads::default(),
            apply_queue: ApplyQueue::new(local.settings.share),
            scripts: Scripts::default(),
            staging: Staging::default(),
            tickets: Tickets::new(&local.settings.buffers),
            cleanup: CleanupPace::new(local.keyspace().may_be_cold()),
            freeing: Allowance::for_freeing(),
            defragmentation: Defragmentation::default(),
            limit: DataLimit::default(),
            eviction: Eviction::default(),
            durability,
            sender: SnapshotSender::default(),
            receiver: SnapshotReceiver::new(&local, start.store),
            catching_up: CatchingUp::default(),
            scrub: Scrub::default(),
            users: UserChanges::default(),
            divergence: Divergence::new(start.verdict),
            timings: Timings::default(),
            out: Output::default(),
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
        crate::scripts::is_read_only(self.keyspace(), spec, args)
    }

    /// Reports the calls of scripts to `tap`.
    pub fn set_tap(&mut self, tap: quorate_api::traffic::Tap) {
        self.scripts.shared.tap = tap;
    }

    /// The longest-running function on this node's worker threads.
    pub fn running_function(&self) -> Option<Running> {
        self.scripts.shared.running.oldest(self.local.env.clock.wall_us())
    }

    /// The timing parameters of the Raft group.
    pub fn pace(&self) -> Pace {
        self.settings.pace
    }

    /// True when no client waits for a write or is blocked.
    pub fn is_idle(&self) -> bool {
        !self.writes.has_any()
            && self.admission.is_idle()
            && self.draft.is_none()
            && self.writes.proposed.is_empty()
            && !self.writes.any_sent(|_| true)
            && self.tickets.clients.is_empty()
            && self.staging.is_idle()
    }

    /// Ends an event loop iteration. Returns true if its budget was used up, so work may remain.
    /// `besides` returns the node's own work, which is added to the total for the observer.
    pub fn end_turn(&mut self, besides: impl FnOnce() -> Spent) -> bool {
        let was_spent = self.is_turn_spent();
        self.local.note_spent();
        let mut spent = std::mem::take(&mut self.local.spent_before_swap);
        if let Some(observer) = &self.local.observer {
            spent += besides();
            observer.turned(self.local.node, spent);
        }
        was_spent
    }

    /// Fails all waiting commands: with `stopped` if they were certainly not proposed, otherwise
    /// with `unknown`.
    pub fn end(&mut self, reason: String, stopped: &Error, unknown: &Error) {
        self.give_up_trial();
        let on = &mut self.local;
        self.tickets.workers.fail_all(stopped);
        self.admission.refuse_all(stopped);
        self.writes.fail_all(on, stopped, unknown);
        self.tickets.fail_all(on, stopped, unknown);
        self.staging.fail_all(on, stopped, unknown);
        self.users.end(on);
        // An unfinished read has changed nothing, so its outcome is never unknown.
        self.reads.fail_all(on, stopped);
        on.availability.stopped = Some(reason);
    }
}

#[cfg(test)]
mod tests;
