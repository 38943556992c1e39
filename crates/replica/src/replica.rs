//! One group's copy of the state on this node: it takes commands, gets them into the log, and
//! applies what is committed.
//!
//! It has its own number, a log, lanes, and links to other members. It does not manage these links,
//! or know what else runs on this node. Work that concerns more than its state goes back to the
//! node as [`Effects`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use quorate_api::Error;
use quorate_consensus::log::HardState;
use quorate_consensus::peers::{ClusterId, LinkKind, Peers};
use quorate_consensus::snapshot::SnapshotStore;
use quorate_consensus::{
    Doubted, Group, GroupId, GroupRole, Index, NodeId, Output, SharedLog, SnapshotMark, Term,
};
use quorate_engine::EngineKind;
use quorate_env::{Env, Mono};
use quorate_keyspace::Spent;

use crate::apply::lag::{Cause, Lag};
use crate::apply::long_entries::state::LongEntries;
use crate::apply::machine::Machine;
use crate::apply::storage::state::Storage;
use crate::divergence::state::{Divergence, Verdict};
use crate::effects::Effects;
use crate::jobs::Jobs;
use crate::lanes::Lanes;
use crate::listeners::Listeners;
use crate::members::Members;
use crate::observer::Observer;
use crate::read::forwarded_reads::state::ForwardedReads;
use crate::read::overtaking::state::Overtaking;
use crate::read::reads::Reads;
use crate::scripts::state::Scripts;
use crate::scrub::state::Scrub;
use crate::session::{Owned, Pipeline, Waiter};
use crate::settings::Settings;
use crate::snapshots::room::state::{Measured, Room};
use crate::snapshots::state::Snapshots;
use crate::stamp::{StampClock, Witness};
use crate::tickets::clients::Clients;
use crate::tickets::queue::Queue;
use crate::timings::Timings;
use crate::users::state::Watch;
use crate::write::batch::Writes;
use crate::write::bundles::Bundles;
use crate::write::cleaning::{Allowance, Rounds};
use crate::write::eviction::state::Eviction;
use crate::write::free_space::LowWater;
use crate::write::group_commit::GroupCommit;
use crate::write::staging::state::Staging;

/// How many election timeouts a change of leaders may take: two until a split vote is repeated, and
/// one for the vote itself.
const CHANGE_TIMEOUTS: u32 = 3;

/// Commands wait this many times longer during long work, which can take many seconds.
pub(crate) const PATIENCE_TIMES: u32 = 8;
/// And this many times longer while a backlog is worked off: a full one has many long entries.
const BACKLOG_PATIENCE_TIMES: u32 = 40;

/// How long a refusal counts as recent. A refused node dials again well within this time.
const LATELY: Duration = Duration::from_secs(5);

/// See the module.
pub struct Replica {
    /// Its group.
    pub(crate) id: GroupId,
    pub(crate) env: Env,
    /// Set only in the simulator.
    pub observer: Option<Rc<dyn Observer>>,
    pub(crate) settings: Settings,
    /// This node's number; 0 while it is in no cluster.
    pub(crate) node: NodeId,
    /// Its cluster; 0 while it is in none.
    pub(crate) cluster: ClusterId,
    /// Its name.
    pub(crate) name: String,
    /// A random number, chosen at start. Request numbers begin here, so that none repeats after a
    /// restart. It also identifies this process in handshakes.
    pub epoch: u64,
    pub(crate) effects: Effects,
    /// The end of the log at start. Entries up to here may have been applied before, so they send
    /// no keyspace events.
    pub(crate) told_to: Index,
    /// The node wants to know of entries from this one on.
    pub awaited: Option<Index>,
    /// The state of removed members.
    pub leavers: Leavers,
    /// The smallest memory limit of all members.
    pub memory_limit: u64,
    /// Members that report a full disk.
    pub without_room: BTreeSet<NodeId>,
    /// What this node waits for, as long as it is in no cluster.
    pub waits_for: String,
    /// Why the node lets it serve no client, although it is a member.
    pub closed_to_clients: Option<String>,
    /// What the last refusal by another member means for clients, and when it came.
    pub turned_away: Option<(String, Mono)>,
    pub(crate) log: SharedLog,
    /// `None` while the node waits to be added to a cluster.
    pub group: Option<Group>,
    /// The state.
    pub machine: Machine,
    pub(crate) long_entries: LongEntries,
    pub(crate) lag: Lag,
    pub(crate) out: Output,
    pub(crate) writes: Writes,
    pub(crate) scripts: Scripts,
    pub(crate) staging: Staging,
    /// The blocked clients of this node.
    pub(crate) clients: Clients,
    /// On the leader: the commands of all clients that wait.
    pub(crate) queue: Queue,
    pub(crate) group_commit: GroupCommit,
    pub(crate) bundles: Bundles<quorate_consensus::Outgoing>,
    pub(crate) reads: Reads,
    pub(crate) overtaking: Overtaking,
    pub(crate) forwarded_reads: ForwardedReads,
    pub(crate) stamp: StampClock,
    /// A read waits for a stamp of at least this; 0: none does.
    pub(crate) stamp_wanted_ms: u64,
    pub(crate) housekeep: bool,
    pub(crate) rounds: Rounds,
    pub(crate) freeing: Allowance,
    /// Members that wait for a commit index, and may have lacked its entry when it was last sent.
    pub(crate) owed: BTreeMap<NodeId, Index>,
    /// Links to the other members.
    pub peers: Option<Rc<Peers>>,
    pub(crate) released: Vec<Pipeline>,
    pub(crate) jobs: Jobs,
    pub(crate) snapshots: Snapshots,
    pub(crate) scrub: Scrub,
    pub(crate) storage: Storage,
    pub(crate) listeners: Rc<dyn Listeners>,
    pub(crate) users: Watch,
    pub(crate) divergence: Divergence,
    /// Why the node has stopped, when it has.
    pub stopped: Option<String>,
    /// Wakes the node's loop.
    pub waker: Option<Waker>,
    /// When a leader was last heard of (or this node led).
    pub(crate) led_at: Mono,
    /// Ticks since then. As in Raft, time during which the process was paused does not count.
    pub(crate) leaderless_ticks: u32,
    pub(crate) over_memory: bool,
    pub(crate) low_water: LowWater,
    pub(crate) eviction: Eviction,
    pub(crate) timings: Timings,
    /// The work of this turn on machines that have been replaced since.
    pub(crate) spent_before_swap: Spent,
    /// When each member last sent a message of Raft.
    pub(crate) heard_at: BTreeMap<NodeId, Mono>,
    /// The node is about to end.
    pub draining: bool,
    pub(crate) forwarded: u64,
    /// The hard state and the doubt that the log had at start.
    pub(crate) found_state: (HardState, Option<Doubted>),
    pub(crate) found_snapshot: Option<SnapshotMark>,
    pub(crate) lanes: Rc<Lanes>,
}

/// The state of removed members.
#[derive(Debug, Default)]
pub struct Leavers {
    /// Removed members may know of commits up to this index.
    pub others_know: Index,
    /// True when a member may have restarted after a removal, and needs another confirming entry.
    pub asked_again: bool,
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
        let room = Room::new(start.volume, engine_bytes, env.clock.now());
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
            without_room: BTreeSet::new(),
            waits_for,
            closed_to_clients: None,
            turned_away: None,
            log,
            group: None,
            storage: Storage::new(&machine),
            machine,
            long_entries: LongEntries::default(),
            lag: Lag::default(),
            out: Output::default(),
            writes: Writes::default(),
            scripts: Scripts::default(),
            staging: Staging::default(),
            clients: Clients::default(),
            queue: Queue::default(),
            group_commit: GroupCommit::default(),
            bundles: Bundles::new(),
            reads: Reads::default(),
            overtaking: Overtaking::default(),
            forwarded_reads: ForwardedReads::default(),
            stamp: StampClock::default(),
            stamp_wanted_ms: 0,
            housekeep: false,
            rounds: Rounds::new(kind),
            freeing: Allowance::for_freeing(),
            owed: BTreeMap::new(),
            peers: None,
            released: Vec::new(),
            jobs,
            snapshots: Snapshots::new(store, room, start.snapshot_bytes),
            scrub: Scrub::new(),
            listeners,
            users: Watch::default(),
            divergence: Divergence::new(verdict),
            stopped: None,
            waker: None,
            led_at: env.clock.now(),
            leaderless_ticks: 0,
            over_memory: false,
            low_water: LowWater::default(),
            eviction: Eviction::default(),
            timings: Timings::default(),
            spent_before_swap: Spent::default(),
            heard_at: BTreeMap::new(),
            draining: false,
            forwarded: 0,
            found_state: (hard_state, doubt),
            found_snapshot: mark,
            lanes: start.lanes,
            settings,
        }
    }

    /// Request numbers begin at `epoch`, which differs for each start.
    pub fn number_from(&mut self, epoch: u64) {
        (self.epoch, self.reads.next_question) = (epoch, epoch);
    }

    /// True when the engine keeps its data itself; otherwise snapshots and the log do.
    pub(crate) fn is_on_disk(&self) -> bool {
        self.settings.factory.kind() == EngineKind::Disk
    }

    /// This node's memory limit. A disk engine has none, because its memory does not grow with its
    /// data.
    pub fn own_memory_limit(&self) -> u64 {
        if self.is_on_disk() { u64::MAX } else { self.settings.max_memory_bytes }
    }

    /// For one connection.
    pub fn open_session(&self) -> Pipeline {
        let owned = if self.is_on_disk() { Owned::All } else { Owned::Remade };
        Pipeline::weighing(self.reads.untaken.clone(), owned)
    }

    /// The node is member `node` of `cluster` from now on.
    pub fn belong_to(&mut self, cluster: ClusterId, node: NodeId) {
        (self.cluster, self.node) = (cluster, node);
    }

    /// Changes this node's own limit.
    pub fn limit_memory(&mut self, bytes: u64) {
        self.settings.max_memory_bytes = bytes;
    }

    /// `witness` says that the wall clock is right, which shows `wall_ms` now.
    pub fn found_near(&mut self, wall_ms: u64, now: Mono, witness: Witness) {
        self.stamp.found_near(wall_ms, now, witness);
    }

    /// How long the log's writes take.
    pub fn log_delay(&self) -> Duration {
        self.log.borrow().delay()
    }

    /// True when no client waits for a write or is blocked.
    pub fn is_idle(&self) -> bool {
        !self.writes.has_any()
            && self.writes.proposed.is_empty()
            && !self.writes.any_sent(|_| true)
            && self.clients.is_empty()
            && self.staging.is_idle()
    }

    /// Ends the scripts that only read; false: there are none.
    pub fn kill_reading_scripts(&self) -> bool {
        self.scripts.reads.kill()
    }

    /// Lets the turn run once more.
    pub fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// This node's number; 0 while it is in no cluster.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The present and former members of the cluster.
    pub fn members(&self) -> &Members {
        self.machine.catalog().members()
    }

    /// The cluster format in force.
    pub fn format(&self) -> u64 {
        self.machine.catalog().format()
    }

    /// The group's election timeout.
    pub fn election_timeout(&self) -> Duration {
        self.settings.pace.election_timeout()
    }

    /// True if this node has won the election. It may not be [leading](Self::is_leading) yet.
    pub fn is_elected(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.role() == GroupRole::Leader)
    }

    /// The monotonic time.
    pub fn now(&self) -> Mono {
        self.env.clock.now()
    }

    /// As [`Replica::now`], including the time that the machine has slept.
    pub fn boottime(&self) -> Mono {
        self.env.clock.boottime()
    }

    /// True when this node leads and has applied an entry of its own term: before that it knows
    /// neither what is committed nor the highest stamp.
    pub fn is_leading(&self) -> bool {
        self.group.as_ref().is_some_and(|group| {
            group.role() == GroupRole::Leader && self.machine.applied_term() == group.term()
        })
    }

    /// The leader, if it is known.
    pub fn leader(&self) -> Option<NodeId> {
        self.group.as_ref().and_then(Group::leader)
    }

    /// The term.
    pub fn term(&self) -> Term {
        self.group.as_ref().map_or(Term(0), Group::term)
    }

    /// The client address of the leader, for hints.
    pub(crate) fn leader_addr(&self) -> Option<String> {
        let leader = self.leader()?;
        self.members().get(leader).map(|member| member.client_addr.clone())
    }

    /// True when no leader has been known for longer than a change of leaders takes.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.leaderless_ticks >= self.settings.pace.election_ticks.saturating_mul(CHANGE_TIMEOUTS)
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

    /// True while this node is in no cluster.
    pub fn is_waiting(&self) -> bool {
        self.group.is_none() && self.stopped.is_none()
    }

    /// Why a member has recently refused this node, if no leader is known.
    pub(crate) fn refused_by_others(&self) -> Option<String> {
        let (why, at) = self.turned_away.as_ref()?;
        let lately = self.leader().is_none() && self.now().since(*at) < LATELY;
        lately.then(|| why.clone())
    }

    /// True when our control link to `node` is up.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.is_up(node, LinkKind::Control))
    }

    /// Asks for another entry that confirms removals. A member may have missed the last one because
    /// of a restart, a snapshot or a change of leaders.
    pub fn dispel_doubts(&mut self) {
        self.leavers.asked_again |= self.members().has_leavers();
    }

    /// Why nothing can be done at the moment.
    pub fn no_leader(&self) -> Error {
        let reason: Cow<'static, str> = match (self.is_waiting(), self.leader()) {
            (true, _) => format!("this node is in no cluster yet: {}", self.waits_for).into(),
            (false, None) => match self.refused_by_others() {
                Some(why) => why.into(),
                None => "no leader is known; a majority of the voters may be unreachable".into(),
            },
            (false, Some(_)) => {
                "the leader can't be reached from this node, or has no majority".into()
            }
        };
        Error::NotApplied { reason, hint: self.leader_addr() }
    }

    /// True when this node's disk has no room for another entry, neither its clients' nor the
    /// leader's, or for the state that the leader sends.
    pub fn lacks_room(&self) -> bool {
        self.is_engine_full()
            || self.group.as_ref().is_some_and(Group::lacks_room)
            || (!self.is_leading() && self.snapshots.lacks_room(self.now()))
    }

    /// The error of a follower whose disk is full.
    pub fn no_room(&self, what: &str) -> Error {
        let reason = format!(
            "the disk of this node is full, so {what}; free space on it, or ask another node"
        );
        Error::NotApplied { reason: reason.into(), hint: self.leader_addr() }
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
        self.fail_tickets(stopped, unknown);
        self.end_staging(stopped, unknown);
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
        self.stopped = Some(reason);
    }
}

#[cfg(test)]
mod tests;
