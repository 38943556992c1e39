//! Detects that a client has closed its connection while the node works on its request.
//!
//! The end of the input is not enough, because a client such as `nc -N` closes only its sending
//! side and still expects the response. TCP reveals the difference after a write, to which a closed
//! socket responds with a reset. The node therefore sends the first byte of a delayed response
//! early. That byte is the same in all responses.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_env::clock::Sleep;
use quorate_env::peer::PeerState;
use quorate_env::{Clock, Stream};
use tokio::io::AsyncWrite as _;

/// The time between checks for a reset. A response that is ready before the first check is sent in
/// one piece.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const FIRST_BYTE: &[u8] = b"H";

pub(super) struct DisconnectCheck {
    clock: Option<Arc<dyn Clock>>,
    next_check: Option<Sleep>,
    has_sent_first_byte: bool,
}

impl DisconnectCheck {
    /// Creates a detector, which does nothing without a clock.
    pub(super) fn new(clock: Option<Arc<dyn Clock>>) -> Self {
        Self { clock, next_check: None, has_sent_first_byte: false }
    }

    /// Fails when the client has gone, and never succeeds. Call this after the end of the input,
    /// and only while the next byte to be written is the beginning of a response.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Box<dyn Stream>,
    ) -> Poll<io::Result<()>> {
        let Some(clock) = &self.clock else { return Poll::Pending };
        while !matches!(stream.peer_state(), PeerState::Reset) {
            let next_check = self.next_check.get_or_insert_with(|| clock.sleep(CHECK_INTERVAL));
            ready!(next_check.as_mut().poll(cx));
            self.next_check = None;
            if !self.has_sent_first_byte {
                self.has_sent_first_byte =
                    ready!(Pin::new(&mut *stream).poll_write(cx, FIRST_BYTE))? > 0;
            }
        }
        Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()))
    }

    /// Returns how many bytes of the next write have already been sent, if any.
    pub(super) fn take_sent(&mut self) -> Option<usize> {
        self.next_check = None;
        std::mem::take(&mut self.has_sent_first_byte).then_some(FIRST_BYTE.len())
    }
}
