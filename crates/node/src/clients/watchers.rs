//! Serves etcd-style watches on versioned keys (`docs/design/etcd.md`).
//!
//! Every member stores the whole history, so each member serves its own watchers and no watch state
//! is replicated. The code that applies log entries is unaware of watchers. Instead, this module
//! notices that the revision has increased and reads the changes as a client would, so snapshots
//! need no special handling. `table` holds the watchers and decides which history to read, and this
//! file performs the reads.
//!
//! While a node has any watcher, it reads the changes of all versioned keys. A node that applies a
//! change together with its compaction cancels the watchers that need that change.

mod index;
mod interval;
mod outage;
mod page;
mod pages;
mod reader;
pub(crate) mod table;

use std::sync::{Arc, Weak};
use std::task::{Context, Waker};

use quorate_api::acl::Users;
use quorate_api::versioned::{KeyRange, RangeRequest, Refusal, Request};
use quorate_api::{CommandId, Figures, command};
use quorate_keyspace::WorkUnits;
use quorate_replica::Replica;

use self::interval::Interval;
use self::outage::OutageDetector;
use self::reader::{HistoryReader, RejectedRead};
use self::table::{BarrierResult, Revisions, STEPS_MAX, Table};
use crate::context::config::Config;
use crate::context::internal_session::{InternalSession, call};
use crate::context::local::LocalNode;

/// The purpose of a linearizable read on behalf of new watchers: to catch up with the cluster
/// format, or to get the current revision.
enum BarrierPurpose {
    Format,
    Revision,
}

#[derive(Default)]
pub(crate) struct Watchers {
    pub(crate) table: Table,
    /// Reads the latest changes of all keys from the history.
    recent: HistoryReader,
    /// Reads older history for watchers that are behind.
    catch_up: HistoryReader,
    /// A catch-up read has finished in this event loop iteration, so no other may start. Watch
    /// streams consume pages only between iterations, and further reads could evict the new page
    /// from the cache before it is consumed.
    has_finished_catch_up: bool,
    barrier: InternalSession<(BarrierResult, BarrierPurpose)>,
    /// A read barrier for new watchers whose linearizable read has failed. The next tick retries
    /// the read.
    failed_barrier: Option<BarrierResult>,
    pub(crate) outage: OutageDetector,
    /// The ACL users as of the last tick. When they change, all watch streams recheck their
    /// permissions.
    users: Weak<Users>,
}

impl Watchers {
    pub(crate) fn new(config: &Config) -> Self {
        let table =
            Table::new(config.history_time, config.watch_progress_interval, &config.buffers);
        Self { table, ..Self::default() }
    }

    pub(crate) fn observe(&mut self, replica: &Replica) {
        let state = replica.keyspace().versioned();
        self.table.observe(Revisions { current: state.revision, compacted: state.compacted });
    }

    /// Dispatches changes to watchers and starts history reads, within the budget of this event
    /// loop iteration. Returns true if a read was started, so that the event loop should call
    /// again.
    #[inline]
    pub(crate) fn advance(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        cx: &mut Context<'_>,
    ) -> bool {
        self.table.streams() > 0 && self.advance_streams(local, replica, cx)
    }

    fn advance_streams(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        cx: &mut Context<'_>,
    ) -> bool {
        self.observe(replica);
        self.handle_replies(local, replica, cx);
        let mut has_started_read = false;
        if self.barrier.is_idle()
            && self.failed_barrier.is_none()
            && let Some(barrier) = self.table.take_barrier()
        {
            self.start_barrier(replica, barrier);
            has_started_read = true;
        }
        if self.table.work() {
            return has_started_read;
        }
        if self.recent.is_idle()
            && let Some(from) = self.table.next_to_read()
        {
            self.recent.begin(replica, Interval::ALL, from);
            has_started_read = true;
        }
        if self.catch_up.is_idle()
            && !self.has_finished_catch_up
            && let Some((interval, from)) = self.table.next_catch_up()
        {
            self.catch_up.begin(replica, interval, from);
            has_started_read = true;
        }
        has_started_read
    }

    fn handle_replies(&mut self, local: &LocalNode, replica: &mut Replica, cx: &mut Context<'_>) {
        let tasks = &*local.env.tasks;
        match self.recent.take(replica, tasks, cx) {
            None | Some(Err(RejectedRead { why: Refusal::Compacted { .. }, .. })) => {}
            Some(Err(RejectedRead { why: Refusal::Importing, .. })) => {
                self.recent.is_backing_off = true;
            }
            Some(Ok(page)) => self.table.add_recent(page, local.now()),
            Some(Err(RejectedRead { from, why, .. })) => {
                tracing::warn!(revision = from, %why, "a revision can't be read for all watchers");
                self.table.skip_recent(from);
            }
        }
        if let Some(result) = self.catch_up.take(replica, tasks, cx) {
            self.has_finished_catch_up = true;
            match result {
                Ok(page) => self.table.add_catch_up(page, local.now()),
                Err(read) => {
                    self.table.fail_catch_up(&read.interval, read.from, read.why.to_string());
                }
            }
        }
        match self.barrier.take(replica) {
            None => {}
            // The next tick retries the read. If there is no leader, `outage` reports that to the
            // watch streams.
            Some((Err(_), (barrier, _))) => self.failed_barrier = Some(barrier),
            // The leader served the read because this node's disk is full, so this node has still
            // not applied the cluster format.
            Some((Ok(_), (barrier, BarrierPurpose::Format))) if !replica.has_state() => {
                self.failed_barrier = Some(barrier);
            }
            Some((Ok(_), (barrier, BarrierPurpose::Format))) => {
                self.read_revision(replica, barrier);
            }
            Some((Ok(reply), (barrier, BarrierPurpose::Revision))) => {
                let revision = RangeRequest::parse(reply).map(|range| range.revision);
                self.table.complete_barrier(&barrier, revision.map_err(|why| why.to_string()));
            }
        }
    }

    fn start_barrier(&mut self, replica: &mut Replica, barrier: BarrierResult) {
        if command::spec(CommandId::VkvRange).format <= replica.format() {
            return self.read_revision(replica, barrier);
        }
        // This node's current format would reject VKV.RANGE. However, a new member may simply not
        // have applied the cluster's format yet, so catch up with a linearizable DBSIZE first.
        self.barrier.begin(
            replica,
            &call(CommandId::Dbsize, &[]),
            (barrier, BarrierPurpose::Format),
        );
    }

    /// Starts a minimal linearizable range read, whose reply contains the current revision for
    /// `barrier`.
    fn read_revision(&mut self, replica: &mut Replica, barrier: BarrierResult) {
        let range = KeyRange::key(&b"\0"[..]);
        let read = RangeRequest { range, count_only: true, ..RangeRequest::default() };
        self.barrier.begin(replica, &read.call(), (barrier, BarrierPurpose::Revision));
    }

    /// Returns the work done for watchers in this event loop iteration.
    pub(crate) fn spent(&self) -> WorkUnits {
        let steps = self.table.steps as u64;
        WorkUnits { records: steps, excess: steps }
    }

    /// Resets the work budget at the end of an event loop iteration, before the watch streams run.
    /// Returns true if work may remain for the next iteration.
    pub(crate) fn end_turn(&mut self) -> bool {
        let is_budget_exhausted = std::mem::take(&mut self.table.steps) >= STEPS_MAX;
        let has_finished_catch_up = std::mem::take(&mut self.has_finished_catch_up);
        is_budget_exhausted | has_finished_catch_up
    }

    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &mut Replica) {
        self.recent.is_backing_off = false;
        self.catch_up.is_backing_off = false;
        if let Some(barrier) = self.failed_barrier.take() {
            self.start_barrier(replica, barrier);
        }
        self.observe(replica);
        if self.table.streams() == 0 {
            // Collect the reads that were started before the last stream closed, so that their
            // results do not stay in memory.
            self.handle_replies(local, replica, &mut Context::from_waker(Waker::noop()));
        } else {
            replica.ask_for_commits();
        }
        self.table.on_tick(local.now());
        if !self.table.pages.garbage.is_empty() {
            replica.free(Box::new(std::mem::take(&mut self.table.pages.garbage)));
        }
        let users = Arc::downgrade(replica.keyspace().users());
        let have_users_changed = !std::mem::replace(&mut self.users, users).ptr_eq(&self.users);
        if self.outage.on_tick(replica, local.config.pace) || have_users_changed {
            self.wake_all();
        }
    }

    /// Wakes every watch stream, so that each checks whether it must end or report an outage.
    pub(crate) fn wake_all(&mut self) {
        self.table.wake_all();
    }

    pub(crate) fn describe(&self, figures: &mut Figures) {
        figures.gauge(
            "versioned_watchers",
            "Watchers of versioned keys on this node.",
            self.table.watchers(),
        );
        figures.gauge(
            "versioned_watchers_behind",
            "Watchers that are behind, and are waiting for changes to be read from the history.",
            self.table.watchers_behind(),
        );
    }
}
