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

/// After this many beats without anything received, a connection is given up. A busy machine may be
/// late by a beat or two.
const SILENT_BEATS_MAX: u32 = 5;

/// What one end knows about the other.
pub(super) struct Beat {
    env: Env,
    every: Duration,
    timer: Sleep,
    silent: u32,
    spoken: bool,
    /// Beats since this end has sent something.
    quiet: u32,
    /// What this end and the other one have announced.
    stretches: (u8, u8),
}

impl Beat {
    /// For a new connection; `every` is the same on both ends.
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

    /// Notes that something has arrived.
    pub(super) fn heard(&mut self) {
        self.silent = 0;
    }

    /// Notes the other end's stretch; 0 if it has announced none.
    pub(super) fn told(&mut self, stretch: u8) {
        self.stretches.1 = stretch.max(1);
    }

    /// Notes that something was sent.
    pub(super) fn spoke(&mut self) {
        self.spoken = true;
    }

    /// Lets the connection go on when all other tasks have had their turn.
    pub(super) fn wake_later(&self, cx: &Context<'_>) {
        self.env.tasks.wake_later(cx.waker());
    }

    /// Ready when it is time to send a beat; with the `wanted` stretch if that has to be announced.
    ///
    /// Must: be polled after reading, so that data which have arrived count before the time that
    /// has passed.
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
                // The other end has been right to be silent until now.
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
