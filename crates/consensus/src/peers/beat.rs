//! Implements keepalives, with which each end of a connection detects a dead peer.
//!
//! A power failure or packet loss does not close a connection, and TCP takes minutes to notice. So
//! each end sends data in every keepalive interval (a *beat*), using an empty frame if necessary,
//! and closes a connection that has received nothing for [`SILENT_BEATS_MAX`] beats. The timeout
//! counts beats instead of reading a clock, so that a process that was suspended does not declare
//! its peers dead when it resumes.
//!
//! In a sharded cluster, each end may announce a *stretch* factor. The interval and the timeout are
//! multiplied by the smaller of the two factors, so either end can restore the normal timing
//! unilaterally.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_env::Env;
use quorate_env::clock::Sleep;

/// A connection is closed after this many keepalive intervals without received data. A busy peer
/// may be late by an interval or two.
const SILENT_BEATS_MAX: u32 = 5;

/// The keepalive state of one end of a connection.
pub(super) struct KeepaliveTimer {
    env: Env,
    every: Duration,
    timer: Sleep,
    silent: u32,
    spoken: bool,
    /// The keepalive intervals since this end last sent data.
    quiet: u32,
    /// The interval multipliers that this end and the other end have announced, in that order.
    stretches: (u8, u8),
}

impl KeepaliveTimer {
    /// Starts the keepalive timer of a new connection. Both ends must use the same interval
    /// `every`.
    pub(super) fn new(env: &Env, every: Duration) -> Self {
        let timer = env.clock.sleep(every);
        Self {
            env: env.clone(),
            every,
            timer,
            silent: 0,
            spoken: false,
            quiet: 0,
            stretches: (1, 1),
        }
    }

    /// Records that data was received.
    pub(super) fn heard(&mut self) {
        self.silent = 0;
    }

    /// Records the other end's interval multiplier; 0 if it has announced none.
    pub(super) fn told(&mut self, stretch: u8) {
        self.stretches.1 = stretch.max(1);
    }

    /// Records that data was sent.
    pub(super) fn spoke(&mut self) {
        self.spoken = true;
    }

    /// Lets other tasks run: wakes the connection's task again after all other ready tasks have
    /// run.
    pub(super) fn wake_later(&self, cx: &Context<'_>) {
        self.env.tasks.wake_later(cx.waker());
    }

    /// Ready when a keepalive is due. The result contains the interval multiplier that `wanted`
    /// returns, if that multiplier has changed and must be announced to the other end.
    ///
    /// Must be polled after reading, so that received data resets the timeout before it is checked.
    ///
    /// # Errors
    /// The other end has been silent for too long.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        wanted: &dyn Fn() -> u32,
    ) -> Poll<io::Result<Option<u8>>> {
        while self.timer.as_mut().poll(cx).is_ready() {
            self.timer = self.env.clock.sleep(self.every);
            let wanted = u8::try_from(wanted().max(1)).unwrap_or(u8::MAX);
            if std::mem::replace(&mut self.stretches.0, wanted) != wanted {
                // Restart the timeout, because under the old interval multiplier the peer may have
                // been allowed to send nothing for this long.
                self.silent = 0;
                return Poll::Ready(Ok(Some(wanted)));
            }
            let stretch = u32::from(self.stretches.0.min(self.stretches.1));
            self.silent += 1;
            if self.silent >= SILENT_BEATS_MAX * stretch {
                let text = "the connection timed out because the peer stopped sending data";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, text)));
            }
            self.quiet = if std::mem::take(&mut self.spoken) { 0 } else { self.quiet + 1 };
            if self.quiet >= stretch {
                self.quiet = 0;
                return Poll::Ready(Ok(None));
            }
        }
        Poll::Pending
    }
}
