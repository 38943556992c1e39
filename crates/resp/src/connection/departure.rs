//! Cancels the work of a client that has given up waiting for its replies.
//!
//! TCP does not reveal whether a client has closed its socket or, like `nc -N`, only its sending
//! side. The timing usually does: a client that half-closes does so right after its last command,
//! whereas a client that times out closes after a silence.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_env::clock::Sleep;

use super::{Budget, Connection, TURN_BYTES_MAX, TURN_COMMANDS_MAX};
use crate::session::Replying;

/// A client has given up if it closes this long after its last command or reply.
const SILENCE_MIN: Duration = Duration::from_millis(200);
/// How long the writes of any other client that has stopped sending wait for their first turn.
const HALF_CLOSED_WAIT: Duration = Duration::from_secs(1);

/// A client has stopped sending while some of its commands were unanswered.
pub(super) struct Departure {
    has_given_up: bool,
    /// The number of answers that the connection had taken by then.
    taken: u64,
    timer: Sleep,
}

impl Connection {
    #[cold]
    pub(super) fn on_end_of_input(&mut self, budget: &Budget) {
        let session = &mut self.session;
        // After CLIENT REPLY OFF, a client has no reason to wait, and would not see an error.
        if session.replies.all_answered() || session.replying == Replying::Off {
            return;
        }
        let clock = &self.server.env.clock;
        let is_active = budget.commands < TURN_COMMANDS_MAX || budget.bytes < TURN_BYTES_MAX;
        let was_silent =
            !is_active && clock.now().since(session.profile.last_active()) >= SILENCE_MIN;
        // A connection cannot observe the silence while it waits for memory.
        let has_given_up = was_silent || session.replies.buffers.was_queued();
        if has_given_up {
            session.node.withdraw();
        }
        let timer = clock.sleep(if has_given_up { SILENCE_MIN } else { HALF_CLOSED_WAIT });
        let taken = session.replies.taken;
        self.departure = Some(Box::new(Departure { has_given_up, taken, timer }));
    }

    /// Returns `Ready` if the connection should close, which stops its long read.
    #[inline]
    pub(super) fn poll_departure(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(departure) = &mut self.departure else { return Poll::Pending };
        ready!(departure.timer.as_mut().poll(cx));
        let Departure { has_given_up, taken, .. } = **departure;
        self.departure = None;
        // A reply that was written since then would have revealed a closed socket.
        if taken == self.session.replies.taken {
            if !self.session.replies.awaits_long_read() {
                self.session.node.withdraw();
            } else if has_given_up {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}
