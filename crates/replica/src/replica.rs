//! One group's copy of the state on this node: it takes commands, gets them into the log, and
//! applies what is committed.
//!
//! It has its own number, a log, lanes, and links to other members. It does not manage these links,
//! or know what else runs on this node. Work that concerns more than its state goes back to the
//! node as [`Effects`]. The node reads it through [`view`], and asks for things through
//! [`requests`].

mod parts;
mod requests;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use quorate_api::Error;
use quorate_consensus::log::HardState;
use quorate_consensus::peers::ClusterId;
use quorate_consensus::snapshot::SnapshotStore;
use quorate_consensus::{Doubted, Group, GroupId, Index, NodeId, Output, SharedLog, SnapshotMark};
use quorate_env::{Env, Mono};
use quorate_keyspace::Spent;

use crate::apply::lag::{Cause, Lag};
use crate::apply::machine::Machine;
use crate::apply::queue::state::ApplyQueue;
use crate::apply::storage::state::Storage;
use crate::availability::Availability;
use crate::divergence::state::{Divergence, Verdict};
use crate::effects::Effects;
use crate::jobs::Jobs;
use crate::lanes::Lanes;
use crate::links::Links;
use crate::listeners::Listeners;
use crate::observer::Observer;
use crate::read::forwarded_reads::state::ForwardedReads;
use crate::read::overtaking::state::Overtaking;
use crate::read::reads::Reads;
use crate::scripts::state::Scripts;
use crate::scrub::state::Scrub;
use crate::session::{Pipeline, Waiter};
use crate::settings::Settings;
use crate::snapshots::disk_share::state::{DiskShare, Measured};
use crate::snapshots::state::Snapshots;
use crate::tickets::Tickets;
use crate::timestamp::TimestampClock;
use crate::timings::Timings;
use crate::users::state::Watch;
use crate::write::batch::Writes;
use crate::write::cleaning::{Allowance, CleanupPace};
use crate::write::eviction::state::Eviction;
use crate::write::free_space::LowWater;
use crate::write::group_commit::GroupCommit;
use crate::write::staging::state::Staging;

/// Commands wait this many times longer during long work, which can take many seconds.
pub(crate) const PATIENCE_TIMES: u32 = 8;
/// And this many times longer while a backlog is worked off: a full one has many long entries.
const BACKLOG_PATIENCE_TIMES: u32 = 40;

/// See the module.
pub struct Replica {
    /// Its group.
    pub(crate) id: GroupId,
    pub(crate) env: Env,
    /// Set only in the simulator.
    pub(crate) observer: Option<Rc<dyn Observer>>,
    pub(crate) settings: Settings,
    /// This node's number; 0 while it is in no cluster.
    pub(crate) node: NodeId,
    /// Its cluster; 0 while it is in none.
    pub(crate) cluster: ClusterId,
    /// Its name.
    pub(crate) name: String,
    /// A random number, chosen at start. Request numbers begin here, so that none repeats after a
    /// restart. It also identifies this process in handshakes.
    pub(crate) epoch: u64,
    pub(crate) effects: Effects,
    /// The end of the log at start. Entries up to here may have been applied before, so they send
    /// no keyspace events.
    pub(crate) told_to: Index,
    /// The node wants to know of entries from this one on.
    pub(crate) awaited: Option<Index>,
    /// The state of removed members.
    pub(crate) leavers: Leavers,
    /// The smallest memory limit of all members.
    pub(crate) memory_limit: u64,
    /// Members that report a full disk.
    pub(crate) without_space: BTreeSet<NodeId>,
    pub(crate) log: SharedLog,
    /// `None` while the node waits to be added to a cluster.
    pub(crate) group: Option<Group>,
    /// The state.
    pub(crate) machine: Machine,
    pub(crate) apply_queue: ApplyQueue,
    pub(crate) lag: Lag,
    pub(crate) out: Output,
    pub(crate) writes: Writes,
    pub(crate) scripts: Scripts,
    pub(crate) staging: Staging,
    pub(crate) tickets: Tickets,
    pub(crate) group_commit: GroupCommit,
    pub(crate) reads: Reads,
    pub(crate) overtaking: Overtaking,
    pub(crate) forwarded_reads: ForwardedReads,
    pub(crate) timestamp: TimestampClock,
    /// A read waits for a stamp of at least this; 0: none does.
    pub(crate) timestamp_wanted_ms: u64,
    pub(crate) housekeep: bool,
    pub(crate) cleanup: CleanupPace,
    pub(crate) freeing: Allowance,
    pub(crate) links: Links,
    pub(crate) availability: Availability,
    pub(crate) released: Vec<Pipeline>,
    pub(crate) jobs: Jobs,
    pub(crate) snapshots: Snapshots,
    pub(crate) scrub: Scrub,
    pub(crate) storage: Storage,
    pub(crate) listeners: Rc<dyn Listeners>,
    pub(crate) users: Watch,
    pub(crate) divergence: Divergence,
    /// Wakes the node's loop.
    pub(crate) waker: Option<Waker>,
    pub(crate) over_memory: bool,
    pub(crate) low_water: LowWater,
    pub(crate) eviction: Eviction,
    pub(crate) timings: Timings,
    /// The work of this turn on machines that have been replaced since.
    pub(crate) spent_before_swap: Spent,
    /// When each member last sent a message of Raft.
    pub(crate) heard_at: BTreeMap<NodeId, Mono>,
    pub(crate) forwarded: u64,
    /// The hard state and the doubt that the log had at start.
    pub(crate) found_state: (HardState, Option<Doubted>),
    pub(crate) found_snapshot: Option<SnapshotMark>,
    pub(crate) lanes: Rc<Lanes>,
}

/// The state of removed members.
#[derive(Debug, Default)]
pub(crate) struct Leavers {
    /// Removed members may know of commits up to this index.
    pub(crate) others_know: Index,
    /// True when a member may have restarted after a removal, and needs another confirming entry.
    pub(crate) asked_again: bool,
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replica").field("node", &self.node).finish_non_exhaustive()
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
    /// The lanes, which they share, too.
    pub lanes: Rc<Lanes>,
    /// The vote that it has.
    pub hard_state: HardState,
    /// Where its end was cut in doubt.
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

/// This node has stopped for good.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Stop(pub String);

impl Replica {
    /// A replica that is in no group yet: see [`Replica::join`].
    pub fn new(env: &Env, start: Start, jobs: Jobs) -> Self {
        let Start { id, settings, cluster, node, name, waits_for, listeners, verdict, .. } = start;
        let Start { log, hard_state, doubt, machine, mark, store, .. } = start;
        let (kind, told_to) = (settings.factory.kind(), log.borrow().last_index(id));
        let engine_bytes = machine.keyspace().engine().stats().disk_bytes;
        let disk_share = DiskShare::new(start.volume, engine_bytes, env.clock.now());
        Self {
            id,
            env: env.clone(),
            observer: None,
            node,
            cluster,
            name,
            epoch: 0,
            effects: Effects::default(),
            told_to,
            awaited: None,
            leavers: Leavers::default(),
            memory_limit: 0,
            without_space: BTreeSet::new(),
            log,
            group: None,
            storage: Storage::new(&machine),
            machine,
            apply_queue: ApplyQueue::default(),
            lag: Lag::default(),
            out: Output::default(),
            writes: Writes::default(),
            scripts: Scripts::default(),
            staging: Staging::default(),
            tickets: Tickets::default(),
            group_commit: GroupCommit::default(),
            reads: Reads::default(),
            overtaking: Overtaking::default(),
            forwarded_reads: ForwardedReads::default(),
            timestamp: TimestampClock::default(),
            timestamp_wanted_ms: 0,
            housekeep: false,
            cleanup: CleanupPace::new(kind),
            freeing: Allowance::for_freeing(),
            links: Links::new(id),
            availability: Availability::new(waits_for, env.clock.now()),
            released: Vec::new(),
            jobs,
            snapshots: Snapshots::new(store, disk_share, start.snapshot_bytes),
            scrub: Scrub::new(),
            listeners,
            users: Watch::default(),
            divergence: Divergence::new(verdict),
            waker: None,
            over_memory: false,
            low_water: LowWater::default(),
            eviction: Eviction::default(),
            timings: Timings::default(),
            spent_before_swap: Spent::default(),
            heard_at: BTreeMap::new(),
            forwarded: 0,
            found_state: (hard_state, doubt),
            found_snapshot: mark,
            lanes: start.lanes,
            settings,
        }
    }

    /// Lets the turn run once more.
    pub fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// True when no leader has been known for longer than a change of leaders takes.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.availability.is_leaderless(self.settings.pace)
    }

    /// How long an unsent command may wait. During a change of leaders it waits for the next one.
    /// After a long time without a leader there is probably no majority, so it waits for one
    /// election only.
    pub(crate) fn patience(&self) -> Duration {
        let patience = self.long_patience();
        if self.is_leaderless() {
            patience.min(self.settings.pace.election_timeout())
        } else {
            patience
        }
    }

    /// How long a command that may have taken effect waits. It waits longer during a long entry
    /// or another [lag](crate::apply::lag), which are known to end.
    pub(crate) fn long_patience(&self) -> Duration {
        let times = match self.lag.cause(self.now()) {
            Some(Cause::Backlog) => BACKLOG_PATIENCE_TIMES,
            Some(Cause::LongEntry) => PATIENCE_TIMES,
            None => 1,
        };
        self.settings.patience.saturating_mul(times)
    }

    /// Answers `waiter`, and remembers its session when held commands can go on.
    pub(crate) fn answer(&mut self, waiter: Waiter, answer: quorate_api::Answer) {
        let index = self.machine.applied().0;
        self.released.extend(waiter.answer(answer, index));
    }

    pub(crate) fn answer_all(&mut self, waiters: Vec<Waiter>, error: &Error) {
        for waiter in waiters {
            self.answer(waiter, Err(error.clone()));
        }
    }

    /// Fails all waiting commands: with `stopped` if they were certainly not proposed, otherwise
    /// with `unknown`.
    pub fn end(&mut self, reason: String, stopped: &Error, unknown: &Error) {
        self.give_up_trial();
        while let Some(batch) = self.writes.pop() {
            self.answer_all(batch.waiters, stopped);
        }
        for proposed in std::mem::take(&mut self.writes.proposed) {
            self.answer_all(proposed.waiters, unknown);
        }
        for sent in self.writes.take_sent(|_| true) {
            self.answer_all(sent.batch.waiters, unknown);
        }
        self.with_tickets(|tickets, on| tickets.fail_all(on, stopped, unknown));
        self.with_staging(|staging, on| staging.fail_all(on, stopped, unknown));
        self.end_users();
        // A read that gets no answer has changed nothing.
        let mut reads = self.reads.take_overdue(Mono(Duration::MAX));
        reads.extend(self.storage.take_cold(|_, _| true));
        // The process can't exit while they run.
        self.scripts.reads.kill();
        for batch in reads {
            self.answer_all(batch.waiters, stopped);
        }
        let long_reads = self.storage.long_reads.take_all();
        self.answer_all(long_reads, stopped);
        self.availability.stopped = Some(reason);
    }
}

#[cfg(test)]
mod tests;
