//! Detects that a job queue worker (an RQ or Celery client) is processing a job
//! (`docs/design/blocking-commands.md`).
//!
//! Without a leader, commands fail quickly so that their clients move to another node. A worker
//! cannot move in the middle of a job: after an error, RQ and Celery abandon a job that has already
//! left its queue. A worker's commands therefore always have the long timeout.
//!
//! A *job* lasts from the reply of a blocking pop until the session's next blocking pop. Workers
//! use further connections, so a job covers all sessions with the same user and host.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_api::Consistency;
use quorate_api::audit::Actor;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{CommandKind, ReplyHandle, SessionState, SharedSession};

/// Identifies the user and the host of a Redis connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct UserHostKey(u64);

impl UserHostKey {
    fn of(actor: &Actor) -> Option<Self> {
        if actor.protocol != "resp" {
            return None;
        }
        let host = actor.addr.rsplit_once(':').map_or(&*actor.addr, |(host, _port)| host);
        let user = xxh3_64(actor.user.as_deref().unwrap_or_default());
        Some(Self(xxh3_64_with_seed(host.as_bytes(), user)))
    }
}

/// The number of jobs in progress, for each application that has any. All client sessions of a
/// replica share these counts.
#[derive(Debug, Default)]
pub(crate) struct JobCounts(RefCell<BTreeMap<UserHostKey, usize>>);

/// Counts one job as in progress until it is dropped.
#[derive(Debug)]
struct JobGuard {
    counts: Rc<JobCounts>,
    application: UserHostKey,
}

impl Drop for JobGuard {
    fn drop(&mut self) {
        let mut counts = self.counts.0.borrow_mut();
        match counts.get_mut(&self.application) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&self.application)),
        }
    }
}

/// A session's part in tracking the jobs of its application (all connections with the same user and
/// host).
#[derive(Debug, Default)]
pub(super) struct SessionJobState {
    /// `None` for the node's own sessions.
    counts: Option<Rc<JobCounts>>,
    application: Option<UserHostKey>,
    job: Option<JobGuard>,
    /// One more than the number of the last command that was submitted during a job.
    commands_until: u64,
}

impl SessionJobState {
    pub(super) fn identify(&mut self, actor: &Actor) {
        self.application = UserHostKey::of(actor);
    }

    pub(super) fn begin_job(&mut self) {
        if let (Some(counts), Some(application)) = (&self.counts, self.application) {
            *counts.0.borrow_mut().entry(application).or_default() += 1;
            self.job = Some(JobGuard { counts: Rc::clone(counts), application });
        }
    }

    pub(super) fn end_job(&mut self) {
        self.job = None;
    }

    /// Records whether a job queue worker sent the new command `number` during a job. The command
    /// then keeps the long timeout even if the job ends before the command does.
    #[inline]
    pub(super) fn note_command(&mut self, number: u64) {
        if self.is_in_job() {
            self.commands_until = number + 1;
        }
    }

    #[inline]
    fn is_in_job(&self) -> bool {
        let (Some(counts), Some(application)) = (&self.counts, &self.application) else {
            return false;
        };
        counts.0.borrow().contains_key(application)
    }
}

impl SessionState {
    pub(super) fn is_for_worker(&self, number: u64, kind: CommandKind) -> bool {
        // A pop has its own timeouts, and a stale read needs no leader.
        number < self.worker.commands_until
            && !self.pops.is_pop(number)
            && !matches!(kind, CommandKind::Read(Consistency::Stale { .. }, _))
    }
}

impl SharedSession {
    /// Makes the session share the counts of jobs with the replica's other client sessions.
    pub(crate) fn set_job_counts(&self, counts: Rc<JobCounts>) {
        self.0.borrow_mut().worker.counts = Some(counts);
    }

    /// Implements [`quorate_api::Session::is_for_worker`].
    pub fn is_for_worker(&self) -> bool {
        self.0.borrow().worker.is_in_job()
    }
}

impl ReplyHandle {
    /// Returns whether a job queue worker has sent this command in the middle of a job.
    pub(crate) fn is_for_worker(&self) -> bool {
        self.session.0.borrow().is_for_worker(self.number, self.kind)
    }
}
