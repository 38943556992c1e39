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
use crate::local::{Leavers, Local};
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

/// The Raft group, the state machine and the parts between them.
pub struct Replica {
    pub(crate) local: Local,
    pub(crate) admission: Admission,
    pub(crate) writes: Writes,
    pub(crate) reads: Reads,
    pub(crate) apply_queue: ApplyQueue,
    pub(crate) scripts: Scripts,
    pub(crate) staging: Staging,
    pub(crate) tickets: Tickets,
    /// The next entry, while the leader waits for its blocked clients to be confirmed.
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
    /// What Raft has handed out, and is not done yet.
    pub(crate) out: Output,
    /// The end of the log at start. Entries up to here may have been applied before, so they send
    /// no keyspace events.
    pub(crate) told_to: Index,
    /// The node wants to know of entries from this one on.
    pub(crate) awaited: Option<Index>,
    /// The learners of a split that have yet to say that they have applied these entries.
    pub(crate) awaited_learners: BTreeMap<NodeId, Index>,
    /// How many sessions of clients are open.
    pub(crate) clients: usize,
    /// As of the last tick, the voters that this node reaches are no quorum without it.
    pub(crate) is_needed_for_quorum: bool,
    /// The hard state that the log had at start, and the first entry that it may have lost.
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
    /// Its group.
    pub id: GroupId,
    /// Its settings.
    pub settings: Settings,
    /// Its cluster; 0 while the node is in none.
    pub cluster: ClusterId,
    /// The number of the node; 0 while it is in no cluster.
    pub node: NodeId,
    /// The name of the node.
    pub name: String,
    /// What the node waits for while it is in no cluster, in words.
    pub waits_for: String,
    /// The subscriber counts.
    pub listeners: Rc<dyn Listeners>,
    /// The log, which all groups of a node share.
    pub log: SharedLog,
    /// The lanes, which all groups of a node share, too.
    pub lanes: Rc<Lanes>,
    /// Raft's hard state, as found in the log.
    pub hard_state: HardState,
    /// The first entry that the log may have lost, if its end is in doubt.
    pub doubt: Option<Doubted>,
    /// The state.
    pub machine: Machine,
    /// The state's place in the log; `None` if the state is empty.
    pub mark: Option<SnapshotMark>,
    /// Where snapshots are kept.
    pub store: SnapshotStore,
    /// The size of the newest snapshot file.
    pub snapshot_bytes: u64,
    /// Its share of the volume.
    pub volume: Measured,
    /// The saved verdict on the state.
    pub verdict: Option<Verdict>,
}

impl std::fmt::Debug for Start {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Start").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Replica {
    /// A replica that is in no group yet: see [`Replica::join`].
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
            leavers: Leavers::default(),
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

    /// True for a call of a script or function with the flag `no-writes`, if this node knows it.
    pub fn is_read_only_script(&self, spec: &Spec, args: Args<'_>) -> bool {
        crate::scripts::is_read_only(self.keyspace(), spec, args)
    }

    /// Reports the calls of scripts to `tap`.
    pub fn set_tap(&mut self, tap: quorate_api::traffic::Tap) {
        self.scripts.shared.tap = tap;
    }

    /// The function that has run longest on this node's lanes.
    pub fn running_function(&self) -> Option<Running> {
        self.scripts.shared.running.oldest(self.local.env.clock.wall_us())
    }

    /// The group's timing.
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

    /// Ends a turn. True if the turn's budget was used up, so that work may be left for the next
    /// one. `besides` gives the node's own work in this turn, which the observer is told of, too.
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
        // A read that gets no answer has changed nothing.
        self.reads.fail_all(on, stopped);
        on.availability.stopped = Some(reason);
    }
}

#[cfg(test)]
mod tests;
