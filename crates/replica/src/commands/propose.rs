//! Decides when the leader proposes its next entry, and assembles the entry from pending writes,
//! retries of blocked commands, housekeeping and evictions.
//!
//! The module [`decision`] contains the rules, and this module executes the decisions. An entry
//! whose effects follow from its arguments is built directly. Any other entry first gets a
//! speculative [`trial`] execution, which may cut the entry short; the remaining commands go into a
//! later entry. An entry that pops for blocked clients remains a [`draft`] until those clients are
//! confirmed to be still waiting.
//!
//! The leader builds one entry at a time, whose state is a [`NextEntryState`]. An entry passes
//! through a state without stopping if it has nothing to wait for.
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | idle | no entry is needed, or the entry must wait ([`ProposalReadiness`]) | idle |
//! | idle | [`BuildStrategy::Direct`], and the entry retries no blocked command | idle, proposed |
//! | idle | [`BuildStrategy::Direct`], and the entry retries blocked commands | draft |
//! | idle | [`BuildStrategy::Trial`], with unapplied entries or no work budget left | idle |
//! | idle | [`BuildStrategy::Trial`] otherwise | trial |
//! | trial | the trial builds an entry, and any [`large`] effects are staged | draft |
//! | trial | the trial must be repeated | idle, requeued |
//! | draft | all blocked clients are confirmed, and the log accepts the entry | idle, proposed |
//! | draft | a client leaves or is not confirmed in time, or the log is busy | idle, requeued |
//! | trial, draft | the log changes, or the node loses leadership or stops | idle, requeued |

pub(crate) mod carried;
mod decision;
pub(crate) mod draft;
pub(crate) mod free_space;
pub(crate) mod large;
pub(crate) mod trial;
pub(crate) mod trying;

use std::sync::Arc;
use std::task::Context;

use quorate_api::error::DISK_FULL;
use quorate_api::{CommandId, Error, command};
use quorate_consensus::{Group, ProposeError};
use quorate_keyspace::ClockOffset;

use self::carried::BlockedRetries;
use self::decision::{
    BuildStrategy, CommandSelection, LeaderStatus, NextEntryReasons, PredictedEffects,
    ProposalReadiness, QueuedCommands, SelectedRetries, TrialReason,
};
use self::draft::{BuildMethod, DraftEntry};
use self::free_space::{DataLimitTracker, EntryGrowthBounds, GrowthAllowance};
use self::trial::{BlockedClientsView, BuiltEntry, ServedClients};
use self::trying::{PendingTrial, TrialEntryInput};
use crate::commands::apply::queue::ApplyQueue;
use crate::commands::scripts::ScriptRuntime;
use crate::commands::tickets::BlockedCommands;
use crate::commands::tickets::clients::BlockedClients;
use crate::commands::tickets::queue::{ATTEMPTS_MAX, BlockedCommandQueue, BlockedRetryBatch};
use crate::commands::tickets::waiting::BlockedCommandIndex;
use crate::commands::write::batch::NextEntryBatches;
use crate::commands::write::cleaning::{CleanupScheduler, indexing_step, indexing_with_writes};
use crate::commands::write::eviction::Evictor;
use crate::commands::write::in_flight::ProposedEntry;
use crate::commands::write::inbound::LeaderQueue;
use crate::commands::write::own::own_rights;
use crate::commands::write::writes::refuse;
use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::context::service::{Action, CommandClass};
use crate::encoding::entry::{self, ApplyDurationClass, WorkEstimate};
use crate::encoding::format::CARRIED_FORMAT;
use crate::encoding::frames::ForwardRefusal;
use crate::state::machine::ReplyDestination;

/// The state of the entry that the leader is building.
pub(crate) enum NextEntryState {
    /// No entry has been started. `needs_trial` is true if the queued writes may exceed the free
    /// memory or unblock clients unpredictably, so that the leader is waiting to execute them
    /// speculatively.
    Idle {
        needs_trial: bool,
    },
    Trial(Box<PendingTrial>),
    Draft(Box<DraftEntry>),
}

impl Default for NextEntryState {
    fn default() -> Self {
        Self::Idle { needs_trial: false }
    }
}

impl NextEntryState {
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self, Self::Idle { .. })
    }

    pub(crate) fn is_trial(&self) -> bool {
        matches!(self, Self::Trial(_))
    }

    /// Requeues the entry's writes and retries of blocked commands, which were not proposed.
    pub(crate) fn abandon(
        self,
        on: &mut ReplicaContext,
        writes: &mut LeaderQueue<'_>,
        queue: &mut BlockedCommandQueue,
    ) {
        let (taken, is_killed) = match self {
            Self::Idle { .. } => return,
            Self::Trial(trial) => trial.cancel(on, writes.own, queue),
            Self::Draft(draft) => draft.cancel(queue),
        };
        writes.restore(taken);
        // A killed script must not restart, here or on the next leader.
        if is_killed {
            writes.refuse_as_busy(on);
        }
    }
}

/// The leader's state, and the components of the replica with which the leader builds an entry.
pub(crate) struct Proposer<'a> {
    pub(crate) on: &'a mut ReplicaContext,
    pub(crate) next_entry: &'a mut NextEntryState,
    pub(crate) writes: LeaderQueue<'a>,
    pub(crate) queue: &'a mut BlockedCommandQueue,
    pub(crate) clients: &'a mut BlockedClients,
    pub(crate) scripts: &'a mut ScriptRuntime,
    pub(crate) cleanup: &'a mut CleanupScheduler,
    pub(crate) limit: &'a mut DataLimitTracker,
    pub(crate) eviction: &'a mut Evictor,
    pub(crate) apply_queue: &'a mut ApplyQueue,
}

/// The result of the eviction check that precedes each entry.
enum EvictionCheck {
    /// The leader may build the entry with the queued writes.
    Proceed,
    /// The writes must wait, and nothing was proposed.
    Wait,
    /// An entry for eviction, housekeeping or a timestamp was proposed instead of the writes.
    Proposed,
}

/// Supplies the leader's current status to [`decision::readiness`].
struct ReplicaLeaderStatus<'a> {
    proposer: &'a Proposer<'a>,
    group: &'a Group,
    is_applied: bool,
}

impl LeaderStatus for ReplicaLeaderStatus<'_> {
    #[inline]
    fn awaits_disk_space(&self) -> bool {
        self.proposer.on.disk_share.is_sparing
    }

    #[inline]
    fn is_trial_running(&self) -> bool {
        self.proposer.next_entry.is_trial()
    }

    #[inline]
    fn is_log_applied(&self) -> bool {
        self.is_applied
    }

    #[inline]
    fn needs_applied_state(&self, commands: QueuedCommands) -> bool {
        let (queue, writes) = (&*self.proposer.queue, &self.proposer.writes);
        let needs_trial = match commands {
            QueuedCommands::Retries => queue.needs_trial,
            QueuedCommands::Writes | QueuedCommands::None => {
                matches!(self.proposer.next_entry, NextEntryState::Idle { needs_trial: true })
                    || writes.next_has_scripts()
            }
        };
        needs_trial || queue.has_left_clients
    }

    #[inline]
    fn exceeds_work_budget(&self) -> bool {
        self.proposer.on.is_turn_spent()
            && self.proposer.writes.next_work().cost == ApplyDurationClass::Long
    }

    #[inline]
    fn is_log_writing(&self) -> bool {
        self.group.is_writing()
    }
}

impl Proposer<'_> {
    pub(crate) fn tickets(&mut self) -> BlockedCommands<'_> {
        BlockedCommands { on: self.on, clients: self.clients, queue: Some(self.queue) }
    }

    /// Performs the leader's periodic work.
    pub(crate) fn on_tick(&mut self) -> Result<(), FatalError> {
        self.watch_trial();
        self.queue.pass_over_silent(self.on);
        self.expire_probes();
        if self.queue.awaits_idle() {
            let now_ms = self.on.now_ms();
            let keyspace = self.on.keyspace();
            self.queue.check_idle(keyspace, keyspace.clock_offset().to_wall(now_ms));
        }
        self.limit.size_tables(self.on, self.writes.own);
        self.eviction.store_policy(self.on, self.writes.own);
        if self.clock_step().is_some() {
            self.on.want_timestamp(self.on.keyspace().timestamp_ms() + 1);
        }
        Ok(self.cleanup.on_tick(self.on)?)
    }

    /// Advances the leader's next entry by one step. Returns false if nothing can be done now.
    pub(crate) fn propose(&mut self, cx: &mut Context<'_>) -> Result<bool, FatalError> {
        if let NextEntryState::Draft(_) = self.next_entry {
            return Ok(self.poll_draft(cx));
        }
        if self.next_entry.is_staging() {
            return Ok(self.stage_next());
        }
        if self.on.service.action(CommandClass::FreeingWrite) != Action::Execute {
            return Ok(false);
        }
        if self.on.keyspace().eviction_policy().evicts() {
            match self.evict_before_writes() {
                EvictionCheck::Proceed => {}
                EvictionCheck::Wait => return Ok(false),
                EvictionCheck::Proposed => return Ok(true),
            }
        }
        let demand = self.entry_demand();
        if demand.is_empty() {
            return Ok(false);
        }
        let Some(group) = &self.on.group else { return Ok(false) };
        let is_applied = group.last().0 == self.on.applied();
        let leader = ReplicaLeaderStatus { proposer: self, group, is_applied };
        let must_wait = match decision::readiness(demand, &leader) {
            ProposalReadiness::AwaitDiskSpace
            | ProposalReadiness::AwaitTrial
            | ProposalReadiness::AwaitApply
            | ProposalReadiness::AwaitNextIteration
            | ProposalReadiness::AwaitLogWrite => true,
            ProposalReadiness::GroupCommit => {
                self.writes.own.waits_for_group_commit(self.on, self.writes.inbound.writes(), cx)
            }
            ProposalReadiness::Immediate => false,
        };
        if must_wait {
            return Ok(false);
        }
        let Some(group) = &mut self.on.group else { return Ok(false) };
        let accepted = group.accepts(self.writes.next_bytes());
        // `accepts` may just have detected a full disk, which a speculative execution would report
        // as `OOM`. Update the service state first, so that it decides what happens to the writes.
        let state = self.on.leader_state();
        if self.on.set_service(state) {
            return Ok(true);
        }
        match accepted {
            Ok(()) => {}
            Err(ProposeError::Full) => {
                let (has_any, error) = (self.writes.has_any(), self.on.rejection_error());
                self.writes.refuse_all(self.on, &error, ForwardRefusal::Full);
                return Ok(has_any);
            }
            Err(ProposeError::Busy | ProposeError::NotLeader | ProposeError::TooLarge) => {
                return Ok(false);
            }
        }
        match self.clock_step() {
            Some(offset) => Ok(self.propose_offset(offset)),
            None if self.on.timestamp.awaits_confirmation(&*self.on.env.clock) => Ok(false),
            None => self.build_entry(is_applied, demand.housekeeping),
        }
    }

    /// If the wall clock has jumped, returns the new offset between the log's time and the wall
    /// clock, which the leader must replicate.
    fn clock_step(&mut self) -> Option<ClockOffset> {
        let ReplicaContext { timestamp, env, .. } = &mut *self.on;
        let offset = timestamp.step(&*env.clock)?;
        (self.on.format() >= command::spec(CommandId::ClockOffset).format).then_some(offset)
    }

    /// Proposes `offset` before any further write, whose absolute times depend on the offset.
    /// Returns false if the log has rejected the entry.
    fn propose_offset(&mut self, offset: ClockOffset) -> bool {
        let [log_ms, wall_ms, hold_ms] =
            [offset.log_ms, offset.wall_ms, offset.hold_ms].map(|ms| ms.to_string());
        let mut entry = Vec::new();
        entry::put_header(&mut entry);
        own_rights(self.on).put(&mut entry);
        entry::put_internal(
            &mut entry,
            CommandId::ClockOffset,
            &[log_ms.as_ref(), wall_ms.as_ref(), hold_ms.as_ref()],
        );
        entry::seal(&mut entry, offset.log_ms, 0);
        let is_proposed = self.on.group.as_mut().is_some_and(|it| it.propose(entry).is_ok());
        if is_proposed {
            tracing::warn!(
                log_ms,
                wall_ms,
                "the wall clock was stepped; TTLs of up to an hour are unchanged"
            );
            self.on.timestamp.adopt(offset);
        }
        is_proposed
    }

    /// Schedules the retries of blocked commands that are due, and returns the reasons for which
    /// the leader needs another entry.
    #[inline]
    fn entry_demand(&mut self) -> NextEntryReasons {
        let timestamp = self.on.is_timestamp_wanted();
        let has_retries =
            self.queue.is_ready(self.on.keyspace()) && !self.do_writes_precede_retries();
        let commands = if has_retries {
            QueuedCommands::Retries
        } else if self.writes.has_any() {
            QueuedCommands::Writes
        } else {
            QueuedCommands::None
        };
        // An entry for housekeeping alone would only delay the clients that were just answered and
        // are about to write again.
        let housekeeping = self.cleanup.is_wanted(&*self.on.env.clock)
            && (commands != QueuedCommands::None
                || !self.writes.own.group_commit.expects_more_writes(&*self.on.env.clock));
        NextEntryReasons { commands, housekeeping, timestamp }
    }

    /// Returns true if the queued writes get the next entry, because the previous entry rejected a
    /// blocked client for lack of memory and the writes may free some.
    fn do_writes_precede_retries(&self) -> bool {
        self.queue.gives_way && self.writes.has_any()
    }

    /// Builds the next entry, or starts executing it speculatively. Returns false if it must wait.
    fn build_entry(&mut self, is_applied: bool, housekeeping: bool) -> Result<bool, FatalError> {
        let (on, writes) = (&*self.on, &self.writes);
        let space = self.limit.free_space(on, writes.own, self.eviction.admits_at.is_some());
        let attempts_max = if self.do_writes_precede_retries() { 0 } else { ATTEMPTS_MAX };
        let queue = &mut *self.queue;
        let mut attempts = queue.take_ready(attempts_max);
        let waiting = Some(&*queue.waiting)
            .filter(|waiting| !waiting.places.is_empty() && on.format() >= CARRIED_FORMAT);
        let retries = selected_retries(queue, &attempts);
        let plan = decision::plan(retries, writes.next_has_scripts(), |scope| {
            predict((on, writes), waiting, space, &attempts, scope)
        });
        let (scope, has_clients) = (plan.scope(), waiting.is_some());
        // Remember that the speculative execution (trial) is postponed, so that `readiness` waits
        // for the earlier entries instead of repeating the prediction in every event loop
        // iteration.
        let deferred = match &plan {
            BuildStrategy::Trial(reason) if !is_applied || self.on.is_turn_spent() => Some(reason),
            BuildStrategy::Trial(_) | BuildStrategy::Direct(..) => None,
        };
        let queue = &mut *self.queue;
        queue.needs_trial = matches!(deferred, Some(TrialReason::UnpredictableRetries));
        let NextEntryState::Idle { needs_trial } = self.next_entry else {
            unreachable!("the leader builds one entry at a time")
        };
        *needs_trial = matches!(deferred, Some(TrialReason::UnpredictableWrites));
        if matches!(plan, BuildStrategy::Trial(_)) {
            debug_assert_eq!(
                attempts.is_empty(),
                scope == CommandSelection::WithWrites,
                "a trial begins with either retries or writes"
            );
            queue.give_back(&attempts);
            if deferred.is_some() {
                return Ok(false);
            }
            // Retry at most one blocked command. The speculative execution finds the other blocked
            // clients itself, in the order in which they can be served.
            attempts = queue.take_ready(usize::from(scope == CommandSelection::RetriesOnly));
        }
        queue.gives_way = false;
        self.eviction.note_entry();
        self.on.count_arguments(self.writes.next_work().args + attempts.work.args);
        let batches = match scope {
            CommandSelection::WithWrites => self.writes.take_next(),
            CommandSelection::RetriesOnly => None,
        };
        let taken = NextEntryBatches { attempts, ..batches.unwrap_or_default() };
        let known = match plan {
            BuildStrategy::Direct(_, PredictedEffects { carried, bounds }) => {
                return Ok(self.build_directly(taken, carried, bounds, housekeeping));
            }
            BuildStrategy::Trial(TrialReason::Scripts { known }) => known,
            BuildStrategy::Trial(
                TrialReason::UnpredictableWrites | TrialReason::UnpredictableRetries,
            ) => None,
        };
        self.start_trial(taken, space, known, has_clients)
    }

    /// Builds an entry without executing it speculatively, and proposes it. An entry that retries
    /// blocked commands first waits until their clients are confirmed to be connected.
    fn build_directly(
        &mut self,
        mut taken: NextEntryBatches,
        carried: BlockedRetries,
        bounds: EntryGrowthBounds,
        housekeeping: bool,
    ) -> bool {
        if taken.attempts.is_empty() && carried.tickets.is_empty() {
            let mut entry = taken.encode_in_place(carried.work.cost);
            self.seal(&mut entry);
            self.queue.has_left_clients = false;
            let made = BuiltEntry { entry, bounds, ..BuiltEntry::default() };
            self.propose_entry(taken, made, BuildMethod::Arguments { housekeeping });
            return true;
        }
        let mut entry = taken.encode(carried.work.cost);
        self.seal(&mut entry);
        let entry = carried.put_into(entry);
        let served = ServedClients { carried: carried.tickets, ..ServedClients::default() };
        let made = BuiltEntry { entry, bounds, served, ..BuiltEntry::default() };
        self.submit_draft(taken, made, BuildMethod::Arguments { housekeeping })
    }

    /// Starts the speculative execution (trial) of the batches `taken`. `has_clients` is true if
    /// their writes may unblock clients.
    fn start_trial(
        &mut self,
        taken: NextEntryBatches,
        space: GrowthAllowance,
        known: Option<EntryGrowthBounds>,
        has_clients: bool,
    ) -> Result<bool, FatalError> {
        // Mark the entry's apply duration class now. The cost of retrying blocked commands depends
        // on the state, and the speculative execution can't set that class later.
        let mut entry = taken.encode(if has_clients {
            ApplyDurationClass::ByState
        } else {
            ApplyDurationClass::Short
        });
        self.seal(&mut entry);
        let queue = &*self.queue;
        let clients = has_clients.then(|| BlockedClientsView {
            waiting: Arc::clone(&queue.waiting),
            supplied: if taken.attempts.is_empty() { Vec::new() } else { queue.supplied() },
            may_carry: !queue.carries_none,
        });
        let plan = TrialEntryInput { bytes: entry.into(), space, known, clients };
        self.try_entry(taken, plan)
    }

    /// Proposes an eviction entry if keys were selected for eviction, and decides whether the
    /// queued writes must wait. Runs before each entry, unless the policy is `noeviction`.
    fn evict_before_writes(&mut self) -> EvictionCheck {
        let (on, is_busy) = (&*self.on, self.apply_queue.is_busy());
        let Some(holds) = self.eviction.holds_writes(on, &self.writes, self.cleanup, is_busy)
        else {
            return EvictionCheck::Proceed;
        };
        let housekeeping = self.cleanup.is_wanted(&*on.env.clock);
        // Housekeeping, and reads that need a timestamp, get an entry even while the writes wait
        // for eviction.
        if !(self.eviction.has_victims() || (holds && (housekeeping || on.is_timestamp_wanted()))) {
            return if holds { EvictionCheck::Wait } else { EvictionCheck::Proceed };
        }
        let Some(group) = self.on.group.as_mut() else { return EvictionCheck::Proceed };
        match group.accepts(0) {
            // The disk is full, so the caller rejects the writes instead of making them wait.
            Err(ProposeError::Full) => EvictionCheck::Proceed,
            // Never propose during a speculative execution, because its entry must get the next
            // index.
            Ok(()) if !group.is_writing() && self.next_entry.is_idle() => {
                let next = group.last().0.next();
                let mut entry = self.eviction.entry_of_victims(self.on, next);
                self.seal(&mut entry);
                self.propose_entry(
                    NextEntryBatches::default(),
                    BuiltEntry { entry, ..BuiltEntry::default() },
                    BuildMethod::Arguments { housekeeping },
                );
                EvictionCheck::Proposed
            }
            _ => EvictionCheck::Wait,
        }
    }

    /// Writes the timestamp and the random seed into the header of `entry`.
    fn seal(&mut self, entry: &mut [u8]) {
        let ReplicaContext { timestamp, timestamp_wanted_ms, env, .. } = &mut *self.on;
        let timestamp_ms = timestamp.now_ms(&*env.clock).max(std::mem::take(timestamp_wanted_ms));
        entry::seal(entry, timestamp_ms, env.rng.next_u64());
    }

    /// Proposes the entry `made`, which was built from the batches `taken` and has its timestamp.
    fn propose_entry(&mut self, taken: NextEntryBatches, made: BuiltEntry, source: BuildMethod) {
        assert!(self.next_entry.is_idle(), "a trial or draft needs this log index");
        let BuiltEntry { entry: mut bytes, messages, has_logged_messages, bounds, .. } = made;
        let NextEntryBatches { attempts, mut batch, inbound } = taken;
        let Self { on, writes, cleanup, .. } = self;
        let Some(next) = on.group().map(|group| group.last().0.next()) else { return };
        let since = on.now();
        let for_writes = indexing_with_writes(on, bytes.len(), cleanup.have_left_some());
        if cleanup.go_with(bytes.len())
            || for_writes.is_some()
            || matches!(source, BuildMethod::Arguments { housekeeping: true })
        {
            let mut round = cleanup.begin(next, since, on.keyspace().records_put());
            let steps = indexing_step(on, round.clear_max).into_iter().chain(for_writes);
            round.indexing = steps.max_by_key(|step| step.records_max).unwrap_or_default();
            entry::put_housekeep(&mut bytes, round);
        }
        let answers =
            batch.reply_handles.len() + inbound.iter().map(|one| one.answers).sum::<usize>();
        if answers > 0 {
            writes.own.group_commit.reset();
        }
        let ours = batch.placed.clone().map(|placed| (ReplyDestination::Proposer, placed));
        self.apply_queue.fetch_early(on, next, &bytes, ours.as_slice());
        let Some(group) = &mut on.group else { return };
        match group.propose(bytes) {
            Ok((index, term)) => {
                batch.share_with(|| group.last_proposal().expect("the entry was just appended"));
                let is_killed = source == BuildMethod::Trial { is_killed: true };
                let entry = ProposedEntry {
                    index,
                    term,
                    batch,
                    is_killed,
                    answers,
                    messages,
                    has_logged_messages,
                    bounds,
                    since,
                };
                writes.own.in_flight.push_proposed(entry);
            }
            Err(error) => {
                cleanup.forget();
                self.refuse_unproposed(NextEntryBatches { attempts, batch, inbound }, error);
            }
        }
    }

    /// Rejects the writes `taken`, because the log has rejected their entry with `error`.
    fn refuse_unproposed(&mut self, taken: NextEntryBatches, error: ProposeError) {
        self.queue.give_back(&taken.attempts);
        let (reason, why) = match error {
            ProposeError::Full => (DISK_FULL.into(), ForwardRefusal::Full),
            ProposeError::TooLarge => (error.to_string(), ForwardRefusal::TooLarge),
            ProposeError::Busy | ProposeError::NotLeader => {
                (error.to_string(), ForwardRefusal::Busy)
            }
        };
        self.on.fail_batch(taken.batch, &Error::not_applied(reason));
        refuse(self.on, taken.inbound, why);
        // A follower applies a rejection to its whole forwarded batch, so any remainder of that
        // batch that is still queued here must not execute.
        refuse(self.on, self.writes.inbound.take_all(), why);
    }
}

/// Classifies the retries of blocked commands (`attempts`) that were just removed from `queue`.
#[inline]
fn selected_retries(queue: &BlockedCommandQueue, attempts: &BlockedRetryBatch) -> SelectedRetries {
    if attempts.is_empty() {
        SelectedRetries::None
    } else if queue.has_left_clients {
        SelectedRetries::Continued
    } else if queue.has_more() {
        SelectedRetries::Partial
    } else {
        SelectedRetries::All
    }
}

/// Predicts which blocked clients the next entry serves and how much it adds to the data. Returns
/// `None` if only a speculative execution can tell. The entry begins with `attempts`, which are
/// retries of blocked commands.
fn predict(
    (on, writes): (&ReplicaContext, &LeaderQueue<'_>),
    waiting: Option<&BlockedCommandIndex>,
    space: GrowthAllowance,
    attempts: &BlockedRetryBatch,
    scope: CommandSelection,
) -> Option<PredictedEffects> {
    let with_writes = scope == CommandSelection::WithWrites;
    let mut carried = BlockedRetries::default();
    if let Some(waiting) = waiting {
        let mut work = if with_writes { writes.next_work() } else { WorkEstimate::default() };
        work.add(attempts.work);
        let batches = writes.next_parts().filter(|_| with_writes);
        let batches = &mut std::iter::once(&*attempts.parts).chain(batches);
        carried = BlockedRetries::of_plain_pushes(waiting, on.keyspace(), batches, work)?;
    }
    let bounds = space.bounds(on, writes, attempts, with_writes.then_some(&carried))?;
    Some(PredictedEffects { carried, bounds })
}
