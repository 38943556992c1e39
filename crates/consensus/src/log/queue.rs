//! Queues submitted batches, and schedules the jobs of the log writer and the file worker.
//!
//! The writer and the file worker are values that move to a worker thread with each job and move
//! back with its result. This needs no locks, rules out concurrent writes, and costs only one
//! wake-up per fsync.

pub(super) mod pace;
mod space;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_env::disk::DirLock;
use quorate_env::{Clock, Disk, Env, Lane, Mono};
use tokio::sync::oneshot;

use self::pace::LastIoTimes;
use self::space::Preallocation;
use super::ballast;
use super::batch::LogBatch;
use super::draft::ZeroFillProgress;
use super::encoder::END_BYTES;
use super::error::{LogError, SubmitError, WriteFailure};
use super::files::{SegmentFileJob, SegmentFileWorker};
use super::index::{GroupEntryIndex, LiveEntryCounter};
use super::latency::RecentLatencies;
use super::record::{Position, SaltedPosition, record_bytes};
use super::segment::{OpenSegment, SegmentDescriptor, Segments};
use super::state::STATE_BYTES;
use super::writer::{WriteJob, WriteOutcome, Writer};
use super::{LogConfig, LogWriteId, WriteCompletion};
use crate::id::GroupId;

/// Once this many bytes are queued, the batches are written even if none has `sync: true`.
const LAZY_BYTES_MAX: u64 = 64 * 1024;

/// The maximum size of a write on the caller's thread. A larger write indicates that the caller has
/// many entries to apply meanwhile, so its thread should not block.
const HERE_BYTES_MAX: u32 = 4 * 1024;
/// The caller's thread may write only if most recent writes took less than this time.
const HERE_USUAL_TIME: Duration = Duration::from_millis(5);
/// After a write this slow, all writes run on the worker thread until the slow write has dropped
/// out of the recent latency samples.
const HERE_WORST_TIME: Duration = Duration::from_millis(100);

type EntryIndexByGroup = BTreeMap<GroupId, GroupEntryIndex>;
/// The writer, the result of its job, and the time at which the job ended.
type FinishedWrite = (Box<Writer>, WriteOutcome, Mono);
type FinishedFileJob = (Box<SegmentFileWorker>, Result<Option<OpenSegment>, LogError>);

/// Holds the log writer while it is idle, or the channel on which a busy writer returns.
#[derive(Debug)]
enum WriterState {
    /// The writer can accept a job.
    Idle(Box<Writer>),
    /// The writer is executing a job, and returns on this channel with the result.
    Busy(oneshot::Receiver<FinishedWrite>),
    /// The job has failed because the disk is full, and will be retried at the given time.
    Refused(Box<Writer>, Box<WriteJob>, Mono),
    /// The writer is unavailable, because a failure has closed the log.
    Gone,
}

/// The information from which the latency of the write in progress is computed.
#[derive(Clone, Copy, Debug)]
struct WriteTiming {
    began_at: Mono,
    /// True if the end of the write does not wake the caller. The caller may then notice the end
    /// late, and that delay must not count as latency.
    was_wake_up_suppressed: bool,
}

/// Holds the file worker while it is idle, or the channel on which a busy worker returns.
#[derive(Debug)]
enum FileWorkerState {
    /// The file worker can accept a job.
    Idle(Box<SegmentFileWorker>),
    /// The file worker is executing a job, and returns on this channel with the result.
    Busy(oneshot::Receiver<FinishedFileJob>, SegmentCreation),
    /// The file worker is unavailable, because a failure has closed the log.
    Gone,
}

/// Whether the file worker's current job includes creating a segment.
#[derive(Debug)]
enum SegmentCreation {
    Nothing,
    /// The job creates a segment, or zero-fills a part of it. The value is the existing spare if
    /// that is too small; the new segment is then created in one step and replaces it.
    Segment(Option<OpenSegment>),
}

/// The recovered state and the directory lock from which the write queue is built.
pub(super) struct WriteQueueInit {
    pub(super) segments: Segments,
    pub(super) files: SegmentFileWorker,
    pub(super) active: OpenSegment,
    pub(super) tail: u32,
    pub(super) lock: Box<dyn DirLock>,
}

/// Queues submitted batches, assigns their positions in the log, and schedules their writes.
pub(super) struct WriteQueue {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    /// The metadata of all segments, including their counts of live entries.
    pub(super) segments: Segments,
    /// The I/O failure that has closed the log, if any.
    pub(super) failure: Option<WriteFailure>,
    /// Whether the current caller allows a short write to run on, and block, its own thread.
    pub(super) may_block: bool,
    /// The last durable batch.
    pub(super) settled: LogWriteId,
    clock: Arc<dyn Clock>,
    config: LogConfig,
    write_lane: Box<dyn Lane>,
    files_lane: Box<dyn Lane>,
    writer: WriterState,
    files: FileWorkerState,
    waker: Waker,
    /// The segment to which the log is appending.
    active: SegmentDescriptor,
    /// Where the next write starts.
    tail: SaltedPosition,
    durable: Position,
    /// The preallocated segment to which the log switches when the active segment is full.
    spare: Option<OpenSegment>,
    /// The progress of zero-filling the next segment, while that segment is incomplete.
    draft: Option<ZeroFillProgress>,
    activity: LastIoTimes,
    /// When to retry the creation of a spare segment, if the last attempt has failed.
    spare_retry: Option<Mono>,
    /// True if the last attempt to create a segment failed because too many files are open, not
    /// because the disk is full.
    short_of_files: bool,
    ballast: ballast::EmergencySpaceState,
    /// The earliest time for the next attempt to refill the file that reserves emergency disk
    /// space.
    ballast_retry: Option<Mono>,
    /// The size of records that fit into no existing segment, and that the next segment must hold.
    /// Zero if the usual segment size is sufficient.
    wanted: u64,
    /// The soft limit on the total size of all segments. Only compaction can shrink the log.
    bytes_max: u64,
    /// The ids and end offsets of finished segments that the manifest does not yet list as sealed.
    seals: Vec<(u64, u32)>,
    batches: VecDeque<(LogWriteId, LogBatch, u64)>,
    queued_bytes: u64,
    /// The number of queued batches with `sync: true`.
    awaited: usize,
    flush: bool,
    /// The bytes that `grant` has reserved for proposals since the last submission or poll.
    granted: u64,
    /// The IDs of the batches in the write that is in progress.
    writing: Vec<LogWriteId>,
    /// The timing of the write in progress.
    timing: Option<WriteTiming>,
    done: VecDeque<WriteCompletion>,
    last_ticket: LogWriteId,
    latency: RecentLatencies,
    /// The durations of whole writes, including the handoff to the worker thread and back.
    writes: RecentLatencies,
}

impl std::fmt::Debug for WriteQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteQueue")
            .field("tail", &self.tail)
            .field("durable", &self.durable)
            .field("batches", &self.batches.len())
            .field("failure", &self.failure)
            .finish_non_exhaustive()
    }
}

impl WriteQueue {
    pub(super) fn new(env: &Env, dir: &Path, config: LogConfig, start: WriteQueueInit) -> Self {
        let name = start.active.name;
        let tail = name.place(start.tail);
        let clock = Arc::clone(&env.clock);
        let writer = Writer::new(start.active, Arc::clone(&clock), start.lock);
        let ballast = start.files.ballast();
        Self {
            disk: Arc::clone(&env.disk),
            dir: dir.to_owned(),
            segments: start.segments,
            failure: None,
            may_block: false,
            clock,
            config,
            write_lane: env.tasks.lane("log"),
            files_lane: env.tasks.lane("log-files"),
            writer: WriterState::Idle(Box::new(writer)),
            files: FileWorkerState::Idle(Box::new(start.files)),
            waker: Waker::noop().clone(),
            active: name,
            tail,
            durable: tail.at,
            // The file worker creates the spare segment later. Zero-filling a whole segment now
            // would take longer than the rest of start-up.
            spare: None,
            draft: None,
            activity: LastIoTimes::default(),
            spare_retry: None,
            short_of_files: false,
            ballast,
            ballast_retry: None,
            wanted: 0,
            bytes_max: u64::MAX,
            seals: Vec::new(),
            batches: VecDeque::new(),
            queued_bytes: 0,
            awaited: 0,
            flush: false,
            granted: 0,
            writing: Vec::new(),
            timing: None,
            done: VecDeque::new(),
            last_ticket: LogWriteId(0),
            settled: LogWriteId(0),
            latency: RecentLatencies::default(),
            writes: RecentLatencies::default(),
        }
    }

    /// Returns the position up to which the log is durable.
    pub(super) fn durable(&self) -> Position {
        self.durable
    }

    pub(super) fn next_ticket(&mut self) -> LogWriteId {
        self.last_ticket.0 += 1;
        self.last_ticket
    }

    /// Checks whether a batch of `bytes` can be accepted.
    pub(super) fn check(&self, bytes: u64, groups: usize) -> Result<(), SubmitError> {
        if let Some(failure) = &self.failure {
            return Err(SubmitError::Poisoned(failure.clone()));
        }
        let max = self.batch_bytes_max(groups);
        if bytes > max { Err(SubmitError::TooLarge { bytes, max }) } else { Ok(()) }
    }

    /// Queues a batch that the caller has already validated.
    pub(super) fn push(&mut self, ticket: LogWriteId, batch: LogBatch, bytes: u64) {
        self.granted = 0;
        self.awaited += usize::from(batch.sync);
        self.queued_bytes += bytes;
        self.batches.push_back((ticket, batch, bytes));
    }

    pub(super) fn flush(&mut self) -> LogWriteId {
        self.flush = !self.batches.is_empty();
        self.last_ticket
    }

    pub(super) fn wake_with(&mut self, waker: &Waker) {
        self.granted = 0;
        self.waker.clone_from(waker);
    }

    pub(super) fn take_done(&mut self) -> Option<WriteCompletion> {
        self.done.pop_front()
    }

    /// Returns the median latency of recent writes, or the elapsed time of the write in progress if
    /// that is longer.
    pub(super) fn delay(&self) -> Duration {
        let under_way = self.timing.map(|timing| self.clock.now().since(timing.began_at));
        under_way.unwrap_or_default().max(self.writes.lately())
    }

    pub(super) fn last_write(&self) -> (u64, Duration) {
        (self.writes.count(), self.writes.last())
    }

    pub(super) fn in_flight(&self) -> usize {
        self.batches.len() + self.writing.len()
    }

    /// Collects the results of finished jobs and starts new jobs. Returns false if nothing changed.
    pub(super) fn step(&mut self, groups: &mut EntryIndexByGroup) -> bool {
        self.poll_writer(None)
            | self.poll_files()
            | self.write(groups)
            | self.keep(groups.len() + 1)
    }

    /// Lets the write in progress end without a wake-up, unless the next write is waiting for the
    /// writer. The next [`Self::step`] restores the wake-up.
    pub(super) fn suppress_wake_up(&mut self) {
        if self.is_write_due() || !matches!(self.writer, WriterState::Busy(_)) {
            return;
        }
        if self.poll_writer(Some(Waker::noop())) {
            self.waker.wake_by_ref();
        } else if let Some(timing) = &mut self.timing {
            timing.was_wake_up_suppressed = true;
        }
    }

    /// Collects the result of the write in progress, and returns true if there was one. Otherwise,
    /// the end of the write wakes `waker`, or the caller if `waker` is `None`.
    fn poll_writer(&mut self, waker: Option<&Waker>) -> bool {
        let WriterState::Busy(answer) = &mut self.writer else { return false };
        let (writer, written, ended_at) = match poll_answer(answer, waker.unwrap_or(&self.waker)) {
            Poll::Pending => return false,
            Poll::Ready(Some(answer)) => answer,
            Poll::Ready(None) => {
                self.close(WriteFailure::new(
                    "write",
                    &self.dir,
                    "the log's worker thread has exited",
                ));
                return true;
            }
        };
        let now = self.clock.now();
        let took = self.timing.take().map(|timing| {
            let end = if timing.was_wake_up_suppressed { ended_at } else { now };
            end.since(timing.began_at)
        });
        self.activity.written_at = now;
        match written {
            WriteOutcome::Synced(fsync) => {
                self.writer = WriterState::Idle(writer);
                self.durable = self.tail.at;
                self.latency.note(fsync);
                self.writes.note(took.unwrap_or(fsync));
                for ticket in self.writing.drain(..) {
                    self.settled = ticket;
                    self.done.push_back(WriteCompletion { ticket, result: Ok(()), fsync });
                }
            }
            WriteOutcome::Full(job) => {
                self.writer = WriterState::Refused(writer, job, now + self.config.retry_after);
            }
            WriteOutcome::Failed(failure) => self.close(failure),
        }
        true
    }

    fn poll_files(&mut self) -> bool {
        let FileWorkerState::Busy(answer, asked) = &mut self.files else { return false };
        let answer = match poll_answer(answer, &self.waker) {
            Poll::Pending => return false,
            Poll::Ready(answer) => answer,
        };
        let asked = std::mem::replace(asked, SegmentCreation::Nothing);
        match answer {
            Some((files, Ok(created))) => {
                self.short_of_files = files.is_short_of_files();
                self.note_ballast(files.ballast());
                self.draft = files.draft();
                self.files = FileWorkerState::Idle(files);
                self.take_spare(created, asked);
            }
            Some((_, Err(error))) => {
                self.files = FileWorkerState::Gone;
                self.close(error.into());
            }
            None => {
                self.files = FileWorkerState::Gone;
                self.close(WriteFailure::new(
                    "keep",
                    &self.dir,
                    "the log's worker thread has exited",
                ));
            }
        }
        true
    }

    /// Processes the result of a file worker job: a new segment becomes the spare, and a failed
    /// creation schedules a retry.
    fn take_spare(&mut self, created: Option<OpenSegment>, asked: SegmentCreation) {
        // A job that was not asked for a segment must not count as a failed creation, even if the
        // log has used up the spare in the meantime.
        let SegmentCreation::Segment(outgrown) = asked else { return };
        if self.draft.is_some() {
            self.activity.filled_at = self.clock.now();
            return;
        }
        let Some(segment) = created else {
            self.spare = outgrown;
            self.spare_retry = Some(self.clock.now() + self.config.retry_after);
            return;
        };
        if let Some(outgrown) = outgrown {
            self.segments.0.remove(&outgrown.name.id);
        }
        self.segments.insert(segment.name);
        self.spare = Some(segment);
        self.spare_retry = None;
    }

    /// Starts the next write, or retries one that hit a full disk. Returns true if a write started.
    fn write(&mut self, groups: &mut EntryIndexByGroup) -> bool {
        if self.failure.is_some() {
            return false;
        }
        match std::mem::replace(&mut self.writer, WriterState::Gone) {
            WriterState::Idle(writer) => match self.next_job(groups) {
                Some(job) => self.send(writer, job),
                None => {
                    self.writer = WriterState::Idle(writer);
                    return false;
                }
            },
            WriterState::Refused(writer, job, retry) if self.clock.now() >= retry => {
                self.send(writer, job);
            }
            other @ (WriterState::Busy(_) | WriterState::Refused(..) | WriterState::Gone) => {
                self.writer = other;
                return false;
            }
        }
        true
    }

    fn send(&mut self, mut writer: Box<Writer>, job: Box<WriteJob>) {
        let (sender, receiver) = oneshot::channel();
        self.writer = WriterState::Busy(receiver);
        self.timing =
            Some(WriteTiming { began_at: self.clock.now(), was_wake_up_suppressed: false });
        let is_short = self.may_block
            && job.end - job.start.at.offset <= HERE_BYTES_MAX
            && self.writes.is_within(HERE_USUAL_TIME, HERE_WORST_TIME);
        let clock = Arc::clone(&self.clock);
        let write = Box::new(move || {
            let written = writer.write(job);
            // If the log was dropped in the meantime, the result is not needed.
            drop(sender.send((writer, written, clock.now())));
        });
        if is_short { self.write_lane.run_here(write) } else { self.write_lane.submit(write) }
    }

    /// Returns whether the queued batches must be written as soon as the writer is idle.
    fn is_write_due(&self) -> bool {
        self.awaited > 0 || self.flush || self.queued_bytes >= LAZY_BYTES_MAX
    }

    fn next_job(&mut self, groups: &mut EntryIndexByGroup) -> Option<Box<WriteJob>> {
        if !self.is_write_due() {
            return None;
        }
        let mut heads = Vec::new();
        let mut rotate = None;
        let mut space = self.active_space();
        if self.batches.front()?.2 > space {
            let front = self.batches.front()?.2;
            space = self.spare_space(groups.len()).unwrap_or_default();
            if front > space {
                // The batch waits for the next segment, which will be large enough for it.
                self.want(front);
                return None;
            }
            let spare = self.spare.take()?;
            self.seals.push((self.active.id, self.tail.at.offset));
            heads = groups.iter().map(|(id, group)| (*id, group.placed)).collect();
            (self.active, self.tail) = (spare.name, spare.name.start());
            rotate = Some(spare);
        }
        let (start, mark) = (self.tail, self.durable);
        self.advance(record_bytes(STATE_BYTES as u64) * heads.len() as u64);
        let mut batches = Vec::new();
        while self.batches.front().is_some_and(|(.., bytes)| *bytes <= space) {
            let Some((ticket, batch, bytes)) = self.batches.pop_front() else { break };
            space -= bytes;
            self.queued_bytes -= bytes;
            self.awaited -= usize::from(batch.sync);
            self.place(groups, ticket, &batch);
            self.writing.push(ticket);
            batches.push(batch);
        }
        self.flush &= !self.batches.is_empty();
        self.advance(END_BYTES);
        Some(Box::new(WriteJob { rotate, heads, batches, start, end: self.tail.at.offset, mark }))
    }

    /// Assigns positions at the end of the log to the records of a batch, in the order of
    /// [`super::encoder::Encoder::batch`].
    fn place(&mut self, groups: &mut EntryIndexByGroup, ticket: LogWriteId, batch: &LogBatch) {
        let before = self.tail.at.offset;
        let end = u64::from(before) + batch.bytes();
        if batch.reset_to.is_some() {
            self.advance(record_bytes(0));
        }
        let Some(group) = groups.get_mut(&batch.group) else { return };
        for entry in &batch.entries {
            let sink = &mut LiveEntryCounter { segments: &mut self.segments, batch: ticket.0 };
            group.place(entry.index, entry.term, self.tail.at, sink);
            self.advance(record_bytes(entry.data.len() as u64));
        }
        group.placed.apply(batch);
        self.advance(end - u64::from(self.tail.at.offset));
    }

    fn advance(&mut self, bytes: u64) {
        let offset = u64::from(self.tail.at.offset) + bytes;
        // Invariant: a write fits into its segment, and a segment is far below 4 GiB.
        assert!(offset <= u64::from(self.active.bytes), "a write fits into its segment");
        self.tail.at.offset = u32::try_from(offset).unwrap_or(u32::MAX);
    }

    /// Starts a file worker job if a spare segment is missing, old segments can be removed, or the
    /// emergency space file must be emptied or refilled. Returns true if a job started.
    fn keep(&mut self, groups: usize) -> bool {
        if self.failure.is_some() || !matches!(self.files, FileWorkerState::Idle(_)) {
            return false;
        }
        let mut remove = self.segments.dead_prefix(self.durable, self.settled.0);
        let is_gentle = self.keep_gentle_part(&mut remove);
        let due = self.spare_retry.is_none_or(|retry| self.clock.now() >= retry);
        let next = self.next_segment(&remove, groups);
        if next == Preallocation::IsThere {
            (self.wanted, self.spare_retry) = (0, self.spare_retry.filter(|_| !due));
        }
        let create = match next {
            Preallocation::Continue(draft) => self.next_step(draft),
            Preallocation::Make(bytes) if due || !remove.is_empty() => {
                self.next_step(ZeroFillProgress { bytes, filled_bytes: 0 })
            }
            Preallocation::Make(_) | Preallocation::IsThere | Preallocation::IsTooMuch => None,
        };
        let ballast = self.ballast_needs();
        if remove.is_empty() && create.is_none() && ballast.is_none() {
            return false;
        }
        let FileWorkerState::Idle(mut files) =
            std::mem::replace(&mut self.files, FileWorkerState::Gone)
        else {
            return false;
        };
        for id in &remove {
            self.segments.0.remove(id);
        }
        let asked = if create.is_some() {
            // Keep the size request in `wanted` if this job continues a partly zero-filled segment,
            // because that segment's size was chosen earlier and may be too small.
            if self.draft.is_none() {
                self.wanted = 0;
            }
            SegmentCreation::Segment(self.spare.take())
        } else {
            SegmentCreation::Nothing
        };
        let replaces = match &asked {
            SegmentCreation::Segment(outgrown) => {
                outgrown.as_ref().map(|outgrown| outgrown.name.id)
            }
            SegmentCreation::Nothing => None,
        };
        let seal = std::mem::take(&mut self.seals);
        let revision = SegmentFileJob { seal, remove, is_gentle, create, replaces, ballast };
        let (sender, receiver) = oneshot::channel();
        self.files = FileWorkerState::Busy(receiver, asked);
        self.files_lane.submit(Box::new(move || {
            let revised = files.revise(&revision);
            drop(sender.send((files, revised)));
        }));
        true
    }

    /// Closes the log after an I/O failure, and fails all pending batches.
    fn close(&mut self, failure: WriteFailure) {
        tracing::error!(%failure, "the log is closed until a restart");
        self.writer = WriterState::Gone;
        let queued = self.batches.drain(..).map(|(ticket, ..)| ticket);
        for ticket in self.writing.drain(..).chain(queued) {
            let (result, fsync) = (Err(failure.clone()), Duration::ZERO);
            self.done.push_back(WriteCompletion { ticket, result, fsync });
        }
        (self.queued_bytes, self.awaited) = (0, 0);
        self.failure.get_or_insert(failure);
    }
}

fn poll_answer<T>(answer: &mut oneshot::Receiver<T>, waker: &Waker) -> Poll<Option<T>> {
    Pin::new(answer).poll(&mut Context::from_waker(waker)).map(Result::ok)
}
