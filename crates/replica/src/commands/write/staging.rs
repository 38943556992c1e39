//! Implements *staging*, which executes a command that stores a large collection as many short
//! writes (`docs/design/event-loop.md`).
//!
//! ```text
//!   STAGE.BEGIN ─► plan, on a lane ─► STAGE.PUT, one at a time ─► STAGE.PUBLISH ─► the reply
//!                        └──── a source has changed: STAGE.DROP, and the command as it is ────►
//! ```
//!
//! The client's node submits the steps through an internal session, so they reach the current
//! leader like any client's commands. A node stages one command at a time, because its *plan* (the
//! precomputed result, cut into pieces) needs much memory.
//!
//! Some commands always become one long entry. The consumer groups of a stream change without
//! changing the key's revision, so a copy of such a stream cannot be validated. A plan must fit
//! into memory, and all sources are checked before each piece, which limits the size of the result
//! and the number of arguments. Waiting for pending writes to the sources would slow down the same
//! commands on small keys.

mod index_drop;
mod transaction;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use quorate_api::command::{self, Flags};
use quorate_api::limits::{COMMAND_BYTES_MAX, UNSTAGED_COMMANDS_MAX};
use quorate_api::{Answer, Args, Call, CommandId, Error, OwnedArgs, Reply, Spec, Transaction};
use quorate_engine::EngineError;
use quorate_env::Mono;
use quorate_keyspace::{DropCursor, FetchedRecords, Keyspace, PlanResult, StagingPlan};

use self::index_drop::IndexDrop;
use self::transaction::StagedTransaction;
use crate::commands::jobs::CommandJobResult;
use crate::commands::write::batch::PendingWrites;
use crate::commands::write::own::write_in;
use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::context::memory_share::line::{ExclusiveWorkQueue, ExclusiveWorkTicket};
use crate::context::service::timeouts::CommandStage;
use crate::context::session::{ReplyHandle, SharedSession};
use crate::encoding::entry::{self, AclPreconditions, Part, PartDecoder};

/// The maximum number of times that a step is submitted. A leader change fails one attempt.
const ATTEMPTS_MAX: u32 = 3;

/// A client's command that may have to be staged, that is, executed as many short writes.
struct StagingRequest {
    reply_handle: ReplyHandle,
    db: u8,
    spec: &'static Spec,
    args: OwnedArgs,
    conditions: AclPreconditions,
    since: Mono,
}

/// The step whose result a multi-step write is waiting for.
enum StagingPhase {
    Begin,
    Plan,
    /// Waiting for the reply to STAGE.PUT, which stores the next piece of the precomputed result.
    Put(StagingPlan),
    Publish(StagingPlan),
}

/// The client command that is currently being executed as many short writes.
struct StagedWrite {
    request: StagingRequest,
    step: StagingPhase,
    /// The ID of the value that is being built: the reply to STAGE.BEGIN, which is also that
    /// write's revision.
    object: Option<u64>,
    /// The internal session that receives the replies to the steps.
    session: SharedSession,
    attempts: u32,
    cancelled: Arc<AtomicBool>,
    _first: ExclusiveWorkTicket,
}

#[derive(Default)]
pub(crate) struct StagingQueue {
    /// Commands whose source keys are being read from disk to learn their sizes, by job number.
    measuring: BTreeMap<u64, StagingRequest>,
    /// The last job number that was used in `measuring`.
    measured: u64,
    waiting: VecDeque<(ExclusiveWorkTicket, StagingRequest)>,
    build: Option<Box<StagedWrite>>,
    /// The running FT.DROPINDEX commands. They need no memory for a precomputed result, so they
    /// wait neither for `build` nor for each other.
    index_drops: Vec<IndexDrop>,
    /// The running large transactions. The buffer pool limits their total size.
    transactions: Vec<StagedTransaction>,
    /// A FIFO queue of the running and waiting multi-step writes of all replicas in this process,
    /// so that a shard with many such writes can't starve another shard.
    pub(crate) staged: ExclusiveWorkQueue,
}

/// True for a command that must be split into many short writes, or whose source keys must be read
/// from disk to decide that. A request with an idempotency key is never split, because the entry
/// that executes it must store its reply.
#[inline]
pub(crate) fn may_be_staged(keyspace: &mut Keyspace, call: &Call<'_>) -> bool {
    let Call { db, spec, args, .. } = *call;
    if DropCursor::applies_to(keyspace, spec, args) {
        return call.idempotency.is_none();
    }
    spec.flags.has(Flags::COPIES)
        && call.idempotency.is_none()
        && (stores_much(keyspace, db, spec, args)
            || keyspace.fetch_sources(db, spec, args).is_some())
}

/// True if the writing `transaction` is so large that it is submitted in pieces. Like a single
/// command, a transaction with an idempotency key is never split.
pub(crate) fn is_staged(on: &ReplicaContext, transaction: &Transaction) -> bool {
    let bytes_max = on.settings.staged_above_bytes.min(COMMAND_BYTES_MAX);
    (transaction.calls.len() > UNSTAGED_COMMANDS_MAX || transaction_bytes(transaction) > bytes_max)
        && transaction.idempotency.is_none()
        && stages_transactions(on)
}

/// True if every member can decode and execute a large transaction.
pub(crate) fn stages_transactions(on: &ReplicaContext) -> bool {
    on.format() >= command::spec(CommandId::StageExec).format
}

/// The size of a transaction's arguments and watched keys, with the lengths that precede them.
pub(crate) fn transaction_bytes(Transaction { calls, watches, .. }: &Transaction) -> usize {
    let args = calls.iter().map(|call| call.args.as_args());
    let args = args.map(|args| args.payload_bytes() + args.len() * size_of::<u32>());
    args.chain(watches.iter().map(|watch| watch.key.len())).sum()
}

#[inline]
fn stores_much(keyspace: &Keyspace, db: u8, spec: &'static Spec, args: Args<'_>) -> bool {
    spec.flags.has(Flags::COPIES)
        && keyspace.staged_elements(db, spec, args) > entry::LONG_ARGS as u64
}

/// Returns the error for a command that would run as a single log entry, if its result is too large
/// for the free memory. Such a command must stay out of the log: a member that ran out of memory
/// applying it would do so again at every restart.
pub(crate) fn refusal_unstaged(
    on: &ReplicaContext,
    db: u8,
    spec: &'static Spec,
    args: Args<'_>,
) -> Option<Reply> {
    stores_much(on.keyspace(), db, spec, args).then_some(())?;
    on.keyspace().refusal_unstaged(db, spec, args, on.spare_bytes())
}

impl StagingQueue {
    /// Returns whether no multi-step write is running or waiting.
    pub(crate) fn is_idle(&self) -> bool {
        self.build.is_none()
            && self.waiting.is_empty()
            && self.measuring.is_empty()
            && self.index_drops.is_empty()
            && self.transactions.is_empty()
    }

    /// Queues the request encoded in `part`, which may have to be split into many short writes. All
    /// earlier commands of its session are answered.
    pub(crate) fn stage(
        &mut self,
        on: &mut ReplicaContext,
        writes: &mut PendingWrites,
        reply_handle: ReplyHandle,
        part: Vec<u8>,
    ) {
        let mut parts = PartDecoder::bare(&part, Vec::new());
        let Ok(Some(Part::Command(command))) = parts.next() else {
            let request = (parts.conditions(), part);
            return self.transactions.push(StagedTransaction::start(
                on,
                writes,
                reply_handle,
                request,
            ));
        };
        let request = StagingRequest {
            reply_handle,
            db: command.db,
            spec: command.spec,
            args: parts.args(&command).into(),
            conditions: parts.conditions(),
            since: on.now(),
        };
        if DropCursor::applies_to(on.keyspace(), request.spec, request.args.as_args()) {
            return self.index_drops.push(IndexDrop::start(on, writes, request));
        }
        let (db, spec, args) = (request.db, request.spec, request.args.as_args());
        let Some(fetch) = on.machine.keyspace_mut().fetch_sources(db, spec, args) else {
            return self.route(on, writes, request);
        };
        self.measured += 1;
        let number = self.measured;
        self.measuring.insert(number, request);
        on.read_elsewhere(move || CommandJobResult::SourcesRead(number, fetch.run().into()));
    }

    /// Caches the source keys that a worker thread has read for command `number`. Then queues the
    /// command as a multi-step write if its result is large, and otherwise as an ordinary write.
    pub(crate) fn sources_read(
        &mut self,
        on: &mut ReplicaContext,
        writes: &mut PendingWrites,
        number: u64,
        fetched: FetchedRecords,
    ) {
        on.machine.keyspace_mut().admit(fetched);
        if let Some(request) = self.measuring.remove(&number) {
            self.route(on, writes, request);
        }
    }

    fn route(
        &mut self,
        on: &mut ReplicaContext,
        writes: &mut PendingWrites,
        request: StagingRequest,
    ) {
        if stores_much(on.keyspace(), request.db, request.spec, request.args.as_args()) {
            self.waiting.push_back((self.staged.join(), request));
        } else {
            request.push(on, writes);
        }
    }

    /// Submits the next step of each multi-step write whose previous step has completed.
    pub(crate) fn advance(
        &mut self,
        on: &mut ReplicaContext,
        writes: &mut PendingWrites,
        cx: &mut Context<'_>,
    ) {
        for mut index_drop in std::mem::take(&mut self.index_drops) {
            match index_drop.poll(on, writes, cx) {
                Poll::Pending => self.index_drops.push(index_drop),
                Poll::Ready(answer) => {
                    on.answer(index_drop.request.reply_handle, answer);
                    cx.waker().wake_by_ref();
                }
            }
        }
        for mut transaction in std::mem::take(&mut self.transactions) {
            match transaction.poll(on, writes, cx) {
                Poll::Pending => self.transactions.push(transaction),
                Poll::Ready(answer) => {
                    on.answer(transaction.reply_handle, answer);
                    cx.waker().wake_by_ref();
                }
            }
        }
        while self.build.is_some() || !self.waiting.is_empty() {
            if let Some(build) = self.build.take() {
                let Poll::Ready(answer) = build.session.poll_answer(cx) else {
                    self.build = Some(build);
                    return;
                };
                self.step_answered(on, writes, build, answer);
            } else {
                // If another replica is first in the queue, the next tick checks again.
                let next = self.waiting.pop_front_if(|(place, _)| place.is_first());
                let Some((first, request)) = next else { return };
                let (step, session, cancelled) =
                    (StagingPhase::Begin, SharedSession::default(), Arc::default());
                let build = StagedWrite {
                    request,
                    step,
                    object: None,
                    session,
                    attempts: 0,
                    cancelled,
                    _first: first,
                };
                self.send_step(on, writes, Box::new(build));
            }
            // Wake the event loop, because commands queued after an answered one can now proceed.
            cx.waker().wake_by_ref();
        }
    }

    fn step_answered(
        &mut self,
        on: &mut ReplicaContext,
        writes: &mut PendingWrites,
        mut build: Box<StagedWrite>,
        answer: Answer,
    ) {
        match (answer, std::mem::replace(&mut build.step, StagingPhase::Plan)) {
            (Ok(Reply::Int(object)), StagingPhase::Begin) => {
                self.plan(on, build, object.cast_unsigned());
            }
            (Ok(Reply::Ok), StagingPhase::Put(mut plan)) => {
                // Free the piece on a worker thread: freeing a large block makes the allocator
                // merge the millions of small blocks that the plan has left in the same arena.
                on.free(Box::new(plan.pieces.pop_front()));
                self.follow_plan(on, writes, build, plan);
            }
            (Ok(Reply::Ok), StagingPhase::Publish(plan)) => {
                on.free(Box::new(plan.pieces));
                on.answer(build.request.reply_handle, Ok(plan.reply));
            }
            (answer, step) => {
                build.step = step;
                match answer {
                    Ok(_) => build.fall_back(on, writes),
                    Err(error) => self.step_failed(on, writes, build, error),
                }
            }
        }
    }

    fn step_failed(
        &mut self,
        on: &mut ReplicaContext,
        writes: &mut PendingWrites,
        build: Box<StagedWrite>,
        error: Error,
    ) {
        let error = match (error, &build.step) {
            // STAGE.PUBLISH must not be repeated: a nil reply would not tell whether the first
            // attempt took effect.
            (unknown @ Error::Unknown { .. }, StagingPhase::Publish(_)) => unknown,
            _ if build.attempts < ATTEMPTS_MAX && on.leader().is_some() => {
                return self.send_step(on, writes, build);
            }
            // No key has changed, whether or not this step is eventually applied.
            (Error::Unknown { .. }, _) => on.no_leader(),
            (error, _) => error,
        };
        let request = build.give_up(on, writes);
        on.answer(request.reply_handle, Err(error));
    }

    /// Starts computing the command's result, cut into pieces, on a worker thread. This node has
    /// applied STAGE.BEGIN, so its state is recent enough.
    fn plan(&mut self, on: &ReplicaContext, mut build: Box<StagedWrite>, object: u64) {
        build.object = Some(object);
        let command = (build.request.db, build.request.spec, build.request.args.clone());
        let cancelled = Arc::clone(&build.cancelled);
        let plan = on.keyspace().planner(object, command, on.spare_bytes(), cancelled);
        on.jobs.run(&*on.lanes.staging, move || CommandJobResult::Planned(object, plan()));
        self.build = Some(build);
    }

    /// Handles the result (`plan`) that a worker thread has computed for the multi-step write whose
    /// value has the ID `object`.
    pub(crate) fn planned(
        &mut self,
        on: &mut ReplicaContext,
        writes: &mut PendingWrites,
        object: u64,
        plan: Result<PlanResult, EngineError>,
    ) -> Result<(), FatalError> {
        match (self.build.take_if(|build| build.object == Some(object)), plan?) {
            (Some(build), PlanResult::Plan(plan)) => self.follow_plan(on, writes, build, *plan),
            (Some(build), PlanResult::AsItIs) => build.fall_back(on, writes),
            (Some(build), PlanResult::StoresNothing) => {
                build.give_up(on, writes).push_unchecked(on, writes);
            }
            (Some(build), PlanResult::Refused(reply)) => {
                let request = build.give_up(on, writes);
                on.answer(request.reply_handle, Ok(reply));
            }
            (None, plan) => on.free(Box::new(plan)),
        }
        Ok(())
    }

    fn follow_plan(
        &mut self,
        on: &mut ReplicaContext,
        writes: &mut PendingWrites,
        mut build: Box<StagedWrite>,
        plan: StagingPlan,
    ) {
        build.attempts = 0;
        build.step = if plan.pieces.is_empty() {
            StagingPhase::Publish(plan)
        } else {
            StagingPhase::Put(plan)
        };
        if build.is_outdated(on) {
            build.fall_back(on, writes);
        } else {
            self.send_step(on, writes, build);
        }
    }

    fn send_step(
        &mut self,
        on: &ReplicaContext,
        writes: &mut PendingWrites,
        mut build: Box<StagedWrite>,
    ) {
        let begin = OwnedArgs::new([command::spec(CommandId::StageBegin).name]);
        let (id, args) = match &build.step {
            StagingPhase::Begin => (CommandId::StageBegin, &begin),
            StagingPhase::Put(plan) => {
                (CommandId::StagePut, plan.pieces.front().expect("a piece is left"))
            }
            StagingPhase::Publish(plan) => (CommandId::StagePublish, &plan.publish),
            StagingPhase::Plan => unreachable!("a plan is not sent"),
        };
        let StagingRequest { db, conditions, .. } = build.request;
        writes.push_command(on, write_in(&build.session), (conditions, db), id, args.as_args());
        build.attempts += 1;
        self.build = Some(build);
    }

    /// Called on each tick. Falls back to a single log entry for a command whose source keys have
    /// changed while its result is being computed, and for commands that have waited too long.
    pub(crate) fn on_tick(&mut self, on: &mut ReplicaContext, writes: &mut PendingWrites) {
        let is_useless =
            |build: &StagedWrite| matches!(build.step, StagingPhase::Plan) && build.is_outdated(on);
        if self.build.as_deref().is_some_and(is_useless)
            && let Some(build) = self.build.take()
        {
            build.fall_back(on, writes);
        }
        while let Some((_, request)) = self
            .waiting
            .pop_front_if(|(_, it)| on.is_overdue(CommandStage::Waiting, it.since, false))
        {
            request.push(on, writes);
        }
    }

    /// Fails all running and waiting multi-step writes, because this node has stopped.
    pub(crate) fn fail_all(&mut self, on: &mut ReplicaContext, stopped: &Error, unknown: &Error) {
        if let Some(build) = self.build.take() {
            build.cancelled.store(true, Ordering::Relaxed);
            let error =
                if matches!(build.step, StagingPhase::Publish(_)) { unknown } else { stopped };
            on.answer(build.request.reply_handle, Err(error.clone()));
        }
        for index_drop in self.index_drops.drain(..) {
            on.answer(index_drop.request.reply_handle, Err(unknown.clone()));
        }
        for transaction in self.transactions.drain(..) {
            let error = if transaction.is_executing() { unknown } else { stopped };
            on.answer(transaction.reply_handle, Err(error.clone()));
        }
        let measuring = std::mem::take(&mut self.measuring).into_values();
        for request in measuring.chain(self.waiting.drain(..).map(|(_, request)| request)) {
            on.answer(request.reply_handle, Err(stopped.clone()));
        }
    }
}

impl StagingRequest {
    /// Queues the command as a single slow log entry, or replies with an error if its result is too
    /// large for the free memory.
    fn push(self, on: &mut ReplicaContext, writes: &mut PendingWrites) {
        match refusal_unstaged(on, self.db, self.spec, self.args.as_args()) {
            Some(refusal) => on.answer(self.reply_handle, Ok(refusal)),
            None => self.push_unchecked(on, writes),
        }
    }

    fn push_unchecked(self, on: &ReplicaContext, writes: &mut PendingWrites) {
        let Self { reply_handle, db, spec, args, conditions, .. } = self;
        writes.push_command(on, reply_handle, (conditions, db), spec.id, args.as_args());
    }
}

impl StagedWrite {
    fn is_outdated(&self, on: &ReplicaContext) -> bool {
        let StagingRequest { db, spec, args, .. } = &self.request;
        self.object.is_some_and(|at| on.keyspace().has_newer_source(*db, spec, args.as_args(), at))
    }

    /// Abandons the multi-step write, and executes its command as one log entry.
    fn fall_back(self, on: &mut ReplicaContext, writes: &mut PendingWrites) {
        assert_eq!(self.session.outstanding(), 0, "no STAGE.PUBLISH can still take effect");
        self.give_up(on, writes).push(on, writes);
    }

    /// Cancels the multi-step write, and submits STAGE.DROP to delete the pieces written so far.
    /// Nobody waits for that write: if it fails, housekeeping deletes the pieces later.
    fn give_up(self, on: &ReplicaContext, writes: &mut PendingWrites) -> StagingRequest {
        self.cancelled.store(true, Ordering::Relaxed);
        on.free(Box::new(self.step));
        if let Some(object) = self.object {
            writes.push_own(on, CommandId::StageDrop, &[&object.to_string()]);
        }
        self.request
    }
}
