//! Watchers of versioned keys (`docs/decisions/0046`).
//!
//! Every member has the whole history, so each serves its own watchers, and nothing is replicated.
//! Applying knows nothing of them: this part sees that the revision has grown, and reads the
//! changes like a client. A snapshot is therefore no special case. `table` has the watchers and
//! says what to read; this file does the reading.

mod index;
mod interval;
mod outage;
mod page;
mod pages;
mod reader;
pub(crate) mod stream;
mod table;

use std::sync::{Arc, Weak};
use std::task::{Context, Waker};
use std::time::Duration;

use quorate_api::acl::Users;
use quorate_api::versioned::{KeyRange, RangeRequest, Refusal, Request};
use quorate_api::{CommandId, Figures, command};
use quorate_keyspace::Spent;
use quorate_replica::Replica;

use self::interval::Interval;
use self::outage::Outage;
use self::reader::{Reader, Refused};
use self::table::{Barrier, Revisions, STEPS_MAX, Table};
use crate::internal_session::{InternalSession, call};
use crate::local::LocalNode;

/// What a barrier's read is for: catching up with the cluster format, or learning the revision.
enum Asked {
    Format,
    Revision,
}

#[derive(Default)]
pub(crate) struct Watchers {
    table: Table,
    /// Reads the latest changes of all keys.
    recent: Reader,
    /// Reads for watchers that are behind.
    passes: Reader,
    /// A pass has ended in this turn, so no other may begin. Streams take pages only between turns,
    /// and more passes could push this page out of the cache unread.
    has_passed: bool,
    barrier: InternalSession<(Barrier, Asked)>,
    /// A barrier whose read has failed. The next tick repeats it.
    failed: Option<Barrier>,
    outage: Outage,
    /// The users as of the last tick.
    users: Weak<Users>,
}

impl Watchers {
    pub(crate) fn new(history_time: Duration, progress_interval: Duration) -> Self {
        Self { table: Table::new(history_time, progress_interval), ..Self::default() }
    }

    fn observe(&mut self, replica: &Replica) {
        let state = replica.keyspace().versioned();
        self.table.observe(Revisions { current: state.revision, compacted: state.compacted });
    }

    /// Goes on as far as this turn allows; true if the loop should look again.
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
        self.take_answers(local, replica, cx);
        let mut has_asked = false;
        if self.barrier.is_idle()
            && self.failed.is_none()
            && let Some(barrier) = self.table.take_barrier()
        {
            self.ask_for_barrier(replica, barrier);
            has_asked = true;
        }
        if self.table.work() {
            return has_asked;
        }
        if self.recent.is_idle()
            && let Some(from) = self.table.next_to_read()
        {
            self.recent.begin(replica, Interval::ALL, from);
            has_asked = true;
        }
        if self.passes.is_idle()
            && !self.has_passed
            && let Some((interval, from)) = self.table.next_pass()
        {
            self.passes.begin(replica, interval, from);
            has_asked = true;
        }
        has_asked
    }

    fn take_answers(&mut self, local: &LocalNode, replica: &mut Replica, cx: &mut Context<'_>) {
        let tasks = &*local.env.tasks;
        match self.recent.take(replica, tasks, cx) {
            None | Some(Err(Refused { why: Refusal::Compacted { .. }, .. })) => {}
            Some(Err(Refused { why: Refusal::Importing, .. })) => self.recent.is_resting = true,
            Some(Ok(page)) => self.table.add_recent(page, local.now()),
            Some(Err(Refused { from, why, .. })) => {
                tracing::warn!(revision = from, %why, "a revision can't be read for all watchers");
                self.table.skip_recent(from);
            }
        }
        if let Some(pass) = self.passes.take(replica, tasks, cx) {
            self.has_passed = true;
            match pass {
                Ok(page) => self.table.add_pass(page, local.now()),
                Err(it) => self.table.fail_pass(&it.interval, it.from, it.why.to_string()),
            }
        }
        match self.barrier.take(replica) {
            None => {}
            // The next tick retries. If there is no leader, the streams learn that from `outage`.
            Some((Err(_), (barrier, _))) => self.failed = Some(barrier),
            // This node's disk is full, so the leader answered, and the format is still unknown
            // here.
            Some((Ok(_), (barrier, Asked::Format))) if !replica.has_state() => {
                self.failed = Some(barrier);
            }
            Some((Ok(_), (barrier, Asked::Format))) => self.ask_for_revision(replica, barrier),
            Some((Ok(reply), (barrier, Asked::Revision))) => {
                let revision = RangeRequest::parse(reply).map(|range| range.revision);
                self.table.pass_barrier(&barrier, revision.map_err(|why| why.to_string()));
            }
        }
    }

    fn ask_for_barrier(&mut self, replica: &mut Replica, barrier: Barrier) {
        if command::spec(CommandId::VkvRange).format <= replica.format() {
            return self.ask_for_revision(replica, barrier);
        }
        // VKV.RANGE would be refused in this format. But a new member may just not have applied the
        // cluster's format yet, so catch up with DBSIZE first.
        self.barrier.begin(replica, &call(CommandId::Dbsize, &[]), (barrier, Asked::Format));
    }

    /// Any linearizable read of versioned keys tells the revision.
    fn ask_for_revision(&mut self, replica: &mut Replica, barrier: Barrier) {
        let (range, count_only) = (KeyRange::key(&b"\0"[..]), true);
        let read = RangeRequest { range, count_only, ..RangeRequest::default() };
        self.barrier.begin(replica, &read.call(), (barrier, Asked::Revision));
    }

    /// The work of this turn.
    pub(crate) fn spent(&self) -> Spent {
        let steps = self.table.steps as u64;
        Spent { records: steps, excess: steps }
    }

    /// Streams run next. True if work is left for the next turn.
    pub(crate) fn end_turn(&mut self) -> bool {
        (std::mem::take(&mut self.table.steps) >= STEPS_MAX) | std::mem::take(&mut self.has_passed)
    }

    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &mut Replica) {
        (self.recent.is_resting, self.passes.is_resting) = (false, false);
        if let Some(barrier) = self.failed.take() {
            self.ask_for_barrier(replica, barrier);
        }
        self.observe(replica);
        if self.table.streams() == 0 {
            // What was read for the last stream must not stay in memory.
            self.take_answers(local, replica, &mut Context::from_waker(Waker::noop()));
        } else {
            replica.ask_for_commits();
        }
        self.table.on_tick(local.now());
        if !self.table.pages.garbage.is_empty() {
            replica.free(Box::new(std::mem::take(&mut self.table.pages.garbage)));
        }
        let users = Arc::downgrade(replica.keyspace().users());
        let are_others = !std::mem::replace(&mut self.users, users).ptr_eq(&self.users);
        if self.outage.on_tick(replica, local.config.pace) || are_others {
            self.wake_all();
        }
    }

    /// Lets each stream check whether it has ended.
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
            "Those that wait for changes which must be read from the history again.",
            self.table.watchers_behind(),
        );
    }
}
