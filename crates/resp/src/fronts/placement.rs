//! Decides when a connection moves between the main thread and a connection thread. The decision
//! depends only on counts of commands, so that simulations stay deterministic.

use quorate_api::command::{Family, Flags};
use quorate_api::{CommandId as Id, Consistency, Spec};

use crate::blocked::StallReason;
use crate::encode::Protocol;
use crate::server::ThreadRole;
use crate::session::{ReplyMode, Session};

/// A new connection moves from the main thread to a connection thread after this many consecutive
/// data commands.
const THRESHOLD_MIN: u32 = 64;
const THRESHOLD_MAX: u32 = 4096;
/// If a connection returns to the main thread after fewer commands than this, the two moves were
/// not worth their cost, so the number of commands required for its next move doubles.
const SHORT_STAY: u32 = 1024;
/// A connection normally leaves the main thread only between two pipelines, because a client may
/// close without reading its replies.
///
/// After this many consecutive data commands, the connection moves even in the middle of a
/// pipeline.
const ENDLESS_PIPELINE: u32 = 16 * 1024;

#[derive(Clone, Copy, Debug)]
pub(crate) struct MigrationPolicy {
    /// The number of consecutive commands on the current thread that a connection thread could
    /// execute.
    streak: u32,
    threshold: u32,
}

impl Default for MigrationPolicy {
    fn default() -> Self {
        Self { streak: 0, threshold: THRESHOLD_MIN }
    }
}

impl MigrationPolicy {
    /// Returns the heuristic's state for a connection that has just moved to another thread. A
    /// quick return to the main thread doubles the number of commands required for the next move.
    pub(crate) fn moved(self, is_to_front: bool) -> Self {
        let threshold = match self.streak {
            _ if is_to_front => self.threshold,
            ..SHORT_STAY => (2 * self.threshold).min(THRESHOLD_MAX),
            _ => THRESHOLD_MIN,
        };
        Self { streak: 0, threshold }
    }
}

/// Returns true if a connection thread can execute the command, because the command needs only a
/// [`ConnectionThreadApi`](super::ConnectionThreadApi).
#[inline]
fn runs_on_front(spec: &Spec) -> bool {
    match spec.family {
        Family::Transaction => true,
        Family::Connection => matches!(spec.id, Id::Ping | Id::Echo | Id::Select),
        Family::Versioned | Family::PubSub | Family::Server | Family::Internal => false,
        _ => {
            spec.flags.has(Flags::READ | Flags::WRITE)
                && !spec.flags.has(Flags::TRANSLATED | Flags::INTERNAL)
                && spec.id != Id::Memory
        }
    }
}

impl Session {
    /// Returns true if the connection must move to another thread before it executes `command`.
    /// The connection is then blocked until all earlier commands are answered.
    #[inline]
    pub(crate) fn moves_before(&mut self, command: Option<&Spec>) -> bool {
        let is_eligible = command.is_some_and(runs_on_front) && self.server.pause.get().is_none();
        let MigrationPolicy { streak, threshold } = self.placement;
        let moves = match self.server.thread {
            ThreadRole::Front { .. } => !is_eligible || self.profile.is_redirect_target.get(),
            ThreadRole::Main(_) => {
                is_eligible && streak >= threshold && self.may_leave_main_thread()
            }
        };
        if moves {
            self.blocked = StallReason::Moving;
        } else {
            self.placement.streak = if is_eligible { streak.saturating_add(1) } else { 0 };
        }
        moves
    }

    #[inline]
    fn may_leave_main_thread(&self) -> bool {
        // A client that uses stale reads stays on the main thread. It expects replies even without
        // a leader, but on another thread, its reads may need the leader in order to stay
        // monotonic.
        let reads_stale = || {
            matches!(self.consistency.unwrap_or(self.server.consistency), Consistency::Stale { .. })
        };
        (self.replies.all_answered() || self.placement.streak >= ENDLESS_PIPELINE)
            && !self.server.fronts.borrow().is_empty()
            && self.multi.is_none()
            && self.access.is_known()
            && self.unconfirmed.is_none()
            && self.replying == ReplyMode::On
            && !self.receives_pushes()
            && !self.profile.is_http.get()
            && !self.profile.is_dismissed()
            && !reads_stale()
    }

    /// Returns true if the connection receives messages, invalidations or the output of MONITOR.
    pub(crate) fn receives_pushes(&self) -> bool {
        self.tracking.is_some()
            || self.feed.is_some()
            || self.profile.is_redirect_target.get()
            || !self.subscriptions.counts().is_zero()
    }

    /// Returns true if the connection is the target of CLIENT TRACKING REDIRECT, but is not on the
    /// main thread, where its invalidations are queued.
    ///
    /// A blocked connection cannot move there, so the caller closes it, which makes the client
    /// discard its cache.
    pub(crate) fn misses_invalidations(&self) -> bool {
        self.server.is_front()
            && self.profile.is_redirect_target.get()
            && self.replies.protocol == Protocol::Resp3
    }

    /// Returns true if the connection must move to another thread now.
    ///
    /// A target of CLIENT TRACKING REDIRECT returns to the main thread without waiting for its next
    /// command, because its invalidations are queued there.
    pub(crate) fn is_ready_to_move(&mut self) -> bool {
        if self.profile.is_redirect_target.get()
            && self.server.is_front()
            && matches!(self.blocked, StallReason::No)
        {
            self.blocked = StallReason::Moving;
        }
        matches!(self.blocked, StallReason::Moving) && self.replies.all_answered() && !self.ending
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::command;
    use quorate_api::scope::changes_shared;

    use super::*;

    #[test]
    fn front_threads_run_data_commands_but_no_command_that_changes_shared_state() {
        for id in [Id::Get, Id::Evalsha, Id::Bzpopmin, Id::Xreadgroup, Id::Exec, Id::Ping] {
            assert!(runs_on_front(command::spec(id)), "{id:?}");
        }
        for spec in command::all().filter(|spec| changes_shared(spec.id)) {
            assert!(!runs_on_front(spec), "{}", spec.name);
        }
    }

    #[test]
    fn a_connection_soon_back_on_the_main_thread_doubles_its_migration_threshold() {
        let mut placement = MigrationPolicy::default();
        for expected in [128, 256, 512, 1024, 2048, 4096, 4096] {
            placement =
                MigrationPolicy { streak: SHORT_STAY - 1, ..placement.moved(true) }.moved(false);
            assert_eq!(placement.threshold, expected);
        }
        assert_eq!(MigrationPolicy { streak: SHORT_STAY, ..placement }.moved(false).threshold, 64);
    }
}
