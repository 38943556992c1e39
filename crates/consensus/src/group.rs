//! Runs this node's member of one Raft group, and hides raft-rs behind Quorate's own interface.
//!
//! No other module uses raft-rs directly. A group has no clock, no network and no thread: its owner
//! feeds ticks, messages and log completions, and carries out what [`Group::advance`] returns. This
//! module decides when to send, write and apply:
//!
//! - A leader sends its messages before its own fsync, but counts itself towards the quorum only
//!   after the fsync.
//! - A follower holds back a message until the state that it acknowledges is synced. Heartbeat
//!   responses are exempt: they confirm only a term, and delaying them would make every read wait
//!   for a slow disk.
//! - Committed entries are returned once, in order, after they are durable on the local disk.

mod advance;
mod blocking;
mod commits;
mod compaction;
mod followers;
mod fork;
mod guard;
mod handover;
mod members;
mod output;
mod reads;
mod spare;

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_env::Mono;
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, RawNode, StateRole};

use crate::configuration::MembershipConfig;
use crate::lease::LeaderLease;
use crate::log::{HardState, Log, LogWriteId};
use crate::observer::GroupObserver;
use crate::planted::{self, PlantedBug};
use crate::tail::{CachedRaftStorage, SharedLog, SnapshotMetadata};
use crate::{GroupId, Index, NodeId, Term, message};

pub use advance::FatalLogError;
pub use compaction::EntryFetchRequest;
pub use fork::TERMS_APART;
pub use guard::{NoCampaignReason, PossiblyLostEntry};
pub use members::ReplicationProgress;
pub use output::{CommittedEntry, EntryBody, GroupOutput, OutgoingMessage};

/// The Raft timing parameters of a group. All members must use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// The length of a Raft tick: the minimum interval between calls of [`Group::tick`].
    pub tick: Duration,
    /// The minimum election timeout in ticks. A member without a leader starts an election after a
    /// random time between this value and twice this value.
    pub election_ticks: u32,
    /// The interval between the leader's heartbeats, in ticks.
    pub heartbeat_ticks: u32,
}

/// Returns the size limit of one append, so that all appends in flight to a follower fit within
/// this member's `share` of the node's limits.
fn append_bytes(share: crate::ResourceShare) -> u64 {
    share.of_u64(APPENDS_IN_FLIGHT as u64 * APPEND_BYTES) / APPENDS_IN_FLIGHT as u64
}

impl Default for Pace {
    /// After a crash of the leader, an election begins within 360 to 720 ms, so that writes resume
    /// within a second.
    fn default() -> Self {
        Self { tick: Duration::from_millis(30), election_ticks: 12, heartbeat_ticks: 3 }
    }
}

impl Pace {
    /// Returns the minimum time without a leader after which a member starts an election.
    pub fn election_timeout(&self) -> Duration {
        self.tick * self.election_ticks
    }

    /// Returns a timeout that is long enough for a leader change: the larger of `usual` and three
    /// election timeouts. Two timeouts cover the wait until a split vote is retried, and one covers
    /// the vote itself.
    pub fn outlasting_election(&self, usual: Duration) -> Duration {
        usual.max(self.election_timeout() * 3)
    }
}

/// The parameters and the recovered state with which a group starts.
#[derive(Clone, Debug)]
pub struct GroupInit {
    /// The ID of the group.
    pub group: GroupId,
    /// This node's ID in the group.
    pub node: NodeId,
    /// The Raft timing parameters.
    pub pace: Pace,
    /// The term, vote and commit index that were recovered from the log.
    pub hard_state: HardState,
    /// The group's membership as of `applied`.
    pub configuration: MembershipConfig,
    /// The index of the last entry that the state machine has applied.
    pub applied: Index,
    /// The newest snapshot file.
    pub snapshot: Option<SnapshotMetadata>,
    /// The highest entry that log recovery may have lost after this member acknowledged it, if any.
    /// The member does not campaign, and restricts its votes, until its log is known to be
    /// complete.
    pub doubt: Option<PossiblyLostEntry>,
    /// Seed for the election timeouts.
    pub seed: u64,
    /// The time from which no earlier process can still be running this member. The member grants
    /// no vote for one election timeout afterwards, because a leader's lease may rely on an
    /// acknowledgement that the member sent before it stopped.
    pub since: Mono,
    /// The current monotonic time.
    pub now: Mono,
}

/// A member's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupRole {
    /// The member is the leader.
    Leader,
    /// The member is requesting votes or pre-votes.
    Candidate,
    /// The member follows a leader, or is waiting for one.
    Follower,
}

/// Why a proposal was refused. Nothing was appended, so it may be tried again, here or on another
/// node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader.
    #[error("not the leader")]
    NotLeader,
    /// The group has a backlog of entries, the log is preparing its next segment, or a leadership
    /// transfer or membership change is in progress.
    #[error("the Raft group is temporarily not accepting proposals")]
    Busy,
    /// The disk is full.
    #[error("the disk is full")]
    Full,
    /// The entry does not fit into a segment of the log.
    #[error(
        "the entry is larger than a log segment; increase the segment size or write less data \
         per request"
    )]
    TooLarge,
}

/// Why a group can't start.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The log can't be read.
    #[error(transparent)]
    Log(#[from] crate::log::LogError),
    /// This version can't decode a log entry.
    #[error("can't decode a log entry: {0}")]
    Entry(#[from] crate::codec::DecodeError),
    /// raft-rs rejected the group's state, for example because the log and the snapshot contradict
    /// each other.
    #[error("raft: {0}")]
    Raft(String),
}

impl From<raft::Error> for GroupError {
    fn from(error: raft::Error) -> Self {
        Self::Raft(error.to_string())
    }
}

/// Outgoing Raft messages that must not be sent until the log write with the ID `ticket` is
/// durable.
struct UnsyncedMessages {
    ticket: LogWriteId,
    number: u64,
    term: Term,
    entries: bool,
    messages: Vec<Message>,
}

/// One Raft group on this node.
pub struct Group {
    raw: RawNode<CachedRaftStorage>,
    group: GroupId,
    node: NodeId,
    pace: Pace,
    log: SharedLog,
    waiting: VecDeque<UnsyncedMessages>,
    /// The last index of a snapshot that the caller has installed, until raft-rs is notified that
    /// the snapshot is applied.
    installed: Option<Index>,
    /// The term that is durable on the disk.
    durable_term: Term,
    lease: LeaderLease,
    rounds: VecDeque<reads::ReadHeartbeatRound>,
    next_round: u64,
    asking: reads::ReadQuorumSelector,
    /// The followers that commits do not depend on: their latest acknowledgement arrived after a
    /// quorum already had the entries.
    spare: Vec<NodeId>,
    /// How many of the next log writes must run on the log's worker thread instead of directly on
    /// the event loop, to keep the event loop responsive.
    writes_on_lane: u8,
    guard: guard::ElectionGuard,
    commit_at_start: Index,
    /// The highest term and commit index that a leader has announced: see [`commits`].
    learned_commit: (Term, Index),
    seed: u64,
    attempts: u64,
    timeout_for: (u64, u64),
    was: (StateRole, u64, u64),
    elections_won: u64,
    /// True until the member has applied the entries that were committed when it started, and has
    /// stopped postponing its first campaign (see `Group::await_learners`).
    starting: bool,
    /// The ticks without a leader during start-up, which the election timer has not counted yet.
    unled_ticks: usize,
    early_order: Option<Box<handover::DeferredTransfer>>,
    /// True while the caller has a backlog of committed entries to apply. The group then accepts no
    /// new entries.
    crowded: bool,
    /// This member's share of [`UNCOMMITTED_BYTES`]. Above this limit, new proposals must wait.
    uncommitted_max: usize,
    /// True if the latest proposal or received append was refused because the log had no space.
    starved: Cell<bool>,
    /// Ticks since this node was elected; 0 if it is not the leader.
    led_ticks: u32,
    /// The members that responded to this leader during the previous election timeout.
    answered: Vec<NodeId>,
    followers: followers::FollowerTracker,
    /// Set only while this member is a learner that will leave for the new group of a shard split.
    fork: Option<Box<fork::SplitLearnerState>>,
    observer: Option<Rc<dyn GroupObserver>>,
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Group({}, node {}, term {})", self.group, self.node, self.term())
    }
}

/// The most bytes of entries in one append.
const APPEND_BYTES: u64 = 1024 * 1024;
/// The maximum number of unacknowledged appends per follower.
const APPENDS_IN_FLIGHT: usize = 64;
/// The most bytes that may be proposed but not committed. Beyond it proposals are refused with
/// [`ProposeError::Busy`].
const UNCOMMITTED_BYTES: usize = 256 * 1024 * 1024;
/// The most bytes of committed entries in one batch to apply, unless a single entry is larger.
///
/// The node sends no heartbeat while it applies a batch, and even a small batch can be slow,
/// because each few bytes may add an element to a collection.
const COMMITTED_BYTES: u64 = 256 * 1024;

impl Group {
    /// Starts the group on this node.
    ///
    /// # Errors
    /// The log can't be read, or contradicts the snapshot.
    pub fn start(start: &GroupInit, log: SharedLog) -> Result<Self, GroupError> {
        let hard_state = to_raft(start.hard_state, start.applied);
        let mut tail = CachedRaftStorage::new(
            start.group,
            SharedLog::clone(&log),
            hard_state,
            start.configuration.clone(),
        );
        tail.snapshot.clone_from(&start.snapshot);
        tail.load(start.applied.max(start.hard_state.commit))?;
        let share = log.borrow().share();
        let config = raft::Config {
            id: start.node.0,
            election_tick: start.pace.election_ticks as usize,
            heartbeat_tick: start.pace.heartbeat_ticks as usize,
            applied: start.applied.0,
            max_size_per_msg: append_bytes(share),
            max_inflight_msgs: APPENDS_IN_FLIGHT,
            check_quorum: true,
            pre_vote: true,
            skip_bcast_commit: true,
            max_uncommitted_size: UNCOMMITTED_BYTES as u64,
            max_committed_size_per_ready: COMMITTED_BYTES,
            ..raft::Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let commit_at_start = tail.commit();
        let raw = RawNode::new(&config, tail, &logger).map_err(GroupError::from)?;
        let doubt = start.doubt;
        let doubt = doubt.filter(|_| !planted::is(PlantedBug::DoubtIgnored));
        let mut group = Self {
            raw,
            group: start.group,
            node: start.node,
            pace: start.pace,
            log,
            waiting: VecDeque::new(),
            installed: None,
            durable_term: start.hard_state.term,
            lease: LeaderLease::new(start.pace.tick, start.pace.election_ticks),
            rounds: VecDeque::new(),
            next_round: 1,
            asking: reads::ReadQuorumSelector::default(),
            spare: Vec::new(),
            writes_on_lane: 0,
            guard: guard::ElectionGuard::new(doubt, start.since + start.pace.election_timeout()),
            commit_at_start,
            learned_commit: Default::default(),
            seed: start.seed,
            attempts: 0,
            timeout_for: (u64::MAX, 0),
            was: (StateRole::Follower, 0, 0),
            elections_won: 0,
            starting: true,
            unled_ticks: whole_ticks(start.now.since(start.since), start.pace.tick),
            early_order: None,
            crowded: false,
            uncommitted_max: share.of(UNCOMMITTED_BYTES),
            starved: Cell::new(false),
            led_ticks: 0,
            answered: Vec::new(),
            followers: followers::FollowerTracker::default(),
            fork: None,
            observer: None,
        };
        group.redraw_timeout();
        Ok(group)
    }

    /// Ends the start-up phase once all committed entries are applied, because raft-rs loads all
    /// unapplied entries into memory before it campaigns. A sole voter then campaigns immediately:
    /// no other member could win, and waiting for a timeout would only delay the first command.
    fn lead_alone(&mut self) -> Result<(), FatalLogError> {
        let log = &self.raw.raft.raft_log;
        if !self.starting || log.applied < log.committed {
            return Ok(());
        }
        let has_learners = !self.raw.store().configuration().learners.is_empty();
        if self.guard.awaits_learners && has_learners && self.raw.raft.leader_id == INVALID_ID {
            return Ok(());
        }
        self.starting = false;
        self.count_unled();
        if self.is_alone() && !self.is_in_doubt() {
            self.raw.campaign().map_err(|error| FatalLogError(error.to_string()))?;
        }
        Ok(())
    }

    /// Counts the time since the start as part of the first election timeout. Otherwise members
    /// that start together would replay their logs, and then wait for a whole timeout while nobody
    /// serves clients.
    fn count_unled(&mut self) {
        let raft = &mut self.raw.raft;
        // If there is a leader, `election_elapsed` also measures how long this member refuses to
        // vote for others. The leader's lease relies on that, so the counter must not jump ahead.
        if raft.leader_id != INVALID_ID {
            return;
        }
        let timeout = raft.randomized_election_timeout();
        // Keep a part of the random timeout, so that members that become ready at the same time do
        // not campaign simultaneously.
        let left = 1 + timeout.saturating_sub(self.pace.election_ticks as usize) / 4;
        raft.election_elapsed = self.unled_ticks.min(timeout.saturating_sub(left));
    }

    /// Reports the group's events to `observer` from now on.
    pub fn observe(&mut self, observer: Rc<dyn GroupObserver>) {
        self.observer = Some(observer);
    }

    /// Returns the commit index that this member knew when it started.
    pub fn committed_at_start(&self) -> Index {
        self.commit_at_start
    }

    /// True while the member must not campaign, because it is replaying its log or installing a
    /// snapshot. raft-rs would read all unapplied entries at once, or look for the entries that the
    /// snapshot replaced and panic.
    fn is_loading(&self) -> bool {
        self.starting || self.installed.is_some()
    }

    /// Advances the election and heartbeat timers by one tick.
    pub fn tick(&mut self) {
        self.age_order();
        if self.is_loading() {
            let is_led = self.raw.raft.leader_id != INVALID_ID;
            self.unled_ticks = if is_led { 0 } else { self.unled_ticks.saturating_add(1) };
            return;
        }
        // A sole voter must not campaign while a log write is pending: raft-rs would make it leader
        // at once, and then panic because its log is not persisted.
        if self.is_alone() && !self.waiting.is_empty() && self.role() != GroupRole::Leader {
            return;
        }
        self.ask_everybody();
        let answered = self.answering();
        if self.raw.tick() && self.raw.raft.state != StateRole::Leader {
            self.attempts += 1;
        }
        self.keep_answered(answered);
        self.tick_followers();
        let leads = self.role() == GroupRole::Leader;
        self.led_ticks = if leads { self.led_ticks.saturating_add(1) } else { 0 };
        self.redraw_timeout();
    }

    /// Replaces the random election timeout that raft-rs has drawn with one computed from the
    /// group's seed, so that a simulated run is repeatable.
    fn redraw_timeout(&mut self) {
        let key = (self.raw.raft.term, self.attempts);
        let ticks = u64::from(self.pace.election_ticks);
        let mixed = mix(self.seed ^ mix(self.node.0 ^ mix(key.0 ^ mix(key.1))));
        let timeout = usize::try_from(ticks + mixed % ticks).unwrap_or(usize::MAX);
        if key != self.timeout_for || self.raw.raft.randomized_election_timeout() != timeout {
            self.timeout_for = key;
            self.raw.raft.set_randomized_election_timeout(timeout);
        }
    }

    /// Processes a Raft message from another member. A message that can't be processed now is
    /// dropped, because Raft retries.
    ///
    /// # Errors
    /// The bytes are not a valid message, or the message names the wrong sender or receiver.
    pub fn step(
        &mut self,
        from: NodeId,
        bytes: Bytes,
        now: Mono,
    ) -> Result<(), crate::codec::DecodeError> {
        let mut message = message::decode(bytes)?;
        if message.get_msg_type() == MessageType::MsgHeartbeat {
            // The commit index is only a hint, but raft-rs panics if it is beyond our log. That can
            // happen after recovery has truncated entries that this member had acknowledged.
            message.commit = message.commit.min(self.raw.raft.raft_log.last_index());
            // A heartbeat with a context confirms leadership for reads on the leader. Those reads
            // wait for our response, so log writes must not block the event loop.
            if !message.context.is_empty() {
                self.keep_loop_free();
            }
        }
        planted::note_time(now);
        if planted::is(PlantedBug::ApplyBeforeCommit)
            && message.get_msg_type() == MessageType::MsgHeartbeat
        {
            message.commit = self.raw.raft.raft_log.last_index();
        }
        if message.from != from.0 || message.to != self.node.0 {
            return Err(crate::codec::DecodeError::Range);
        }
        // After a shard split, ignore messages from the parent group. A response would make the
        // sender adopt the child group's term.
        if fork::is_fork_between(message.term, self.raw.raft.term) {
            return Ok(());
        }
        if self.fork.is_some() {
            let Some(taken) = self.before_fork(message) else { return Ok(()) };
            message = taken;
        }
        let is_order = message.get_msg_type() == MessageType::MsgTimeoutNow;
        let early = is_order && self.is_loading();
        let let_in = !early && self.guard.lets_in(&message, self.raw.raft.state, now);
        if let_in && self.has_space_for(&message) {
            self.note_answer(&message);
            self.note_acknowledged(&message);
            if is_order {
                self.keep_order(&message);
            }
            if let Err(error) = self.raw.step(message) {
                tracing::debug!(%error, from = from.0, "message ignored");
            }
            self.redraw_timeout();
        }
        Ok(())
    }

    /// Returns true if this member has space for the entries in `message`. If not, the caller drops
    /// the append before raft-rs sees it, because entries that raft-rs accepts must be written.
    fn has_space_for(&self, message: &Message) -> bool {
        let bytes: usize =
            message.entries.iter().map(|entry| entry.data.len() + ENTRY_OVERHEAD).sum();
        let mut log = self.log.borrow_mut();
        // An append that is larger than a segment is written in several batches. Check only for one
        // batch, or the append would be dropped forever.
        let piece = (bytes as u64).min(log.batch_bytes_max() / 2);
        if bytes == 0 || self.is_crowded() {
            return bytes == 0;
        }
        let fits = log.has_space(piece);
        self.starved.set(!fits);
        fits
    }

    /// Returns the write-ahead log, which other groups may share.
    pub fn log(&self) -> &SharedLog {
        &self.log
    }

    /// True while entries arrive faster than they are applied, and too many wait in memory.
    fn is_crowded(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        self.crowded || (log.applied < log.committed && self.raw.store().is_overfull(log.applied))
    }

    /// Limits the append size, the uncommitted entries and the entry cache to a new `share` of the
    /// node's limits.
    pub fn keep_to(&mut self, share: crate::ResourceShare) {
        self.uncommitted_max = share.of(UNCOMMITTED_BYTES);
        self.raw.raft.max_msg_size = append_bytes(share);
        self.raw.mut_store().keep_to(share);
    }

    /// Sets whether the caller has more committed entries than it can apply now. If so, the group
    /// drops appends and refuses proposals, as it does when the log has no space.
    pub fn set_crowded(&mut self, crowded: bool) {
        self.crowded = crowded;
    }

    /// Proposes an entry with the opaque payload `data`, and returns the index and term at which it
    /// was appended. On an error, nothing is appended.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub fn propose(&mut self, data: Vec<u8>) -> Result<(Index, Term), ProposeError> {
        self.check_leading()?;
        let bytes = (data.len() + ENTRY_OVERHEAD) as u64;
        if bytes > self.log.borrow().batch_bytes_max() {
            return Err(ProposeError::TooLarge);
        }
        if !self.log.borrow_mut().has_space(bytes) {
            self.starved.set(true);
            return Err(no_space(&self.log.borrow()));
        }
        self.starved.set(false);
        let place = (Index(self.raw.raft.raft_log.last_index() + 1), self.term());
        self.raw.propose(Vec::new(), data).map_err(|_| ProposeError::Busy)?;
        assert_eq!(
            self.raw.raft.raft_log.last_index(),
            place.0.0,
            "a proposal is appended at once"
        );
        Ok(place)
    }

    /// Returns the data of the entry that [`Group::propose`] has just appended, without copying.
    pub fn last_proposal(&self) -> Option<Bytes> {
        self.raw.raft.raft_log.unstable_entries().last().map(|entry| entry.data.clone())
    }

    /// Checks that this node is the leader and that its log can accept a proposal of `bytes` now. A
    /// large proposal may still be refused later if the disk is full.
    ///
    /// # Errors
    /// The reason why the proposal can't be accepted now.
    pub fn accepts(&self, bytes: usize) -> Result<(), ProposeError> {
        self.check_leading()?;
        if self.is_crowded() || self.raw.raft.uncommitted_size() > self.uncommitted_max {
            return Err(ProposeError::Busy);
        }
        let mut log = self.log.borrow_mut();
        let (bytes, ordinary) = ((bytes + ENTRY_OVERHEAD) as u64, ordinary(&log));
        let ends = log.is_disk_full() || log.is_limited();
        let margin = if ends { bytes.min(ordinary) } else { ordinary };
        // `margin` is the log space that must stay free after the proposal. On a full disk, reserve
        // it for later deletions. Otherwise only check it, so that the proposed entry can use it:
        // the entry is larger than the writes that `bytes` counts.
        let has_margin =
            if log.is_disk_full() { log.has_space(margin) } else { log.make_space(margin) };
        if !has_margin {
            self.starved.set(true);
            return Err(no_space(&log));
        }
        // Report `Busy` only if a larger segment would help. A proposal that no segment can hold
        // passes this check, and `propose` refuses it later.
        let is_possible = bytes + ordinary <= log.batch_bytes_max() && !log.is_disk_full();
        let waits = is_possible && !log.make_space(bytes + margin);
        if waits { Err(ProposeError::Busy) } else { Ok(()) }
    }

    /// True when this node's disk is full: it can neither propose nor receive entries.
    pub fn lacks_space(&self) -> bool {
        let log = self.log.borrow();
        log.is_disk_full() && (self.starved.get() || !log.has_left(ordinary(&log) / LAST_PART))
    }

    /// True if the latest proposal or received append did not fit into the log.
    pub fn is_starved(&self) -> bool {
        self.starved.get()
    }

    /// True when this node's disk is full or nearly full. The remaining space should then be left
    /// to commands that free some.
    ///
    /// The result ignores the log space that [`Group::accepts`] has reserved for proposals.
    /// Otherwise writes would be rejected while the periodic health check, which runs without such
    /// a reservation, reports no problem.
    pub fn is_short(&self) -> bool {
        let log = self.log.borrow();
        self.lacks_space() || (log.is_disk_full() && !log.has_left(2 * ordinary(&log)))
    }

    fn check_leading(&self) -> Result<(), ProposeError> {
        if self.role() != GroupRole::Leader {
            return Err(ProposeError::NotLeader);
        }
        if self.raw.raft.lead_transferee.is_some() {
            return Err(ProposeError::Busy);
        }
        Ok(())
    }

    /// True while entries are being written to the local disk. The caller delays its next proposal
    /// until the write completes, so that requests accumulate into batches.
    pub fn is_writing(&self) -> bool {
        self.waiting.iter().any(|waiting| waiting.entries)
    }

    /// This member's Raft role.
    pub fn role(&self) -> GroupRole {
        match self.raw.raft.state {
            StateRole::Leader => GroupRole::Leader,
            StateRole::Candidate | StateRole::PreCandidate => GroupRole::Candidate,
            StateRole::Follower => GroupRole::Follower,
        }
    }

    /// True for a candidate in the pre-vote phase, which has not incremented its term.
    pub fn is_pre_candidate(&self) -> bool {
        self.raw.raft.state == StateRole::PreCandidate
    }

    /// The candidate that this member voted for in the current term.
    pub fn vote(&self) -> Option<NodeId> {
        Some(NodeId(self.raw.raft.vote)).filter(|vote| vote.0 != INVALID_ID)
    }

    /// Returns the election timer's elapsed ticks and its timeout in ticks.
    pub fn election_timer(&self) -> (usize, usize) {
        (self.raw.raft.election_elapsed, self.raw.raft.randomized_election_timeout())
    }

    /// The current term.
    pub fn term(&self) -> Term {
        Term(self.raw.raft.term)
    }

    /// The leader, where one is known.
    pub fn leader(&self) -> Option<NodeId> {
        Some(NodeId(self.raw.raft.leader_id)).filter(|leader| leader.0 != 0)
    }

    /// The highest index known to be committed.
    pub fn commit(&self) -> Index {
        Index(self.raw.raft.raft_log.committed)
    }

    /// The index and term of the log's last entry, which may not be durable yet.
    pub fn last(&self) -> (Index, Term) {
        let log = &self.raw.raft.raft_log;
        (Index(log.last_index()), Term(log.last_term()))
    }

    /// The first index in the log.
    pub fn first(&self) -> Index {
        Index(self.raw.raft.raft_log.first_index())
    }

    /// The term of the entry at `index`, if the log still knows it.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.raw.raft.raft_log.term(index.0).ok().filter(|term| *term != 0).map(Term)
    }

    /// Returns the group's Raft timing parameters.
    pub fn pace(&self) -> Pace {
        self.pace
    }

    /// Returns the number of elections that this member has won since it started.
    pub fn elections_won(&self) -> u64 {
        self.elections_won
    }
}

/// Returns the error for a log without space. Unless the disk is full, the condition is temporary,
/// for example while the log creates its next segment.
fn no_space(log: &Log) -> ProposeError {
    if log.is_disk_full() { ProposeError::Full } else { ProposeError::Busy }
}

/// Returns the free log space that a node needs to accept any write: `ORDINARY_BYTES`, or a
/// fraction of a segment if segments are small.
fn ordinary(log: &Log) -> u64 {
    ORDINARY_BYTES.min(log.usual_bytes().min(log.batch_bytes_max()) / ORDINARY_PART)
}

const ORDINARY_BYTES: u64 = 2 * 1024 * 1024;
const ORDINARY_PART: u64 = 8;
/// On a full disk, the log counts as exhausted below `ordinary(log) / LAST_PART` free bytes.
const LAST_PART: u64 = 32;
/// An upper bound for the size of an entry's record header and Raft fields.
const ENTRY_OVERHEAD: usize = 128;

/// Converts the hard state for raft-rs. Raises the commit index to `applied`, because a snapshot
/// may be ahead of the persisted commit index.
fn to_raft(state: HardState, applied: Index) -> raft::eraftpb::HardState {
    raft::eraftpb::HardState {
        term: state.term.0,
        vote: state.vote.0,
        commit: state.commit.0.max(applied.0),
        ..Default::default()
    }
}

fn whole_ticks(time: Duration, tick: Duration) -> usize {
    usize::try_from(time.as_nanos() / tick.as_nanos().max(1)).unwrap_or(usize::MAX)
}

/// Scrambles `bits` with the finalizer of the splitmix64 random number generator.
fn mix(mut bits: u64) -> u64 {
    bits = bits.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests;
