//! Reruns reads that the event loop could not complete on a worker thread, against a view of the
//! same state.
//!
//! ```text
//!   a read with scripts  ─► `script-reads`, where it delays only other scripts
//!   a search             ─► `searches`, under a larger budget ─► beyond that, `long-searches`
//!   any other read       ─► `reads`, under a larger budget ─► beyond that, `long-reads`
//! ```
//!
//! A long read keeps the view of its first attempt, so it never sees newer data than later, faster
//! reads of the same session. Long reads produce large replies, so they run one at a time, and a
//! client must consume one reply before its next reply is built. Any other read without scripts
//! joins their queue if its reply does not fit into the buffer pool.
//!
//! Searches follow the same rules on their own threads, where they wait in a
//! [fair queue](super::searches). A search therefore delays no other kind of read.
//!
//! A job is cancelled within one tick after it times out or all its sessions have closed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_api::buffers::{Account, Charge};
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::search::timed_out;
use quorate_api::{Args, Error};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_engine::{DeferReason, EngineError};
use quorate_env::{Clock, Mono};
use quorate_keyspace::{FetchedRecords, FrozenView, ListFormat, ReadBudget, ReadOutcome};

use super::ExecutableRead;
use crate::commands::jobs::CommandJobResult;
use crate::commands::read::reads::{ReadBatch, ReadQueues};
use crate::commands::read::searches::{SearchQueue, deadline_of};
use crate::commands::scripts::reads::{ReadScriptRunner, ScriptReadView};
use crate::context::local::ReplicaContext;
use crate::context::service::timeouts::CommandStage;
use crate::context::session::{ReplyHandle, Stopwatch, WEIGHED_BYTES_MIN, bytes_of};
use crate::encoding::entry::{self, Part, PartDecoder};
use crate::state::outcome::outcome_of;
use crate::state::placed::InterleavedReadView;

/// The most reads in one worker thread job.
const READS_MAX: usize = 32;
/// Once a job's replies exceed this size, the job completes only its short reads, because all its
/// replies stay in memory until the job ends.
const RETURNED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A keyspace view that several reads use, one after the other.
type SharedKeyspaceView = Arc<Mutex<FrozenView>>;

/// Selects the worker thread and the budget for a job.
enum ReadWorkerKind {
    Short(DeferReason),
    Long,
    Scripts(Box<ReadScriptRunner>),
    /// A search on its first attempt, with the end of its TIMEOUT.
    Search(Option<Mono>),
    LongSearch(Option<Mono>),
}

impl ReadWorkerKind {
    /// Returns whether a read that this job cannot complete runs again with a larger budget.
    fn is_first_attempt(&self) -> bool {
        matches!(self, Self::Short(_) | Self::Search(_))
    }
}

/// The result of one read on a worker thread.
struct ReadResult {
    /// `None` if the read was deferred again, for example because it exceeded its budget.
    outcome: Option<ReadOutcome>,
    /// The memory size of the reply. The worker thread computes it, because that takes long for
    /// large replies.
    weight: usize,
    /// Charges a large reply to its session's memory account until the event loop receives the
    /// reply.
    charge: Option<Charge>,
    /// The offset at which this read's encoding ends in its batch.
    end: usize,
    /// The read's execution time, if it was long enough to be recorded.
    took: Option<Duration>,
}

pub(crate) struct ReadJobResult {
    reads: Vec<ReadResult>,
    /// The keyspace view, if a read has to run again on it.
    view: Option<SharedKeyspaceView>,
    fetched: FetchedRecords,
}

/// A job that has been submitted to a worker thread, with its reads.
struct RunningReadJob {
    batch: ReadBatch,
    now_ms: u64,
    is_from_disk: bool,
    is_search: bool,
    /// The end of a search's TIMEOUT.
    deadline: Option<Mono>,
    /// Setting this flag stops the job's scripts. `None` if the job has no scripts.
    killed: Option<Arc<AtomicBool>>,
    /// Setting this flag stops the job's reads at their next record.
    cancelled: Arc<AtomicBool>,
}

impl RunningReadJob {
    /// Stops the job, because nobody needs its replies.
    fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
        self.kill();
    }

    fn kill(&self) -> bool {
        self.killed.as_ref().inspect(|killed| killed.store(true, Ordering::Relaxed)).is_some()
    }
}

/// A long read or a search that waits for its thread.
pub(super) struct QueuedRead {
    pub(super) batch: ReadBatch,
    now_ms: u64,
    view: SharedKeyspaceView,
    /// The end of a search's TIMEOUT.
    deadline: Option<Mono>,
}

impl QueuedRead {
    /// Returns whether the client has consumed its earlier replies, so that a large one may follow.
    fn has_space(&self) -> bool {
        !self.batch.reply_handles.iter().any(ReplyHandle::is_behind)
    }

    fn is_overdue(&self, on: &ReplicaContext) -> bool {
        on.is_overdue(CommandStage::Executing, self.batch.since, false)
    }
}

#[derive(Default)]
pub(crate) struct WorkerThreadReads {
    /// The reads collected for the next worker thread job, and why they were deferred.
    gathered: Option<(DeferReason, ReadBatch)>,
    /// The jobs that have been submitted to worker threads, by job number.
    running: BTreeMap<u64, RunningReadJob>,
    last_number: u64,
    queued: VecDeque<QueuedRead>,
    searches: SearchQueue,
    long_searches: SearchQueue,
    /// The number of the job that is running on the `long-reads` thread.
    long: Option<u64>,
    /// How many reads have had to wait for the disk.
    pub(crate) cold: u64,
    /// How many reads with scripts have been sent to the `script-reads` thread.
    pub(crate) with_scripts: u64,
    /// When a job that reads from disk last completed.
    disk_progress_at: Mono,
}

impl WorkerThreadReads {
    /// Defers a read to a worker thread. `scripts` is set if the read runs scripts. The caller must
    /// call [`WorkerThreadReads::start_gathered`] before the state changes.
    pub(super) fn defer(
        &mut self,
        on: &ReplicaContext,
        ExecutableRead { reply_handle, part, now_ms }: ExecutableRead<'_>,
        decoded: &Part,
        cause: DeferReason,
        scripts: Option<ReadScriptRunner>,
    ) {
        // Restart the read's timeout, which may have run out while the read waited for a slow entry
        // to be applied.
        let since = on.now();
        reply_handle.leave_for_lane();
        self.cold += u64::from(cause == DeferReason::NotInMemory);
        if let Some(scripts) = scripts {
            self.with_scripts += 1;
            let batch = ReadBatch::of(reply_handle, part, since);
            return self.start(on, ReadWorkerKind::Scripts(Box::new(scripts)), batch, now_ms, None);
        }
        if decoded.has_searches() {
            let batch = ReadBatch::of(reply_handle, part, since);
            return self.queue_search(on, batch, now_ms, on.keyspace().freeze());
        }
        let (of_batch, batch) = self.gathered.get_or_insert_with(|| (cause, ReadBatch::default()));
        // One read that waits for a stalled disk delays the whole job, so mark the job as
        // disk-bound.
        if cause == DeferReason::NotInMemory {
            *of_batch = cause;
        }
        batch.push(|| since, reply_handle, |out| out.extend_from_slice(part));
        if batch.reply_handles.len() == READS_MAX {
            self.start_gathered(on, now_ms);
        }
    }

    /// Starts a job for a potentially large read that was pipelined between writes. The read uses
    /// the view that was taken at its position among those writes.
    pub(crate) fn start_placed(
        &mut self,
        on: &ReplicaContext,
        reply_handle: ReplyHandle,
        placed: InterleavedReadView,
    ) {
        let InterleavedReadView { mut view, part } = placed;
        if planted::is(PlantedBug::ViewTakenLate) {
            view = on.keyspace().freeze();
        }
        // Evaluate expiry at the view's own timestamp, so that the read never has to wait for an
        // entry with a later timestamp.
        let now_ms = view.timestamp_ms();
        let batch = ReadBatch::of(reply_handle, &part, on.now());
        if entry::requests(&batch.parts).any(|(_, part)| part.has_searches()) {
            return self.queue_search(on, batch, now_ms, view);
        }
        let view = Some(Arc::new(Mutex::new(view)));
        self.start(on, ReadWorkerKind::Short(DeferReason::OverBudget), batch, now_ms, view);
    }

    #[inline(never)]
    fn queue_search(
        &mut self,
        on: &ReplicaContext,
        batch: ReadBatch,
        now_ms: u64,
        view: FrozenView,
    ) {
        let deadline = deadline_of(&batch.parts, on.now());
        let view = Arc::new(Mutex::new(view));
        self.searches.push(QueuedRead { batch, now_ms, view, deadline });
        self.start_searches(on);
    }

    /// Starts the next search on each search thread that is idle.
    fn start_searches(&mut self, on: &ReplicaContext) {
        let now = on.now();
        if let Some(search) = self.searches.begin(self.last_number + 1, now, |_| true) {
            self.start_queued(on, ReadWorkerKind::Search(search.deadline), search);
        }
        let number = self.last_number + 1;
        if let Some(search) = self.long_searches.begin(number, now, QueuedRead::has_space) {
            self.start_queued(on, ReadWorkerKind::LongSearch(search.deadline), search);
        }
    }

    fn start_queued(&mut self, on: &ReplicaContext, route: ReadWorkerKind, read: QueuedRead) {
        let QueuedRead { batch, now_ms, view, .. } = read;
        self.start(on, route, ReadBatch { since: on.now(), ..batch }, now_ms, Some(view));
    }

    #[inline]
    pub(super) fn start_gathered(&mut self, on: &ReplicaContext, now_ms: u64) {
        if let Some((cause, batch)) = self.gathered.take() {
            self.start(on, ReadWorkerKind::Short(cause), batch, now_ms, None);
        }
    }

    /// Starts the next long read whose client has consumed its earlier replies, if none is running,
    /// and likewise the next searches.
    pub(crate) fn start_long(&mut self, on: &ReplicaContext) {
        while self.long.is_none()
            && let Some(at) = self.queued.iter().position(QueuedRead::has_space)
            && let Some(read) = self.queued.remove(at)
        {
            if read.batch.is_abandoned() {
                on.free(Box::new(read.view));
                continue;
            }
            self.start_queued(on, ReadWorkerKind::Long, read);
            self.long = Some(self.last_number);
        }
        if !self.searches.is_empty() || !self.long_searches.is_empty() {
            self.start_searches(on);
        }
    }

    /// Starts a job on `view`, or on a new view of the current state if `view` is `None`.
    fn start(
        &mut self,
        on: &ReplicaContext,
        mut route: ReadWorkerKind,
        batch: ReadBatch,
        now_ms: u64,
        view: Option<SharedKeyspaceView>,
    ) {
        let view = view.unwrap_or_else(|| Arc::new(Mutex::new(on.keyspace().freeze())));
        let mut killed = None;
        let (lane, budget) = match &mut route {
            ReadWorkerKind::Short(_) => (on.lanes.reader(), ReadBudget::of_a_lane()),
            ReadWorkerKind::Long => {
                (&*on.lanes.long_reads, ReadBudget::of_memory(on.spare_bytes()))
            }
            ReadWorkerKind::Search(_) => (&*on.lanes.searches, ReadBudget::of_a_lane()),
            ReadWorkerKind::LongSearch(_) => {
                (&*on.lanes.long_searches, ReadBudget::of_memory(on.spare_bytes()))
            }
            ReadWorkerKind::Scripts(scripts) => {
                killed = Some(Arc::clone(scripts.killed.get_or_insert_default()));
                let bytes = on.spare_bytes().min(OUTPUT_BYTES_MAX as u64);
                (&*on.lanes.script_reads, ReadBudget::of_memory(bytes))
            }
        };
        let is_from_disk = matches!(route, ReadWorkerKind::Short(DeferReason::NotInMemory));
        self.last_number += 1;
        let (number, bytes) = (self.last_number, batch.parts.clone());
        let clients =
            Vec::from_iter(batch.reply_handles.iter().map(|it| (it.account(), it.list_form())));
        let cancelled = Arc::new(AtomicBool::new(batch.is_abandoned()));
        let mut budget = budget.cancelled_by(Arc::clone(&cancelled));
        let (is_search, deadline) = match route {
            ReadWorkerKind::Search(end) | ReadWorkerKind::LongSearch(end) => (true, end),
            // A transaction can contain both scripts and searches.
            ReadWorkerKind::Scripts(_) => (false, deadline_of(&batch.parts, on.now())),
            ReadWorkerKind::Short(_) | ReadWorkerKind::Long => (false, None),
        };
        if is_search || deadline.is_some() {
            let (cancelled, clock) = (Arc::clone(&cancelled), Arc::clone(&on.env.clock));
            budget = budget.interrupted_by(move || {
                cancelled.load(Ordering::Relaxed) || deadline.is_some_and(|it| it < clock.now())
            });
        }
        let job =
            RunningReadJob { batch, now_ms, is_from_disk, is_search, deadline, killed, cancelled };
        self.running.insert(number, job);
        let clock = Arc::clone(&on.env.clock);
        on.jobs.run(lane, move || {
            CommandJobResult::Read(
                number,
                answer(view, route, (&bytes, clients), now_ms, &budget, &*clock),
            )
        });
    }

    /// On each tick: fails overdue reads, cancels abandoned jobs, and starts the next long read.
    pub(super) fn on_tick(&mut self, on: &mut ReplicaContext) {
        // The disk is not stalled as long as some disk reads complete. The other reads are then
        // only waiting for their turn.
        let is_stalled = on.is_overdue(CommandStage::Stalled, self.disk_progress_at, false);
        let is_late = |_: &u64, job: &mut RunningReadJob| {
            let progress = if is_stalled && job.is_from_disk {
                CommandStage::Stalled
            } else {
                CommandStage::Executing
            };
            on.is_overdue(progress, job.batch.since, false)
        };
        for (_, job) in Vec::from_iter(self.running.extract_if(.., is_late)) {
            job.cancel();
            on.answer_all(job.batch.reply_handles, &takes_too_long());
        }
        // Cancel jobs whose clients have all disconnected: such a job would occupy a worker thread
        // and keep its keyspace view in memory.
        for job in self.running.values().filter(|job| job.batch.is_abandoned()) {
            job.cancel();
        }
        while let Some(read) = self.queued.pop_front_if(|it| it.is_overdue(on)) {
            let reason = "this read timed out in the queue for very large reads, which run one \
                at a time and wait for memory; retry later";
            on.free(Box::new(read.view));
            on.answer_all(read.batch.reply_handles, &Error::Overloaded { reason: reason.into() });
        }
        self.fail_overdue_searches(on);
        self.start_long(on);
    }

    /// Removes the queued searches whose clients have left, or that have waited too long.
    fn fail_overdue_searches(&mut self, on: &mut ReplicaContext) {
        let now = on.now();
        let has_timed_out = |search: &QueuedRead| search.deadline.is_some_and(|it| it < now);
        for queue in [&mut self.searches, &mut self.long_searches] {
            let ends =
                |it: &QueuedRead| has_timed_out(it) || it.is_overdue(on) || it.batch.is_abandoned();
            for search in queue.extract(now, ends) {
                let reason = "this search timed out in the queue for searches; retry later";
                let answer = match has_timed_out(&search) {
                    true => Ok(timed_out()),
                    false => Err(Error::Overloaded { reason: reason.into() }),
                };
                on.free(Box::new(search.view));
                for reply_handle in search.batch.reply_handles {
                    on.answer(reply_handle, answer.clone());
                }
            }
        }
    }

    /// Stops the scripts of all running jobs. Returns false if there are none.
    pub(crate) fn kill_scripts(&self) -> bool {
        self.running.values().filter(|job| job.kill()).count() > 0
    }

    /// Cancels all jobs and returns their reads when the node stops. The process can't exit while
    /// scripts run.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = ReadBatch> {
        self.running.values().for_each(RunningReadJob::cancel);
        let running = std::mem::take(&mut self.running).into_values().map(|job| job.batch);
        let gathered = self.gathered.take().map(|(_, batch)| batch);
        for queue in [&mut self.searches, &mut self.long_searches] {
            self.queued.extend(queue.extract(Mono::default(), |_| true));
        }
        running.chain(gathered).chain(self.queued.drain(..).map(|read| read.batch))
    }
}

impl ReadQueues {
    /// Handles the result of job `number`: replies to its reads, or queues them to run again.
    pub(crate) fn came_back(
        &mut self,
        on: &mut ReplicaContext,
        number: u64,
        answered: ReadJobResult,
    ) {
        let ReadJobResult { reads, view, fetched } = answered;
        on.machine.keyspace_mut().admit(fetched);
        self.deferred.long.take_if(|long| *long == number);
        self.deferred.searches.end(number, on);
        self.deferred.long_searches.end(number, on);
        // If the job has timed out, its clients have already received an error.
        let Some(job) = self.deferred.running.remove(&number) else {
            on.free(Box::new((reads, view)));
            return self.deferred.start_long(on);
        };
        let RunningReadJob { batch, now_ms, is_from_disk, is_search, deadline, .. } = job;
        if is_from_disk {
            self.deferred.disk_progress_at = on.now();
        }
        let mut start = 0;
        for (reply_handle, done) in batch.reply_handles.into_iter().zip(reads) {
            let ReadResult { outcome, weight, charge, end, took } = done;
            drop(charge);
            if let Some(took) = took {
                reply_handle.executed(took);
            }
            let part = batch.parts.get(std::mem::replace(&mut start, end)..end).unwrap_or_default();
            let mut read = ExecutableRead { reply_handle, part, now_ms };
            match (outcome, &view) {
                (Some(outcome), _) if let Some(timestamp_ms) = read.reply_handle.must_wait() => {
                    on.free(Box::new(outcome));
                    self.park_read(on, read, timestamp_ms);
                }
                (Some(ReadOutcome::Reply(reply)), _) => {
                    read.reply_handle.set_weight(weight);
                    let answer = match read.reply_handle.refusal(&reply) {
                        None => Ok(reply),
                        Some(refusal) => {
                            on.free(Box::new(reply));
                            Err(refusal)
                        }
                    };
                    self.answer_read(on, read, answer);
                }
                (Some(outcome), _) => self.finish(on, read, outcome),
                (None, Some(view)) => {
                    let batch = ReadBatch::of(read.reply_handle, part, on.now());
                    let read = QueuedRead { batch, now_ms, view: Arc::clone(view), deadline };
                    if is_search {
                        self.deferred.long_searches.push(read);
                    } else {
                        self.deferred.queued.push_back(read);
                    }
                }
                (None, None) => on.answer(read.reply_handle, Err(takes_too_long())),
            }
        }
        // Drop this reference first: the last long read can release the keyspace view only if it is
        // the view's sole owner.
        drop(view);
        self.deferred.start_long(on);
    }
}

fn takes_too_long() -> Error {
    Error::not_applied("this read takes too long; ask for less data per request")
}

/// Executes the reads in `bytes` on a worker thread, within `budget`. `clients` has each read's
/// memory account, and the format in which the read returns many elements.
fn answer(
    view: SharedKeyspaceView,
    mut route: ReadWorkerKind,
    (bytes, clients): (&[u8], Vec<(Option<Account>, ListFormat)>),
    now_ms: u64,
    budget: &ReadBudget,
    clock: &dyn Clock,
) -> Result<ReadJobResult, EngineError> {
    let frozen = view.lock().unwrap_or_else(PoisonError::into_inner);
    let mut parts = PartDecoder::bare(bytes, Vec::new());
    let (mut reads, mut returned, few) = (Vec::new(), 0, ReadBudget::of_a_turn());
    let mut stopwatch = Stopwatch::start(clock);
    let mut clients = clients.into_iter();
    // Decoding can't fail: this node has encoded these bytes itself.
    while let Ok(Some(part)) = parts.next() {
        let (account, form) = clients.next().unwrap_or((None, ListFormat::Ordinary));
        // Past the limit, use a small budget: large reads are deferred to the `long-reads` thread,
        // and short reads are still answered without waiting for them.
        let budget = if returned > RETURNED_BYTES_MAX { &few } else { budget };
        let read = |db, spec, args: Args<'_>| frozen.read(budget, now_ms, db, spec, args);
        let outcome = if budget.is_cancelled() {
            Err(DeferReason::Cancelled.into())
        } else if let ReadWorkerKind::Scripts(scripts) = &mut route {
            let state = ScriptReadView { read: &read, code: frozen.code(), budget, on_loop: None };
            scripts.run_on_lane(&state, (&part, &parts))
        } else {
            outcome_of(&part, budget, form, |one| read(one.db, one.spec, parts.args(one)))
        };
        let (weight, mut outcome) = match outcome {
            Err(EngineError::Deferred(_)) => (0, None),
            Ok(ReadOutcome::Reply(reply)) => (bytes_of(&reply), Some(ReadOutcome::Reply(reply))),
            outcome => (0, Some(outcome?)),
        };
        let mut charge = None;
        match account.filter(|_| weight >= WEIGHED_BYTES_MIN) {
            Some(account) if route.is_first_attempt() && !account.has_space_for(weight) => {
                outcome = None;
            }
            Some(account) => charge = Some(account.charge(weight)),
            None => {}
        }
        if outcome.is_some() {
            returned += weight;
        }
        reads.push(ReadResult {
            outcome,
            weight,
            charge,
            end: parts.position(),
            took: stopwatch.lap(),
        });
    }
    drop(frozen);
    if route.is_first_attempt() && reads.iter().any(|read| read.outcome.is_none()) {
        return Ok(ReadJobResult { reads, view: Some(view), fetched: FetchedRecords::default() });
    }
    let last = Arc::into_inner(view).and_then(|view| view.into_inner().ok());
    Ok(ReadJobResult { reads, view: None, fetched: last.map(FrozenView::end).unwrap_or_default() })
}
