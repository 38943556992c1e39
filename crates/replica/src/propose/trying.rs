//! Schedules the speculative execution (*trial*) of batches that contain scripts or may exceed the
//! memory limit. A trial runs on the event loop, or on a worker thread if it is slow.
//!
//! While a trial runs on the worker thread, no other entry may be appended: writes wait, but reads
//! continue. If a membership change is appended anyway, or a blocked client that the entry serves
//! stops waiting, the trial restarts, unless one of its scripts was killed. If the node loses
//! leadership, the trial has no effect.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Group, Index, Term};
use quorate_env::Mono;

use crate::apply::error::ApplyError;
use crate::apply::prefetch::fetch_named;
use crate::entry;
use crate::frames::Frame;
use crate::jobs::BackgroundJobResult;
use crate::local::ReplicaContext;
use crate::propose::free_space::{self, DataGrowthAllowance};
use crate::propose::trial::BlockedClientsView;
use crate::propose::trial::{self, BuiltEntry, TrialExecutionContext};
use crate::scripts::node::ScriptNodeInfo;
use crate::scripts::{ScriptRuntime, limited, limits};
use crate::write::batch::{NextEntryBatches, PendingWrites};

/// How often the leader tells followers that their forwarded batches are waiting for a script.
const TELLING_EVERY: Duration = Duration::from_secs(1);

/// The result of a speculative execution, and the write batches that it used.
pub(crate) struct TrialResult {
    pub(crate) taken: NextEntryBatches,
    /// The entry to propose; `None` if the speculative execution must be repeated.
    pub(crate) made: Result<Option<BuiltEntry>, ApplyError>,
    /// SCRIPT KILL was acknowledged during the speculative execution, so the execution must not be
    /// repeated.
    pub(crate) is_killed: bool,
}

/// The input from which a speculative execution builds an entry.
pub(crate) struct TrialEntryInput {
    /// The batches, encoded as an entry with its timestamp and seed.
    pub(crate) bytes: Bytes,
    pub(crate) space: DataGrowthAllowance,
    /// The growth bounds of the requests without scripts, if those requests are known to fit into
    /// memory. The speculative execution then skips the requests after the last script.
    pub(crate) known: Option<free_space::EntryGrowthBounds>,
    /// The blocked clients, or `None` if no client is blocked.
    pub(crate) clients: Option<BlockedClientsView>,
}

/// A speculative execution that runs on a worker thread, or waits for its keys to be read from
/// disk.
pub(crate) struct PendingTrialExecution {
    number: u64,
    taken: NextEntryBatches,
    /// The input of the speculative execution. Set only while its keys are being read from disk.
    waiting: Option<TrialEntryInput>,
    /// The last log entry when the speculative execution began.
    last: (Index, Term),
    /// When the current script began, to within one tick.
    since: Mono,
    /// Set by the worker thread after each script, and cleared on each tick.
    has_ended_script: Arc<AtomicBool>,
    told_at: Mono,
    /// Asks the worker thread to kill one script. The worker thread clears the flag.
    killed: Arc<AtomicBool>,
    is_killed: bool,
    is_given_up: Arc<AtomicBool>,
}

impl PendingTrialExecution {
    /// Returns whether the result is still usable: this node is leader and the log has not grown.
    fn is_current(&self, on: &ReplicaContext) -> bool {
        on.is_leading() && on.group().map(Group::last) == Some(self.last)
    }

    fn end(self, made: Result<Option<BuiltEntry>, ApplyError>) -> TrialResult {
        TrialResult { taken: self.taken, made, is_killed: self.is_killed }
    }
}

/// Reports the execution time of each slow request of a speculative execution.
fn report_times(on: &ReplicaContext, taken: &NextEntryBatches, made: &BuiltEntry) {
    // An entry that begins with retries of blocked commands contains no other requests here.
    if taken.attempts.is_empty() {
        made.took.iter().for_each(|(nth, took)| tell_time(on, taken, *nth, *took));
    }
}

/// Reports the execution time of the `nth` request of `taken` to the node that received it.
fn tell_time(on: &ReplicaContext, taken: &NextEntryBatches, nth: usize, took: Duration) {
    let Some(mut nth) = nth.checked_sub(taken.batch.writes()) else {
        return taken.batch.executed(nth, took);
    };
    for one in &taken.inbound {
        if nth < one.answers {
            let number = one.number.wrapping_add(nth as u64);
            let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            on.send_frame(one.from, LinkKind::Control, &Frame::Executed { number, us });
            return;
        }
        nth -= one.answers;
    }
}

impl ScriptRuntime {
    /// Starts the speculative execution of the batches `taken`. Returns `None` if it continues
    /// later, after a disk read or on a worker thread.
    pub(crate) fn try_entry(
        &mut self,
        on: &mut ReplicaContext,
        taken: NextEntryBatches,
        plan: TrialEntryInput,
    ) -> Option<TrialResult> {
        // Fetch keys from disk first. Otherwise the first cache miss would abort the speculative
        // execution on the event loop, and all its scripts would run again.
        let Some(fetch) = fetch_named(on, &plan.bytes) else {
            return self.try_here(on, taken, plan);
        };
        let number = self.begin(on, taken, Some(plan)).number;
        on.read_elsewhere(move || BackgroundJobResult::FetchedForTrial {
            number,
            fetched: fetch.run().into(),
        });
        None
    }

    /// Resumes the speculative execution `number` after its keys were read from disk. Returns
    /// `None` if it moves to a worker thread or was abandoned.
    pub(crate) fn fetched(&mut self, on: &mut ReplicaContext, number: u64) -> Option<TrialResult> {
        let mut trying = self.trying.take_if(|trying| trying.number == number)?;
        let is_current = trying.is_current(on);
        match trying.waiting.take().filter(|_| is_current) {
            Some(plan) => self.try_here(on, trying.taken, plan),
            None => Some(trying.end(Ok(None))),
        }
    }

    /// Executes the entry speculatively on the event loop. Returns `None` if the execution has
    /// moved to a worker thread.
    fn try_here(
        &mut self,
        on: &mut ReplicaContext,
        taken: NextEntryBatches,
        plan: TrialEntryInput,
    ) -> Option<TrialResult> {
        let last = on.group().map(Group::last).unwrap_or_default();
        assert_eq!(last.0, on.applied(), "a trial runs on the state that its entry will find");
        // Each argument costs work that no budget limits, so a very large entry goes straight to a
        // worker thread.
        if entry::is_long(&plan.bytes) {
            self.try_elsewhere(on, taken, plan);
            return None;
        }
        let limits = limits(&on.settings);
        let node = ScriptNodeInfo::of(on, &self.shared);
        let (format, ReplicaContext { env, machine, .. }) = (on.format(), &mut *on);
        let time_us = env.clock.wall_us().max(self.time_us.get());
        self.time_us.set(time_us);
        let lua = limited(&mut self.lua, limits);
        let (keyspace, catalog) = machine.keyspace_and_catalog();
        let inputs = TrialExecutionContext {
            loop_since: Some((&*env.clock, env.clock.now())),
            lane_since: None,
            has_ended_script: &AtomicBool::new(false),
            killed: &AtomicBool::new(false),
            is_given_up: &AtomicBool::new(false),
            time_us: &self.time_us,
            space: plan.space,
            known: plan.known,
            clients: plan.clients.as_ref(),
            format,
            catalog,
            node: &node,
        };
        let (bytes, count) = (plan.bytes.clone(), taken.scripts());
        let made = trial::make_entry(keyspace, lua, &bytes, count, &inputs);
        if made.as_ref().is_err_and(ApplyError::is_deferred) {
            self.try_elsewhere(on, taken, plan);
            return None;
        }
        machine.tried_on_loop = last.0.next();
        if let Ok(made) = &made {
            report_times(on, &taken, made);
        }
        Some(TrialResult { taken, made: made.map(Some), is_killed: false })
    }

    /// Records that a speculative execution has begun. Nothing else may enter the log until it
    /// ends.
    fn begin(
        &mut self,
        on: &ReplicaContext,
        taken: NextEntryBatches,
        waiting: Option<TrialEntryInput>,
    ) -> &PendingTrialExecution {
        self.next_number += 1;
        let (number, since) = (self.next_number, on.now());
        let last = on.group().map(Group::last).unwrap_or_default();
        let (killed, is_given_up) = Default::default();
        self.trying.insert(PendingTrialExecution {
            number,
            taken,
            waiting,
            last,
            since,
            has_ended_script: Arc::default(),
            told_at: since,
            killed,
            is_killed: false,
            is_given_up,
        })
    }

    /// Executes the entry speculatively on a worker thread, from the beginning.
    fn try_elsewhere(
        &mut self,
        on: &ReplicaContext,
        taken: NextEntryBatches,
        plan: TrialEntryInput,
    ) {
        let count = taken.scripts();
        self.on_lane += u64::from(count > 0);
        let PendingTrialExecution { number, killed, is_given_up, has_ended_script, .. } =
            self.begin(on, taken, None);
        let has_ended_script = Arc::clone(has_ended_script);
        let (number, asked, dropped) = (*number, Arc::clone(killed), Arc::clone(is_given_up));
        let (dry_run, format) = (on.keyspace().dry_run(), on.format());
        let time_us = self.time_us.get() + 1;
        // Reserve one microsecond for each script, so that no two get the same time.
        self.time_us.set(time_us + count as u64);
        let (node, limits) = (ScriptNodeInfo::of(on, &self.shared), limits(&on.settings));
        let (clock, catalog) = (Arc::clone(&on.env.clock), on.machine.catalog().clone());
        on.jobs.run(&*on.lanes.scripts, move || {
            let TrialEntryInput { bytes, space, known, clients } = plan;
            let inputs = TrialExecutionContext {
                loop_since: None,
                lane_since: Some((&*clock, clock.now())),
                has_ended_script: &has_ended_script,
                killed: &asked,
                is_given_up: &dropped,
                time_us: &Cell::new(time_us),
                space,
                known,
                clients: clients.as_ref(),
                format,
                catalog: &catalog,
                node: &node,
            };
            let (made, fetched) = dry_run.run(|keyspace| {
                node.shared.lane_lua.with(|lua| {
                    trial::make_entry(keyspace, limited(lua, limits), &bytes, count, &inputs)
                })
            });
            BackgroundJobResult::Tried { number, made: Box::new(made), fetched }
        });
    }

    /// Handles the worker thread's result for the speculative execution `number`. Returns `None` if
    /// that execution was abandoned.
    pub(crate) fn tried(
        &mut self,
        on: &ReplicaContext,
        number: u64,
        made: Result<BuiltEntry, ApplyError>,
    ) -> Option<TrialResult> {
        let trying = self.trying.take_if(|trying| trying.number == number)?;
        let is_current = trying.is_current(on);
        let is_deferred = made.as_ref().is_err_and(ApplyError::is_deferred);
        debug_assert!(!is_deferred, "a trial that is deferred on its lane starts again for ever");
        if let Ok(made) = &made {
            report_times(on, &trying.taken, made);
        }
        let made = if is_deferred { Ok(None) } else { made.map(|it| is_current.then_some(it)) };
        Some(trying.end(made))
    }

    /// Abandons the speculative execution in progress, and returns its batches unchanged.
    pub(crate) fn give_up(&mut self) -> Option<TrialResult> {
        let trying = self.trying.take()?;
        trying.is_given_up.store(true, Ordering::Relaxed);
        Some(trying.end(Ok(None)))
    }

    /// Kills the script that is blocking writes. Returns false if no script is running.
    pub(crate) fn kill(&mut self) -> bool {
        let Some(running) = self.trying.as_mut().filter(|it| it.waiting.is_none()) else {
            return false;
        };
        running.killed.store(true, Ordering::Relaxed);
        running.is_killed = true;
        true
    }

    /// Notifies the members whose batches wait for a slow script, and returns its running time.
    pub(crate) fn on_tick(
        &mut self,
        on: &ReplicaContext,
        writes: &PendingWrites,
    ) -> Option<Duration> {
        let (trying, now) = (self.trying.as_mut()?, on.now());
        if trying.has_ended_script.swap(false, Ordering::Relaxed) {
            trying.since = now;
        }
        if now.since(trying.told_at) >= TELLING_EVERY {
            trying.told_at = now;
            for (node, number) in trying.taken.forwarded().chain(writes.waiting_inbound()) {
                on.send_frame(node, LinkKind::Control, &Frame::Trying { number });
            }
        }
        self.running_for(now)
    }

    /// How long the script that keeps writes waiting has run.
    pub(crate) fn running_for(&self, now: Mono) -> Option<Duration> {
        self.trying.as_ref().filter(|it| it.waiting.is_none()).map(|it| now.since(it.since))
    }
}
