//! Receives the request messages of one gRPC call, each as soon as the node's buffer pool has
//! memory for the whole message.

use std::task::{Context, Poll, ready};

use h2::RecvStream;
use quorate_api::buffers::Charge;

use super::stream::cancelled;
use super::windows::FlowControl;
use crate::call::Call;
use crate::frame::Deframer;
use crate::method::Method;
use crate::status::Status;
use crate::wire::RecvResult;

/// Messages up to this size never wait, so lease renewals and locks overtake a bulk load on their
/// connection. The limits on calls bound the memory of these messages.
const SMALL_BYTES_MAX: usize = 4 * 1024;

pub(super) struct RequestReader<'a> {
    body: RecvStream,
    deframer: Deframer,
    /// The buffer pool charge for the latest message, until the call ends or requests another.
    charge: Charge,
    method: Method,
    windows: &'a FlowControl,
    /// This stream's contributions to [`FlowControl::withheld`] and [`FlowControl::incomplete`].
    withheld: usize,
    incomplete: usize,
}

impl<'a> RequestReader<'a> {
    pub(super) fn new(call: &Call, windows: &'a FlowControl, body: RecvStream) -> Self {
        Self {
            body,
            deframer: Deframer::default(),
            charge: call.peer.origin.account.charge(0),
            method: call.method,
            windows,
            withheld: 0,
            incomplete: 0,
        }
    }

    pub(super) fn awaits_memory(&self) -> bool {
        self.charge.is_waiting()
    }

    /// Returns the next message, which may have `bytes_max` bytes, or `None` after the last one.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<RecvResult> {
        let received = self.poll_message(cx, bytes_max);
        let awaits_client = received.is_pending() && !self.awaits_memory();
        self.set_incomplete(if awaits_client { self.charge.bytes() } else { 0 });
        if received.is_ready() && self.method.is_long_lived() && self.charge.is_overdrawn() {
            // Release the overdraft (the buffer pool's permission for one request to exceed its
            // limit), so that other requests need not wait for this long call.
            self.charge = self.charge.account().charge(self.charge.bytes());
        }
        received
    }

    fn poll_message(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<RecvResult> {
        loop {
            if self.poll_memory(cx, bytes_max).is_ready() {
                if self.withheld > 0 {
                    self.body.flow_control().release_capacity(self.withheld).map_err(cancelled)?;
                    self.set_withheld(0);
                }
                if let Some(message) = self.deframer.next(bytes_max)? {
                    return Poll::Ready(Ok(Some(message)));
                }
            }
            match ready!(self.body.poll_data(cx)).transpose().map_err(cancelled)? {
                Some(piece) => {
                    self.charge.account().record_transfer(piece.len());
                    self.set_withheld(self.withheld + piece.len());
                    self.deframer.push(piece);
                }
                None if self.awaits_memory() => return Poll::Pending,
                None if self.deframer.held_bytes() == 0 => return Poll::Ready(Ok(None)),
                None => {
                    return Poll::Ready(Err(Status::invalid("the request message is truncated")));
                }
            }
        }
    }

    /// Charges the next message. An oversized message needs no memory, because it is refused.
    fn poll_memory(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<()> {
        let length = self.deframer.announced().filter(|length| *length <= bytes_max).unwrap_or(0);
        // A method with a stream of requests does not wait for memory. It stops polling while its
        // client is slow, and would then block others if it got the pool's overdraft (the
        // permission to exceed the limit). Waiting would save nothing, because its messages fit
        // into one flow control window.
        if length > SMALL_BYTES_MAX && !self.method.has_many_requests() {
            ready!(self.charge.poll_grow(cx, length));
        }
        self.charge.set(length);
        Poll::Ready(())
    }

    fn set_withheld(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.withheld, bytes);
        self.windows.withheld.update(|all| all - before + bytes);
    }

    fn set_incomplete(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.incomplete, bytes);
        self.windows.incomplete.update(|all| all - before + bytes);
    }
}

impl Drop for RequestReader<'_> {
    fn drop(&mut self) {
        // `h2` returns the credit of a dropped stream to the connection.
        self.set_withheld(0);
        self.set_incomplete(0);
    }
}
