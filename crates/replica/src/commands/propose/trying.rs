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
use quorate_api::CommandId;
use quorate_api::buffers::SharedBufferKind;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Group, Index, ProposeError, Term};
use quorate_env::Mono;

use crate::commands::apply::prefetch::fetch_named;
use crate::commands::jobs::CommandJobResult;
use crate::commands::propose::draft::BuildMethod;
use crate::commands::propose::free_space::{self, GrowthAllowance};
use crate::commands::propose::large::{LargeTrialLimits, StagingEntries};
use crate::commands::propose::trial::{self, BlockedClientsView, BuiltEntry, TrialContext};
use crate::commands::propose::{NextEntryState, Proposer};
use crate::commands::scripts::node::ScriptNodeInfo;
use crate::commands::scripts::{limited, limits};
use crate::commands::tickets::queue::BlockedCommandQueue;
use crate::commands::write::batch::{NextEntryBatches, PendingWrites};
use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::context::service::TimeoutClass;
use crate::encoding::entry;
use crate::encoding::frames::Frame;
use crate::state::error::ApplyError;

/// How often the leader tells followers that their forwarded batches are waiting for a script.
const TELLING_EVERY: Duration = Duration::from_secs(1);
/// The maximum number of unapplied log entries that carry pieces of a large script's effects.
const PIECES_IN_FLIGHT_MAX: u64 = 4;

/// The input from which a speculative execution builds an entry.
pub(crate) struct TrialEntryInput {
    /// The batches, encoded as an entry with its timestamp and seed.
    pub(crate) bytes: Bytes,
    pub(crate) space: GrowthAllowance,
    /// The growth bounds of the requests without scripts, if those requests are known to fit into
    /// memory. The speculative execution then skips the requests after the last script.
    pub(crate) known: Option<free_space::EntryGrowthBounds>,
    /// The blocked clients, or `None` if no client is blocked.
    pub(crate) clients: Option<BlockedClientsView>,
}

/// What a speculative execution (trial) is waiting for.
enum TrialPhase {
    /// The trial's keys are being read from disk.
    Fetching(TrialEntryInput),
    /// The trial is running on a worker thread.
    Running,
    /// The trial has built an entry. The entries with the pieces of a large script's effects must
    /// be proposed first.
    Staging(Box<StagingEntries>, BuiltEntry),
}

/// A speculative execution that did not complete at once on the event loop.
pub(crate) struct PendingTrial {
    number: u64,
    taken: NextEntryBatches,
    phase: TrialPhase,
    /// The last log entry when the speculative execution began, or its last proposed piece.
    last: (Index, Term),
    /// When the current script began, to within one tick, or when the last piece was proposed.
    since: Mono,
    /// Set by the worker thread after each script, and cleared on each tick.
    has_ended_script: Arc<AtomicBool>,
    told_at: Mono,
    /// Asks the worker thread to kill one script. The worker thread clears the flag.
    killed: Arc<AtomicBool>,
    is_killed: bool,
    is_given_up: Arc<AtomicBool>,
}

impl PendingTrial {
    /// Stops the worker thread. Returns the trial's batches, and whether a script was killed.
    pub(super) fn cancel(
        self,
        on: &ReplicaContext,
        writes: &mut PendingWrites,
        queue: &mut BlockedCommandQueue,
    ) -> (NextEntryBatches, bool) {
        self.is_given_up.store(true, Ordering::Relaxed);
        queue.give_back(&self.taken.attempts);
        // Delete the pieces that were already staged. If this write fails, housekeeping removes
        // them later.
        if let TrialPhase::Staging(pieces, _) = &self.phase
            && let Some(object) = pieces.begun()
        {
            writes.push_own(on, CommandId::StageDrop, &[object]);
        }
        (self.taken, self.is_killed)
    }
}

impl NextEntryState {
    /// Kills the script that is blocking writes. Returns false if no script is running.
    pub(crate) fn kill_script(&mut self) -> bool {
        let Self::Trial(trial) = self else { return false };
        let is_running = matches!(trial.phase, TrialPhase::Running);
        if is_running {
            trial.killed.store(true, Ordering::Relaxed);
            trial.is_killed = true;
        }
        is_running
    }

    /// How long the script that keeps writes waiting has run.
    pub(crate) fn script_running_for(&self, now: Mono) -> Option<Duration> {
        let Self::Trial(trial) = self else { return None };
        matches!(trial.phase, TrialPhase::Running).then(|| now.since(trial.since))
    }

    pub(super) fn is_staging(&self) -> bool {
        matches!(self, Self::Trial(trial) if matches!(trial.phase, TrialPhase::Staging(..)))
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

impl Proposer<'_> {
    /// Starts the speculative execution of the batches `taken`, which may continue later, after a
    /// disk read or on a worker thread. Returns false if the log cannot accept the entry yet.
    pub(super) fn try_entry(
        &mut self,
        taken: NextEntryBatches,
        plan: TrialEntryInput,
    ) -> Result<bool, FatalError> {
        // Fetch keys from disk first. Otherwise the first cache miss would abort the speculative
        // execution on the event loop, and all its scripts would run again.
        let Some(fetch) = fetch_named(self.on, &plan.bytes) else {
            return self.try_here(taken, plan);
        };
        let trial = self.begin_trial(taken, TrialPhase::Fetching(plan));
        let number = trial.number;
        *self.next_entry = NextEntryState::Trial(trial);
        self.on.read_elsewhere(move || CommandJobResult::FetchedForTrial {
            number,
            fetched: fetch.run().into(),
        });
        Ok(true)
    }

    /// Removes the trial `number`, unless it was abandoned earlier. Abandons the trial if the log
    /// has grown meanwhile, because its entry would find another state.
    fn take_trial(&mut self, number: u64) -> Option<Box<PendingTrial>> {
        let last = self.on.group().map(Group::last);
        match std::mem::take(self.next_entry) {
            NextEntryState::Trial(trial) if trial.number == number => {
                if last == Some(trial.last) {
                    return Some(trial);
                }
                NextEntryState::Trial(trial).abandon(self.on, &mut self.writes, self.queue);
            }
            other => *self.next_entry = other,
        }
        None
    }

    /// Resumes the speculative execution `number` after its keys were read from disk.
    pub(crate) fn trial_fetched(&mut self, number: u64) -> Result<(), FatalError> {
        let Some(trial) = self.take_trial(number) else { return Ok(()) };
        let TrialPhase::Fetching(plan) = trial.phase else {
            unreachable!("a trial keeps its input while its keys are read")
        };
        self.try_here(trial.taken, plan).map(drop)
    }

    /// Handles the worker thread's result for the speculative execution `number`.
    pub(crate) fn trial_ended(
        &mut self,
        number: u64,
        mut made: Result<BuiltEntry, ApplyError>,
    ) -> Result<(), FatalError> {
        let Some(mut trial) = self.take_trial(number) else { return Ok(()) };
        if let Ok(built) = &mut made
            && let Some(pieces) = built.pieces.take()
        {
            trial.phase = TrialPhase::Staging(pieces, std::mem::take(built));
            trial.since = self.on.now();
            *self.next_entry = NextEntryState::Trial(trial);
            return Ok(());
        }
        self.end_trial(trial.taken, made, trial.is_killed).map(drop)
    }

    /// Proposes the next piece of a script's effects, or finally the entry that applies them.
    /// Returns false if the log cannot accept another entry yet.
    pub(super) fn stage_next(&mut self) -> bool {
        let NextEntryState::Trial(trial) = &*self.next_entry else { return false };
        let Some(mut trial) = self.take_trial(trial.number) else { return true };
        let (applied, now) = (self.on.applied(), self.on.now());
        let (TrialPhase::Staging(pieces, made), Some(group)) =
            (&mut trial.phase, &mut self.on.group)
        else {
            unreachable!("only a leader stages effects")
        };
        let accepted = group.accepts(pieces.next_bytes() + made.entry.len());
        let is_ready = trial.last.0.0 - applied.0 < PIECES_IN_FLIGHT_MAX
            && matches!(accepted, Ok(()) | Err(ProposeError::Full));
        if is_ready {
            let Some(piece) = pieces.next() else {
                let made = std::mem::take(made);
                return self.submit_trial(trial.taken, made, trial.is_killed);
            };
            match accepted.and_then(|()| group.propose(piece)) {
                Ok(last) => (trial.last, trial.since) = (last, now),
                Err(error) => {
                    self.refuse_unproposed(std::mem::take(&mut trial.taken), error);
                    trial.cancel(self.on, self.writes.own, self.queue);
                    return true;
                }
            }
        }
        *self.next_entry = NextEntryState::Trial(trial);
        is_ready
    }

    fn submit_trial(&mut self, taken: NextEntryBatches, made: BuiltEntry, is_killed: bool) -> bool {
        // Report the execution times of slow requests. An entry that begins with retries of blocked
        // commands contains none of the clients' new requests.
        if taken.attempts.is_empty() {
            for &(nth, took) in &made.took {
                tell_time(self.on, &taken, nth, took);
            }
        }
        if made.has_refused_large {
            self.on.settings.buffers.account_of(SharedBufferKind::LargeRequests).note_refusal();
        }
        self.submit_draft(taken, made, BuildMethod::Trial { is_killed })
    }

    /// Submits the entry that a speculative execution has built.
    fn end_trial(
        &mut self,
        taken: NextEntryBatches,
        made: Result<BuiltEntry, ApplyError>,
        is_killed: bool,
    ) -> Result<bool, FatalError> {
        match made {
            Ok(made) => Ok(self.submit_trial(taken, made, is_killed)),
            Err(error) => {
                // The node stops, and then fails the requeued writes as not applied.
                self.queue.give_back(&taken.attempts);
                self.writes.restore(taken);
                Err(FatalError(error.to_string()))
            }
        }
    }

    /// Executes the entry speculatively on the event loop, or moves it to a worker thread.
    fn try_here(
        &mut self,
        taken: NextEntryBatches,
        plan: TrialEntryInput,
    ) -> Result<bool, FatalError> {
        let Self { on, scripts, .. } = self;
        let last = on.group().map(Group::last).unwrap_or_default();
        assert_eq!(last.0, on.applied(), "a trial runs on the state that its entry will find");
        // Each argument costs work that no budget limits, so a very large entry goes straight to a
        // worker thread.
        if entry::is_long(&plan.bytes) {
            self.try_elsewhere(taken, plan);
            return Ok(true);
        }
        let (limits, large) = (limits(&on.settings), LargeTrialLimits::of(on));
        let node = ScriptNodeInfo::of(on, &scripts.shared);
        let (format, ReplicaContext { env, machine, .. }) = (on.format(), &mut **on);
        scripts.advance_time(env.clock.wall_us());
        let lua = limited(&mut scripts.lua, limits);
        let (keyspace, catalog) = machine.keyspace_and_catalog();
        let inputs = TrialContext {
            loop_since: Some((&*env.clock, env.clock.now())),
            lane_since: None,
            has_ended_script: &AtomicBool::new(false),
            killed: &AtomicBool::new(false),
            is_given_up: &AtomicBool::new(false),
            time_us: &scripts.time_us,
            space: plan.space,
            large,
            is_large: false,
            known: plan.known,
            clients: plan.clients.as_ref(),
            format,
            catalog,
            node: &node,
        };
        let (bytes, count) = (plan.bytes.clone(), taken.scripts());
        let made = trial::make_entry(keyspace, lua, &bytes, count, &inputs);
        if made.as_ref().is_err_and(ApplyError::is_deferred) {
            self.try_elsewhere(taken, plan);
            return Ok(true);
        }
        machine.tried_on_loop = last.0.next();
        self.end_trial(taken, made, false)
    }

    fn begin_trial(&mut self, taken: NextEntryBatches, phase: TrialPhase) -> Box<PendingTrial> {
        self.scripts.next_number += 1;
        let since = self.on.now();
        Box::new(PendingTrial {
            number: self.scripts.next_number,
            taken,
            phase,
            last: self.on.group().map(Group::last).unwrap_or_default(),
            since,
            has_ended_script: Arc::default(),
            told_at: since,
            killed: Arc::default(),
            is_killed: false,
            is_given_up: Arc::default(),
        })
    }

    /// Executes the entry speculatively on a worker thread, from the beginning.
    fn try_elsewhere(&mut self, taken: NextEntryBatches, plan: TrialEntryInput) {
        let count = taken.scripts();
        let trial = self.begin_trial(taken, TrialPhase::Running);
        let (number, has_ended_script) = (trial.number, Arc::clone(&trial.has_ended_script));
        let (asked, dropped) = (Arc::clone(&trial.killed), Arc::clone(&trial.is_given_up));
        *self.next_entry = NextEntryState::Trial(trial);
        let Self { on, scripts, .. } = self;
        scripts.on_lane += u64::from(count > 0);
        let (dry_run, format) = (on.keyspace().dry_run(), on.format());
        let large = LargeTrialLimits::of(on);
        scripts.advance_time(on.env.clock.wall_us());
        let time_us = scripts.time_us.get() + 1;
        // Reserve one microsecond for each script, so that no two get the same time.
        scripts.time_us.set(time_us + count as u64);
        let (node, limits) = (ScriptNodeInfo::of(on, &scripts.shared), limits(&on.settings));
        let (clock, catalog) = (Arc::clone(&on.env.clock), on.machine.catalog().clone());
        on.jobs.run(&*on.lanes.scripts, move || {
            let TrialEntryInput { bytes, space, known, clients } = plan;
            let inputs = TrialContext {
                loop_since: None,
                lane_since: Some((&*clock, clock.now())),
                has_ended_script: &has_ended_script,
                killed: &asked,
                is_given_up: &dropped,
                time_us: &Cell::new(time_us),
                space,
                large,
                is_large: false,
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
            CommandJobResult::Tried { number, made: Box::new(made), fetched }
        });
    }

    /// On each tick: notifies the members whose batches wait for a slow script, and rejects the
    /// waiting writes once the script has exceeded the busy threshold.
    pub(super) fn watch_trial(&mut self) {
        let (NextEntryState::Trial(trial), now) = (&mut *self.next_entry, self.on.now()) else {
            return;
        };
        // Stop staging if no majority stores the pieces, so that the waiting writes can time out.
        if matches!(trial.phase, TrialPhase::Staging(..))
            && now.since(trial.since) > self.on.duration(TimeoutClass::Long)
        {
            return std::mem::take(self.next_entry).abandon(self.on, &mut self.writes, self.queue);
        }
        if trial.has_ended_script.swap(false, Ordering::Relaxed) {
            trial.since = now;
        }
        if now.since(trial.told_at) >= TELLING_EVERY {
            trial.told_at = now;
            for (node, number) in trial.taken.forwarded().chain(self.writes.inbound.numbers()) {
                self.on.send_frame(node, LinkKind::Control, &Frame::Trying { number });
            }
        }
        let ran = self.next_entry.script_running_for(now);
        if self.on.script_wait_limit().is_some_and(|limit| ran > Some(limit)) {
            self.writes.refuse_as_busy(self.on);
        }
    }
}
