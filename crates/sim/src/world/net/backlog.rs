//! Holds the connections that wait to be accepted on a listening port.

use std::collections::VecDeque;
use std::task::Waker;

use super::id::ConnectionId;

/// Connections that wait to be accepted.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) waiting: VecDeque<ConnectionId>,
    pub(crate) waker: Option<Waker>,
}
