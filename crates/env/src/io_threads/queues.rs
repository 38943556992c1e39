//! Defines the queues that the event loop and an I/O thread share for one connection.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// The most bytes that wait in each direction. The pump may hold as much output again.
pub(super) const QUEUED_BYTES_MAX: usize = 32 * 1024;
/// A larger buffer is freed when it is empty, so that idle connections take little memory.
const KEPT_BYTES_MAX: usize = 8 * 1024;

#[derive(Debug, Default)]
pub(super) struct Queues(Mutex<State>);

#[derive(Debug, Default)]
pub(super) struct State {
    /// What the socket has given, and the protocol has not read.
    pub(super) input: Vec<u8>,
    /// How the input has ended.
    pub(super) input_end: Option<Result<(), io::ErrorKind>>,
    /// What the protocol has written, and the pump has not taken.
    pub(super) output: Vec<u8>,
    /// The pump has output that the socket has not taken.
    pub(super) is_writing: bool,
    pub(super) output_error: Option<io::ErrorKind>,
    pub(super) closing: Closing,
    /// The protocol's task, while it waits for input, and while it waits for the output to go.
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
    /// The pump, while it sleeps.
    pub(super) pump: Option<Waker>,
}

/// How far the protocol has closed its side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Closing {
    #[default]
    Open,
    /// It writes no more, and all that it wrote has gone to the socket.
    ShutDown,
    Dropped,
}

impl Queues {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Empties `buffer`.
pub(super) fn clear(buffer: &mut Vec<u8>) {
    if buffer.capacity() > KEPT_BYTES_MAX {
        *buffer = Vec::new();
    }
    buffer.clear();
}

/// Has `waker` woken through `slot`.
pub(super) fn register(slot: &mut Option<Waker>, waker: &Waker) {
    if !slot.as_ref().is_some_and(|known| known.will_wake(waker)) {
        *slot = Some(waker.clone());
    }
}
