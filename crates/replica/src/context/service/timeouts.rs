//! Limits how long commands wait, and chooses the error of a command that fails before it is
//! proposed or forwarded.

use std::time::Duration;

use quorate_api::Error;
use quorate_env::Mono;

use super::{DiskFault, ServiceState, TimeoutClass};
use crate::context::local::ReplicaContext;
use crate::context::session::ReplyHandle;

/// The long timeout is this multiple of the configured one: 30 seconds by default.
const LONG_TIMES: u32 = 10;
/// How long a client waits for a majority to decide whether an element was popped for the client.
const POP_CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the node itself waits to learn whether an element was popped for a client, so that a
/// popped element can be pushed back after the client has gone.
const POP_OUTCOME_TIMEOUT: Duration = Duration::from_secs(600);

/// How far a command has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandStage {
    Waiting,
    /// The write was proposed or forwarded, and may take effect.
    InFlight,
    /// The read runs on a worker thread, or is queued for one.
    Executing,
    /// The read needs the disk, which has completed no read for the short timeout.
    Stalled,
}

impl ReplicaContext {
    pub(crate) fn duration(&self, timeout: TimeoutClass) -> Duration {
        let configured = self.settings.patience;
        match timeout {
            TimeoutClass::Election => configured.min(self.election_timeout()),
            TimeoutClass::Short => configured,
            TimeoutClass::Long => configured.saturating_mul(LONG_TIMES),
        }
    }

    /// Returns the timeout of an ordinary command in the current service state.
    pub(crate) fn timeout(&self, progress: CommandStage) -> Duration {
        self.duration(match (self.service.timeout(), progress) {
            // Wait longer than one election for an in-flight write: the next leader may still
            // commit it, and its result is more useful than an unknown outcome.
            (TimeoutClass::Election, CommandStage::InFlight) | (_, CommandStage::Stalled) => {
                TimeoutClass::Short
            }
            (_, CommandStage::Executing) => TimeoutClass::Long,
            (timeout, CommandStage::Waiting | CommandStage::InFlight) => timeout,
        })
    }

    /// Returns whether a command has waited too long. The command of a job queue worker outlasts an
    /// outage, because the worker would abandon its job after an error.
    pub(crate) fn is_overdue(
        &self,
        progress: CommandStage,
        since: Mono,
        is_for_worker: bool,
    ) -> bool {
        // A node that shuts down starts no more commands, so only a write that is already in flight
        // gets the long timeout.
        let can_outlast = progress == CommandStage::InFlight || !self.is_ending();
        let timeout = if is_for_worker && can_outlast {
            self.duration(TimeoutClass::Long)
        } else {
            self.timeout(progress)
        };
        self.now().since(since) > timeout
    }

    /// Returns whether the node keeps waiting for the outcome of a pop, or of pushing an
    /// undelivered element back. Disconnects a client that has waited too long.
    pub(crate) fn awaits_pop(&self, reply_handle: &ReplyHandle, since: Mono) -> bool {
        let waited = self.now().since(since);
        waited <= self.settings.pace.outlasting_election(POP_CLIENT_TIMEOUT)
            || (reply_handle.disconnect_client() && waited <= POP_OUTCOME_TIMEOUT)
    }

    /// Returns the error for a command that has timed out in its session.
    pub(crate) fn timeout_error(&self) -> Error {
        let is_available = !matches!(self.service, ServiceState::Unavailable(_));
        if !is_available || self.leader() != Some(self.node) {
            self.no_leader()
        } else if self.log.borrow().is_short_of_files() {
            Error::not_applied(
                "the leader can't write its log because it has too many files open; close \
                 connections, or raise the open file limit",
            )
        } else {
            Error::not_applied(
                "earlier writes have not completed in time, probably because disks are stalled; \
                 run `quorate doctor`",
            )
        }
    }

    /// Returns the error for a write that the service state rejects.
    pub(crate) fn rejection_error(&self) -> Error {
        if self.service == ServiceState::Relaying(DiskFault::Full) {
            self.no_space("the node can't apply writes or report their results")
        } else if self.service == ServiceState::Relaying(DiskFault::LowOnSpace) {
            self.no_space("the node rejects writes that may increase the data size")
        } else {
            self.disk_full_cause().error()
        }
    }
}
