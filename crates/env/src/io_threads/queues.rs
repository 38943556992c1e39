//! Defines the queues that the event loop and an I/O thread share for one connection.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// The maximum bytes queued in each direction. The pump may hold the same amount of output in
/// addition.
pub(super) const QUEUED_BYTES_MAX: usize = 32 * 1024;
/// A larger buffer is freed when it is empty, so that idle connections take little memory.
const KEPT_BYTES_MAX: usize = 8 * 1024;

#[derive(Debug, Default)]
pub(super) struct Queues(Mutex<State>);

#[derive(Debug, Default)]
pub(super) struct State {
    /// The bytes read from the socket that the protocol code has not consumed yet.
    pub(super) input: Vec<u8>,
    /// The end of input or the read error, once either has occurred.
    pub(super) input_end: Option<Result<(), io::ErrorKind>>,
    /// The bytes written by the protocol code that the pump has not picked up yet.
    pub(super) output: Vec<u8>,
    /// True while the pump holds output that the socket has not accepted.
    pub(super) is_writing: bool,
    pub(super) output_error: Option<io::ErrorKind>,
    pub(super) closing: CloseState,
    /// The waker of the protocol task while it waits for input. `writer` is the equivalent for
    /// output.
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
    /// The waker of the pump task while it is idle.
    pub(super) pump: Option<Waker>,
}

/// How far the protocol has closed its side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum CloseState {
    #[default]
    Open,
    /// The protocol code has stopped writing, and the socket has accepted all output.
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

/// Stores `waker` in `slot`, unless the slot already wakes the same task.
pub(super) fn register(slot: &mut Option<Waker>, waker: &Waker) {
    if !slot.as_ref().is_some_and(|known| known.will_wake(waker)) {
        *slot = Some(waker.clone());
    }
}
