//! Fills in the fields of a node's status that describe its replica.

use std::collections::BTreeMap;

use quorate_api::Status;
use quorate_api::alarm::{AlarmKind, AlarmKinds};
use quorate_api::status::Role;
use quorate_consensus::{Group, GroupRole};

use crate::context::disk_state::DiskState;
use crate::replica::Replica;
use crate::replica::timings::EntryLatencies;
use crate::storage::snapshots::PersistenceMode;

impl Replica {
    /// Returns a status with this replica's metrics. The node fills in the other fields.
    pub fn status(&self) -> Status {
        let mut status = Status {
            group: self.id.0,
            role: self.role(),
            loading: self.is_loading(),
            stopped: self.availability.stopped.clone(),
            not_catching_up: self.not_catching_up(),
            leader: self.leader().map_or(0, |leader| leader.0),
            forwarded: self.writes.forwarded,
            read_rounds: self.reads.rounds,
            reads: self.reads.served,
            ..Status::default()
        };
        status.trouble = self.trouble();
        status.majority_epoch_ms = self.timestamp.majority_epoch_ms;
        if self.is_leading() {
            status.clock_ahead_ms = self.timestamp.wall_ahead_ms(&*self.env.clock);
        }
        if let Some(group) = &self.group {
            status.term = group.term().0;
            status.commit = group.commit().0;
            status.elections_won = group.elections_won();
        }
        self.describe_log(&mut status);
        self.describe_state(&mut status);
        status
    }

    /// Returns the number of applied writes that each member has received from clients, by member
    /// number. The counts are estimates around a change of leader, and can restart at zero.
    pub fn write_origins(&self) -> &BTreeMap<u64, u64> {
        &self.writes.origins.0
    }

    /// Explains which members are failing to catch up and why, if there are any.
    pub fn not_catching_up(&self) -> Option<String> {
        self.catching_up.findings(self.now())
    }

    /// On the leader: the number of consecutive snapshot transfers to `node` that have failed.
    pub fn failed_snapshot_transfers(&self, node: quorate_consensus::NodeId) -> u64 {
        self.sender.failed_transfers(node)
    }

    fn trouble(&self) -> Option<String> {
        let doubtful = self.divergence.trouble().map(str::to_owned);
        let closed = || self.availability.closed_to_clients.clone();
        doubtful
            .or_else(closed)
            .or_else(|| self.availability.refused_by_others(self.group.as_ref(), self.now()))
    }

    /// The reasons why this replica currently rejects writes, other than a missing leader.
    ///
    /// Invariant: every condition that can reject writes for longer than a command waits is listed
    /// here. The exception is a quota, which restricts one application on a healthy cluster.
    pub fn refusals(&self) -> AlarmKinds {
        let (now, patience, log) = (self.now(), self.settings.patience, self.log.borrow());
        let is_over_memory = (self.is_over_memory() && !self.can_free_memory())
            || self.eviction.has_failed_lately(self);
        let is_full = self.disk_state() >= DiskState::LowOnSpace;
        let is_stalled =
            self.apply_queue.stalled_for(self).is_some() || self.is_log_write_overdue();
        // Without a busy reply threshold, writes wait behind a slow script instead of being
        // refused. Raise the alarm in that case too.
        let threshold = self.script_wait_limit().unwrap_or(patience);
        let is_busy = self.next_entry().and_then(|it| it.script_running_for(now)) > Some(threshold);
        let mut kinds = AlarmKinds::default();
        kinds.add_if(AlarmKind::NotServing, self.trouble().is_some());
        kinds.add_if(AlarmKind::MemoryFull, is_over_memory && !self.is_limit_a_quota());
        kinds.add_if(AlarmKind::DiskFull, is_full);
        kinds.add_if(AlarmKind::DiskStalled, is_stalled && !is_full);
        kinds.add_if(AlarmKind::OpenFiles, log.is_short_of_files());
        kinds.add_if(AlarmKind::ScriptBusy, is_busy);
        kinds.add_if(AlarmKind::Importing, self.keyspace().versioned().is_importing);
        kinds.add_if(AlarmKind::RaisedByHand, !self.keyspace().raised_alarms().is_empty());
        kinds
    }

    /// The write latencies since startup.
    pub fn timings(&self) -> &EntryLatencies {
        &self.timings
    }

    /// True while this node replays entries that were committed before startup. Even with a leader,
    /// the node then serves no clients, because those entries may change the users.
    pub fn is_loading(&self) -> bool {
        self.running_group().is_some_and(|it| self.machine.applied() < it.committed_at_start())
    }

    fn role(&self) -> Role {
        let Some(group) = self.running_group() else {
            return if self.availability.stopped.is_some() { Role::Stopped } else { Role::Waiting };
        };
        match group.role() {
            GroupRole::Leader => Role::Leader,
            GroupRole::Candidate => Role::Candidate,
            GroupRole::Follower if group.configuration().is_voter(self.node) => Role::Follower,
            GroupRole::Follower => Role::Learner,
        }
    }

    fn describe_log(&self, status: &mut Status) {
        let log = self.log.borrow();
        let stats = log.stats();
        status.log_first = log.first_index(self.id).0;
        status.log_last = log.last_index(self.id).0;
        status.log_bytes = stats.bytes;
        status.log_segments = stats.segments;
        status.fsyncs = stats.fsyncs;
        status.fsync_p99_us = u64::try_from(stats.fsync_p99.as_micros()).unwrap_or(u64::MAX);
        if let Some(why) = self.explain_lack_of_space() {
            status.read_only = Some(why.to_owned());
        } else if let Some(waited) = self.apply_queue.stalled_for(self) {
            let waited = waited.as_secs();
            let why = format!(
                "the storage engine has been unable to flush its data to disk for {waited} s"
            );
            status.read_only = Some(why);
        }
    }

    fn describe_state(&self, status: &mut Status) {
        let keyspace = self.machine.keyspace();
        let engine = keyspace.engine().stats();
        let counters = keyspace.counters();
        status.applied = keyspace.applied();
        status.digest = keyspace.digest();
        status.stamp_ms = keyspace.timestamp_ms();
        status.engine = self.settings.factory.kind().name();
        status.engine_records = engine.records;
        status.engine_payload_bytes = engine.payload_bytes;
        status.engine_memory_bytes = engine.memory_bytes;
        status.engine_waiting_bytes = keyspace.waiting_bytes();
        status.engine_held_bytes = engine.held_bytes;
        status.engine_waiting = engine.reclaimable + keyspace.flushed_keys();
        status.engine_disk_bytes = engine.disk_bytes;
        status.engine_durable = keyspace.engine().durable_applied();
        status.engine_flushes = engine.flushes;
        status.engine_runs = engine.runs;
        status.engine_waited_reads = engine.waited_reads;
        status.cold_reads = self.reads.deferred.cold;
        status.max_memory_bytes = self.memory_limit;
        status.has_versioned_reserve = self.versioned_reserve_bytes() > 0;
        let databases = keyspace.databases().into_iter();
        status.databases = databases.map(|row| (row.db, row.keys, row.expiring)).collect();
        status.writes = self.machine.writes;
        status.entries = self.machine.entries;
        (status.expired_keys, status.evicted_keys) = self.expired_and_evicted();
        status.eviction = keyspace.eviction_settings();
        status.can_evict_caches = (!keyspace.caches().is_empty()).then(|| keyspace.can_evict());
        status.holds_expiry = keyspace.holds_expiry();
        status.imports_versioned = keyspace.versioned().is_importing;
        status.raised_alarms = keyspace.raised_alarms();
        status.has_garbage = keyspace.has_garbage();
        status.lazily_freed = counters.freed;
        // Report 0 if the script count is not cached in memory: the metric is not worth a disk
        // read.
        status.scripts = keyspace.code().script_count().unwrap_or_default();
        status.lua_memory_bytes =
            self.scripts.lua.as_ref().map_or(0, |lua| lua.memory_bytes() as u64);
        status.script_calls = self.scripts.shared.counts.all();
        status.cross_slot = self.cross_slot();
        status.script_reruns = self.scripts.on_lane + self.reads.deferred.with_scripts;
        status.keyspace_hits = counters.hits;
        status.keyspace_misses = counters.misses;
        let mark = self.group.as_ref().and_then(Group::snapshot);
        status.snapshot_index = mark.map_or(0, |mark| mark.index.0);
        if let PersistenceMode::Files(files) = &self.durability {
            (status.snapshot_bytes, status.snapshots_made) = (files.bytes, files.made);
        }
        status.snapshots_sent = self.sender.begun;
        status.snapshots_installed = self.receiver.installed;
        status.scrubs = self.scrub.done;
        status.scrub_index = self.scrub.finding().map_or(0, |(index, _)| index.0);
        status.snapshot_arriving = self.receiver.arriving;
    }
}
