//! Provides the methods through which the node notifies and controls a replica.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Waker};

use bytes::Bytes;
use quorate_api::acl::SharedUsers;
use quorate_api::quota::Quotas;
use quorate_api::settings::LiveSettings;
use quorate_consensus::peers::ClusterId;
use quorate_consensus::{
    ConfigurationChange, EntryBody, Group, Index, NodeId, ProposeError, ResourceShare, Term,
};
use quorate_env::Mono;

use super::Replica;
use crate::commands::tickets::clients::UnblockReason;
use crate::context::disk_share::DiskUsage;
use crate::context::disk_state::DiskState;
use crate::context::effects::FatalError;
use crate::context::links::Transport;
use crate::context::memory_share::{
    MemoryBudget, NodeMemoryUsage, NodeUsageCounters, ReplicaFreshness,
};
use crate::context::observer::SimulationObserver;
use crate::context::session::{ReplyOwnership, SharedSession};
use crate::context::timestamp::PeerClockAgreement;

impl Replica {
    /// Sets the baseline memory use, measured before loading the state could fragment the heap.
    pub fn set_resident_bytes_at_start(&mut self, bytes: Option<u64>) {
        self.defragmentation.besides_bytes = bytes;
    }

    /// Sets the transport through which the replica sends to the other members.
    pub fn connect(&mut self, transport: Rc<dyn Transport>) {
        self.local.links.connect(transport);
    }

    /// Reports all future events of the replica and its Raft group to `observer`.
    pub fn observe(&mut self, observer: Rc<dyn SimulationObserver>) {
        if let Some(group) = &mut self.local.group {
            group.observe(Rc::<dyn SimulationObserver>::clone(&observer));
        }
        self.local.observer = Some(observer);
    }

    /// Stores the waker of the node's idle event loop, for [`Replica::wake`].
    pub fn sleep(&mut self, waker: Waker) {
        self.local.waker = Some(waker);
    }

    /// True while the log has a membership change that the member table does not show yet. Raft
    /// considers a change complete at its commit, but applying it may wait behind a slow entry.
    pub fn is_changing_members(&self) -> bool {
        self.local.group.as_ref().is_some_and(Group::is_changing)
            || self
                .apply_queue
                .unapplied()
                .any(|entry| matches!(entry.body, EntryBody::Change { .. }))
    }

    /// Proposes a membership change.
    ///
    /// # Errors
    /// The change was not appended, for example because this node is not the leader or another
    /// change is in progress.
    pub fn change_members(
        &mut self,
        change: &ConfigurationChange,
    ) -> Result<(Index, Term), ProposeError> {
        // A change based on an outdated member table could assign a node ID or a vote twice.
        self.role.leader(&self.local).ok_or(ProposeError::NotLeader)?;
        if self.is_changing_members() {
            return Err(ProposeError::Busy);
        }
        self.local.group.as_mut().ok_or(ProposeError::NotLeader)?.change(change)
    }

    /// Proposes the empty entry that confirms earlier member removals.
    ///
    /// # Errors
    /// The entry was not appended, for example because this node is not the leader.
    pub fn confirm_removals(&mut self) -> Result<(Index, Term), ProposeError> {
        let place = self.local.group.as_mut().ok_or(ProposeError::NotLeader)?.propose(Vec::new())?;
        self.local.removal_progress.asked_again = false;
        Ok(place)
    }

    /// Asks for [`NodeEffect::Applied`](crate::context::effects::NodeEffect::Applied) for entries
    /// from `index` on.
    pub fn await_entries(&mut self, index: Option<Index>) {
        self.awaited = index;
    }

    /// Sets whether `NodeEffect::Changed` contains the changes of all keys, or only keyspace
    /// events.
    pub fn record_all_changes(&mut self, records: bool) {
        self.local.machine.keyspace_mut().listen_to_all(records);
    }

    /// Subscribes to immediate commit notifications from the leader. Call this on each tick while
    /// clients of this node wait for changes.
    pub fn ask_for_commits(&mut self) {
        self.local.ask_for_commits();
    }

    /// In the root group: sets the members that may be removed because no shard needs them any
    /// more.
    pub fn release(&mut self, members: Vec<NodeId>) {
        self.local.removal_progress.released = members;
    }

    /// Sets whether this node may campaign in elections. Initially it may not.
    pub fn set_may_lead(&mut self, may_lead: bool) {
        self.local.group.iter_mut().for_each(|group| group.set_may_lead(may_lead));
    }

    /// Sets whether the first campaign after startup is postponed if the group has learners.
    pub fn await_learners(&mut self, awaits: bool) {
        self.local.group.iter_mut().for_each(|group| group.await_learners(awaits));
    }

    /// Records the last log index and term that the member `from` has reported in its handshake.
    pub fn reported(&mut self, from: NodeId, last: (Index, Term)) {
        self.local.group.iter_mut().for_each(|group| group.reported(from, last));
    }

    /// Records the smallest memory limit of all members, and the disks that are not healthy, from
    /// the members' health reports.
    pub fn set_cluster_limits(&mut self, memory_limit: u64, disks: BTreeMap<NodeId, DiskState>) {
        self.local.take_smallest_limit(memory_limit);
        self.local.disk_share.disks.reported = disks;
    }

    /// Sets whether this member's disk is persistently much slower than another voter's.
    pub fn set_disk_degraded(&mut self, is_degraded: bool) {
        self.local.disk_share.disks.is_degraded = is_degraded;
    }

    /// Sets whether a majority is reachable, but would have to wait for its disks in an election.
    pub fn set_disks_stalled(&mut self, are_stalled: bool) {
        self.local.outage.are_disks_stalled = are_stalled;
    }

    /// Adopts the node's live settings, even for a script that is already running. The memory limit
    /// is excluded, because the caller must also report a new limit to the other members.
    pub fn adopt_settings(&mut self, live: &LiveSettings) {
        let own = &mut self.local.settings.live;
        *own = LiveSettings { max_memory_bytes: own.max_memory_bytes, ..*live };
    }

    /// Sets the text that explains what this node is waiting for while it belongs to no cluster.
    pub fn set_waits_for(&mut self, text: String) {
        self.local.availability.waits_for = text;
    }

    /// Rejects all client commands with `reason`. `None` accepts commands again.
    pub fn close_to_clients(&mut self, reason: Option<String>) {
        self.local.availability.closed_to_clients = reason;
    }

    /// Records that another member has refused this node. While no leader is known, clients get
    /// `reason` as their error.
    pub fn turned_away(&mut self, reason: String) {
        self.local.availability.turned_away = Some((reason, self.now()));
    }

    /// Begins a shutdown: ends the waits of blocked clients, so that they can move to other nodes.
    pub fn begin_to_drain(&mut self) {
        self.local.availability.is_draining = true;
        self.tickets().send_clients_away();
    }

    /// Records that the client of `session` has disconnected, and ends its blocking
    /// commands.
    pub fn session_left(&mut self, session: &SharedSession) {
        self.clients = self.clients.saturating_sub(1);
        self.tickets().end_waits_of(session, UnblockReason::Disconnected);
    }

    /// Ends the blocking commands of `session` as if they had timed out.
    pub fn cut_short(&mut self, session: &SharedSession) {
        self.tickets().end_waits_of(session, UnblockReason::TimeOut);
    }

    /// True if a leader may pop, or may have popped, an element for a blocked command of the
    /// given session.
    pub fn may_be_served(&self, session: &SharedSession) -> bool {
        self.blocked.may_be_served(session)
    }

    /// On a leader, asks `node` to register its blocked commands. Call this when the bulk link to
    /// `node` comes up.
    pub fn call_for_tickets(&mut self, node: NodeId) {
        self.tickets().call_for_tickets(node);
    }

    /// Continues the registrations and cancellations of blocked commands that waited for a log
    /// index to be applied. Call this after applying entries.
    pub fn advance_tickets(&mut self, cx: &mut Context<'_>) -> bool {
        !self.blocked.is_empty() && self.tickets().advance(cx)
    }

    /// Kills the script that is blocking writes. Returns false if there is none.
    pub fn kill_script(&mut self) -> bool {
        self.proposer().is_some_and(|it| it.next_entry.kill_script())
    }

    /// Starts request numbers at `epoch`, which differs for each start of the process.
    pub fn number_from(&mut self, epoch: u64) {
        (self.local.epoch, self.reads.next_question) = (epoch, epoch);
    }

    /// Sets the cluster to which this node belongs, and the node's ID in that cluster.
    pub fn belong_to(&mut self, cluster: ClusterId, node: NodeId) {
        (self.local.cluster, self.local.node) = (cluster, node);
    }

    /// Creates the session state for one connection's requests, without counting it as a client.
    pub fn open_session(&self) -> SharedSession {
        let owned = if self.keyspace().may_be_cold() {
            ReplyOwnership::All
        } else {
            ReplyOwnership::Remade
        };
        SharedSession::weighing(self.settings.buffers.clone(), owned)
    }

    /// Like [`Replica::open_session`], but counts the session as a client. The caller must call
    /// [`Replica::session_left`] when the client disconnects.
    pub fn open_for_client(&mut self) -> SharedSession {
        self.clients += 1;
        let session = self.open_session();
        session.set_window(Rc::clone(&self.admission.window));
        session.set_job_counts(Rc::clone(&self.admission.jobs));
        session
    }

    /// Changes this node's own memory limit.
    pub fn limit_memory(&mut self, bytes: u64) {
        self.local.settings.live.max_memory_bytes = bytes;
    }

    /// In a shard: sets the quotas that the root group stores.
    pub fn set_quotas(&mut self, quotas: &Quotas) {
        self.local.take_quotas(quotas);
    }

    /// In a shard: sets whether the root group has versioned keys or leases.
    pub fn set_has_versioned(&mut self, has_versioned: bool) {
        self.local.key_kinds.has_versioned = has_versioned;
    }

    /// Makes this replica share the limits of its process with the other replicas in `neighbours`.
    pub fn share_process(&mut self, neighbours: NodeUsageCounters, is_root: bool) {
        self.staging.staged = neighbours.staged.clone();
        let (smallest_bytes, on) = (self.local.smallest_memory_bytes(), &mut self.local);
        on.memory_share = Some(MemoryBudget::new(neighbours, is_root, smallest_bytes));
        on.take_smallest_limit(smallest_bytes);
    }

    /// Sets this replica's `share` of the process-wide limits, and the log size that triggers a
    /// snapshot.
    pub fn keep_to(&mut self, share: ResourceShare, snapshot_log_bytes: u64) {
        let on = &mut self.local;
        (on.settings.share, on.settings.snapshot_log_bytes) = (share, snapshot_log_bytes);
        on.log.borrow_mut().keep_to(share);
        on.group.iter_mut().for_each(|group| group.keep_to(share));
        self.apply_queue.keep_to(share);
        on.take_smallest_limit(on.smallest_memory_bytes());
    }

    /// Sets whether this replica may be missing entries that were committed a while ago, and
    /// whether it has had no leader for a while. In a sharded cluster, call this on each tick.
    pub fn set_standing(&mut self, is_catching_up: bool, is_cut_off: bool) {
        let on = &mut self.local;
        let replays = on.group().is_none_or(|group| on.applied() < group.committed_at_start());
        let freshness = match (replays, is_cut_off, is_catching_up) {
            (false, true, _) => ReplicaFreshness::CutOff,
            (false, false, false) => ReplicaFreshness::Recent,
            _ => ReplicaFreshness::Behind,
        };
        let (now, told_bytes) = (on.now(), self.eviction.told_bytes(on));
        if let Some(share) = &mut on.memory_share {
            share.told_bytes = told_bytes;
            share.on_tick(now, freshness);
        }
    }

    /// With shards: sets the memory usage of the other members' nodes. The usage takes effect at
    /// the next [`Replica::set_cluster_limits`].
    pub fn set_other_machines(&mut self, loads: impl Iterator<Item = NodeMemoryUsage>) {
        if let Some(share) = &mut self.local.memory_share {
            share.hear(loads);
        }
    }

    /// Records that this node's wall clock, which shows `wall_ms` at `now`, appears to be correct.
    /// `clock_agreement` says whether other nodes' clocks confirm that.
    pub fn found_near(&mut self, wall_ms: u64, now: Mono, clock_agreement: PeerClockAgreement) {
        let offset = self.keyspace().clock_offset();
        self.local.timestamp.found_near(wall_ms, now, clock_agreement, offset);
    }

    /// Sets the clock that `TIME` shows; see [`quorate_api::Status::majority_epoch_ms`]. Returns
    /// true if that clock has changed.
    pub fn set_majority_epoch(&mut self, epoch_ms: Option<i64>) -> bool {
        std::mem::replace(&mut self.local.timestamp.majority_epoch_ms, epoch_ms) != epoch_ms
    }

    /// Requests another entry that confirms member removals. A member may have missed the last such
    /// entry because of a restart, a snapshot or a leader change.
    pub fn dispel_doubts(&mut self) {
        self.local.dispel_doubts();
    }

    /// Kills the read-only scripts on worker threads. Returns false if there are none.
    pub fn kill_reading_scripts(&self) -> bool {
        self.reads.deferred.kill_scripts()
    }

    /// Wakes the node's event loop for another iteration.
    pub fn wake(&mut self) {
        self.local.wake();
    }

    /// Call this when a client has consumed a large reply, so that its next long read or write can
    /// start.
    pub fn memory_freed(&mut self, session: &SharedSession) {
        if session.is_next_held_a_write() {
            self.go_on(session);
            self.wake();
        }
        self.reads.deferred.start_long(&self.local);
    }

    /// Compares the memory usage of the data with the memory limits.
    pub fn watch_memory(&mut self) {
        self.limit.watch(&self.local);
    }

    /// Records the node's measurement of the used and free space on the data volume.
    pub fn volume_measured(&mut self, measured: DiskUsage) {
        let (engine_bytes, now) = (self.keyspace().engine().stats().disk_bytes, self.now());
        match &mut self.local.memory_share {
            Some(share) => share.tell_files(measured.used + engine_bytes, measured.free),
            None => self.local.disk_share.note(measured, engine_bytes, now),
        }
    }

    /// Retains the log entries after `archived` for the log archive, as far as there is space. Pass
    /// `None` if there is no archive.
    pub fn keep_for_archive(&mut self, archived: Option<Index>) {
        self.local.disk_share.archived = archived;
    }

    /// Recomputes the division of disk space between state and log if many bytes have been applied
    /// since the last computation. Returns true if it did.
    pub fn divide_volume_if_grown(&mut self) -> bool {
        let has_grown = self.disk_share.is_outdated(self.machine.entry_bytes);
        if has_grown {
            self.durability.divide_volume(&mut self.local);
        }
        has_grown
    }

    /// Starts an engine flush before shutdown, so that the next startup has nothing to replay.
    /// Returns the index that the flush covers.
    pub fn flush_before_the_end(&mut self) -> Index {
        self.local.machine.flush_soon();
        self.local.start_engine_work();
        self.applied()
    }

    /// True when shutdown need not wait for a flush up to `index`: the flush is complete, is not
    /// needed, or can't complete because the disk is full.
    pub fn is_flushed(&self, index: Index) -> bool {
        self.durability.is_flushed(&self.local, index)
    }

    /// Records data corruption that a backup has found. The node stops once all other voters are
    /// reachable.
    pub fn found_damage(&mut self, what: String) {
        self.scrub.found_damage(&self.local, what);
    }

    /// Sends the hash of all records from the last daily data check (scrub) to the other members,
    /// while that result is recent.
    pub fn tell_finding(&self) {
        self.scrub.tell_finding(self);
    }

    /// Returns the table of users, updated to the applied state.
    pub fn roster(&self) -> Rc<SharedUsers> {
        self.users.roster.follow(self.keyspace().users());
        Rc::clone(&self.users.roster)
    }

    /// Publishes applied ACL changes to the connections, and then replies to the ACL commands whose
    /// changes the other members have confirmed.
    pub fn advance_users(&mut self) -> bool {
        self.users.advance(&mut self.local)
    }

    /// Obtains a read index for the queued reads, from a heartbeat round or from the leader.
    pub fn ask_for_reads(&mut self) -> bool {
        self.reads.ask(&mut self.local)
    }

    /// Executes the reads whose read index has been applied.
    pub fn serve_reads(&mut self) -> Result<bool, FatalError> {
        let any = self.reads.serve(&mut self.local, &mut self.scripts, &self.apply_queue)?;
        for (batch, now_ms) in std::mem::take(&mut self.reads.rehearsals) {
            self.rehearse(batch, now_ms)?;
        }
        Ok(any)
    }

    /// Handles a piece of the leader's snapshot. Returns true if `NodeEffect::PieceTaken` will
    /// follow.
    pub fn snapshot_piece(&mut self, from: NodeId, payload: Bytes) -> bool {
        self.receiver.take_piece(&self.local, from, payload)
    }

    /// Handles the final response of a member to which this node has sent a snapshot.
    pub fn snapshot_done(&mut self, from: NodeId, payload: Bytes) {
        self.sender.done(&mut self.local, &mut self.durability, from, payload);
    }

    /// Reads and sends the next pieces of outgoing snapshots, on links that are not busy.
    pub fn feed_transfers(&mut self) -> bool {
        self.sender.feed(&self.local)
    }
}
