//! Lets the commands of a job queue worker (an RQ or Celery client) wait out an outage while the
//! worker is processing a job (`docs/design/blocking-commands.md`).
//!
//! Without a leader, commands fail quickly so that their clients move to another node. A worker
//! cannot move in the middle of a job: after an error, RQ and Celery abandon a job that has already
//! left its queue. A *job* lasts from the reply of a blocking pop until the session's next blocking
//! pop. Workers use further connections, so a job covers all sessions with the same user and host.
//!
//! A session that a job covers saves a copy of each command, and has these states:
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | running | a saved command fails as not applied because of an outage | paused |
//! | paused | no command is in progress, and the replica has a leader | running, with a retry |
//! | paused | a later command has succeeded, or may still take effect | running, with the error |
//! | paused | 30 seconds pass, the client leaves, or the node stops | running, with the error |
//!
//! A paused session holds the failed commands and all later commands in their original order.
//!
//! A copy exists only while its command is unanswered, and the connection charges the copy to the
//! buffer pool. The copies therefore need no limit of their own.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};

use quorate_api::audit::Actor;
use quorate_api::{Answer, Consistency, Error};
use quorate_env::Mono;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    CommandAwaitingPredecessors, CommandKind, ReplyHandle, SessionState, SharedSessionState,
};
use crate::admission::demand::WriteCostAndPriority;
use crate::local::ReplicaContext;

/// Identifies the user and the host of a Redis connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ClientUserHostId(u64);

impl ClientUserHostId {
    fn of(actor: &Actor) -> Option<Self> {
        if actor.protocol != "resp" {
            return None;
        }
        let host = actor.addr.rsplit_once(':').map_or(&*actor.addr, |(host, _port)| host);
        let user = xxh3_64(actor.user.as_deref().unwrap_or_default());
        Some(Self(xxh3_64_with_seed(host.as_bytes(), user)))
    }
}

/// Tracks the job queue consumers among a replica's clients, and their paused sessions. All client
/// sessions of the replica share this state.
#[derive(Debug, Default)]
pub(crate) struct JobQueueConsumerTracker {
    /// The number of jobs in progress, for each pair of user and client host that has any.
    jobs: RefCell<BTreeMap<ClientUserHostId, usize>>,
    paused: RefCell<Vec<Weak<RefCell<SessionState>>>>,
    /// The last tick on which the replica was not connected to a leader.
    outage_at: Cell<Option<Mono>>,
}

impl JobQueueConsumerTracker {
    /// Resumes or fails the sessions that an outage has paused, once their wait is over. Returns
    /// the resumed sessions, whose queued commands the caller must start.
    pub(crate) fn on_tick(&self, on: &ReplicaContext) -> Vec<SharedSessionState> {
        let has_leader = on.is_connected_to_leader();
        if !has_leader {
            self.outage_at.set(Some(on.now()));
        }
        let mut resumed = Vec::new();
        for pipeline in self.take_paused() {
            let mut state = pipeline.0.borrow_mut();
            let Some(pause) = &state.worker.pause else { continue };
            let is_too_old = on.now().since(pause.submitted_at) > on.wait_max();
            if is_too_old || on.is_ending() || state.is_abandoned || state.has_later_result() {
                let error = pause.error.clone();
                drop(state);
                pipeline.forget_held(&error);
            } else if has_leader && state.is_idle() {
                state.worker.resume(on.now());
                drop(state);
                resumed.push(pipeline);
            } else {
                self.paused.borrow_mut().push(Rc::downgrade(&pipeline.0));
            }
        }
        resumed
    }

    /// Fails the commands of all paused sessions, because the node has stopped.
    pub(crate) fn fail_all(&self, error: &Error) {
        self.outage_at.set(None);
        for pipeline in self.take_paused() {
            pipeline.forget_held(error);
        }
    }

    fn take_paused(&self) -> Vec<SharedSessionState> {
        self.paused.take().iter().filter_map(Weak::upgrade).map(SharedSessionState).collect()
    }

    /// Returns whether `error` permits a retry, and coincides with an outage since `started_at`.
    fn is_outage(&self, error: &Error, started_at: Mono) -> bool {
        let has_other_cause =
            error.is_suspect() || error.is_moved() || error.is_busy() || error.is_disk_full();
        matches!(error, Error::NotApplied { .. })
            && !has_other_cause
            && self.outage_at.get().is_some_and(|at| at >= started_at)
    }
}

/// Counts one job of a queue consumer as in progress until the guard is dropped.
#[derive(Debug)]
struct ConsumerJobGuard {
    workers: Rc<JobQueueConsumerTracker>,
    application: ClientUserHostId,
}

impl ConsumerJobGuard {
    fn begin(workers: &Rc<JobQueueConsumerTracker>, application: ClientUserHostId) -> Self {
        *workers.jobs.borrow_mut().entry(application).or_default() += 1;
        Self { workers: Rc::clone(workers), application }
    }
}

impl Drop for ConsumerJobGuard {
    fn drop(&mut self) {
        let mut jobs = self.workers.jobs.borrow_mut();
        match jobs.get_mut(&self.application) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(jobs.remove(&self.application)),
        }
    }
}

/// The copy of an unanswered command.
#[derive(Debug)]
struct CommandSavedForRetry {
    number: u64,
    kind: CommandKind,
    demand: WriteCostAndPriority,
    part: Rc<Vec<u8>>,
    submitted_at: Mono,
    /// When the command's latest attempt began. Only an outage after this time can explain an
    /// error.
    started_at: Mono,
}

/// Describes the command whose failure has paused a session.
#[derive(Debug)]
struct SessionPauseCause {
    error: Error,
    submitted_at: Mono,
}

/// The state with which one session retries its commands after an outage.
#[derive(Debug, Default)]
pub(super) struct OutageRetryState {
    /// The replica's tracker of job queue consumers. `None` for the node's own sessions.
    workers: Option<Rc<JobQueueConsumerTracker>>,
    application: Option<ClientUserHostId>,
    job: Option<ConsumerJobGuard>,
    /// The copies of the unanswered commands, ordered by command number.
    saved: VecDeque<CommandSavedForRetry>,
    pause: Option<SessionPauseCause>,
}

impl OutageRetryState {
    pub(super) fn identify(&mut self, actor: &Actor) {
        self.application = ClientUserHostId::of(actor);
    }

    pub(super) fn begin_job(&mut self) {
        if let (Some(workers), Some(application)) = (&self.workers, self.application) {
            self.job = Some(ConsumerJobGuard::begin(workers, application));
        }
    }

    pub(super) fn end_job(&mut self) {
        self.job = None;
    }

    pub(super) fn is_paused(&self) -> bool {
        self.pause.is_some()
    }

    #[inline]
    pub(super) fn has_saved(&self) -> bool {
        !self.saved.is_empty()
    }

    /// Ends a pause without a retry. No command that the session has submitted so far is retried.
    pub(super) fn give_up(&mut self) {
        self.pause = None;
        self.saved.clear();
    }

    /// Drops the copies of commands that have a final answer. `numbers` must be sorted.
    pub(super) fn forget(&mut self, numbers: &[u64]) {
        self.saved.retain(|saved| numbers.binary_search(&saved.number).is_err());
    }

    fn resume(&mut self, now: Mono) {
        self.pause = None;
        for saved in &mut self.saved {
            saved.started_at = now;
        }
    }

    #[inline]
    fn has_job_in_application(&self) -> bool {
        let (Some(workers), Some(application)) = (&self.workers, &self.application) else {
            return false;
        };
        workers.jobs.borrow().contains_key(application)
    }

    /// Pauses the session if an outage has failed the saved command `number` with `error`, and
    /// returns whether the command is going to be retried.
    fn pause_at(&mut self, number: u64, error: &Error, pipeline: &SharedSessionState) -> bool {
        let saved = self.position(number).and_then(|at| self.saved.get(at));
        let (Some(workers), Some(saved)) = (&self.workers, saved) else { return false };
        if !workers.is_outage(error, saved.started_at) {
            return false;
        }
        if self.pause.is_none() {
            workers.paused.borrow_mut().push(Rc::downgrade(&pipeline.0));
            self.pause =
                Some(SessionPauseCause { error: error.clone(), submitted_at: saved.submitted_at });
        }
        true
    }

    fn position(&self, number: u64) -> Option<usize> {
        self.saved.binary_search_by_key(&number, |saved| saved.number).ok()
    }
}

impl SessionState {
    /// Queues the command of `waiter` for a retry if an outage has caused `answer`, and returns
    /// whether it has done so. Otherwise `answer` is final, and the command's copy is dropped.
    #[inline(never)]
    pub(super) fn hold_for_retry(&mut self, waiter: &ReplyHandle, answer: &Answer) -> bool {
        let number = waiter.number;
        let Some(at) = self.worker.position(number) else { return false };
        let pauses = |error| self.worker.pause_at(number, error, &waiter.pipeline);
        if !answer.as_ref().err().is_some_and(pauses) {
            self.worker.saved.remove(at);
            return false;
        }
        let saved = self.worker.saved.get(at).expect("the position was just found");
        let place = self.held.partition_point(|held| held.number < number);
        let (kind, demand, part) = (saved.kind, saved.demand, saved.part.to_vec());
        self.held.insert(place, CommandAwaitingPredecessors { number, kind, part, demand });
        true
    }

    /// Returns whether a command after the session's first queued command has a result. A retry
    /// would then execute the session's commands out of order.
    fn has_later_result(&self) -> bool {
        let Some(first) = self.held.front() else { return false };
        let before = usize::try_from(first.number - self.base).unwrap_or(usize::MAX);
        let mut later = self.answers.iter().skip(before).flatten();
        later.any(|(answer, _)| !matches!(answer, Err(Error::NotApplied { .. })))
    }
}

impl SharedSessionState {
    /// Lets the session's commands wait out an outage while a job queue consumer with the same user
    /// and host is processing a job.
    pub(crate) fn set_workers(&self, workers: Rc<JobQueueConsumerTracker>) {
        self.0.borrow_mut().worker.workers = Some(workers);
    }

    /// Implements [`quorate_api::Session::is_for_worker`].
    pub fn is_for_worker(&self) -> bool {
        self.0.borrow().worker.has_job_in_application()
    }

    /// Fails the session's queued commands with `error`. Pauses the session instead if they belong
    /// to a job queue consumer and an outage has caused the error.
    pub(crate) fn refuse_held(&self, error: &Error) {
        let mut state = self.0.borrow_mut();
        let first = state.held.front().map(|held| held.number);
        if !first.is_some_and(|number| state.worker.pause_at(number, error, self)) {
            drop(state);
            self.forget_held(error);
        }
    }

    /// Returns whether the session's next command should be passed to [`SharedSessionState::save`].
    #[inline]
    pub(crate) fn wants_copy(&self, kind: CommandKind) -> bool {
        let state = self.0.borrow();
        state.worker.has_job_in_application()
            // A pop has its own timeouts, and a stale read needs no leader.
            && !state.pops.is_pop(state.next_number())
            && !matches!(kind, CommandKind::Staged | CommandKind::Read(Consistency::Stale { .. }, _))
    }

    /// Saves the encoded `part` of the session's next command.
    pub(crate) fn save(
        &self,
        (kind, demand): (CommandKind, WriteCostAndPriority),
        part: Rc<Vec<u8>>,
        now: Mono,
    ) {
        let state = &mut *self.0.borrow_mut();
        let number = state.next_number();
        let saved =
            CommandSavedForRetry { number, kind, demand, part, submitted_at: now, started_at: now };
        state.worker.saved.push_back(saved);
    }
}

impl ReplyHandle {
    /// Returns whether this command comes from a job queue consumer in the middle of a job, and so
    /// gets a longer timeout in order to outlast an outage.
    pub(crate) fn is_for_worker(&self) -> bool {
        self.pipeline.0.borrow().worker.position(self.number).is_some()
    }
}
