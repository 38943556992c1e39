//! Defines the network events that the simulator schedules, such as the arrival of data or of a
//! connection attempt.

use super::id::{ConnectionId, DialId, Side};

/// An event in the network.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NetEvent {
    /// An attempt to connect reaches its target.
    Syn(DialId),
    /// The answer to an attempt has arrived.
    Dialed(DialId),
    /// Bytes arrive at `side`.
    Deliver(ConnectionId, Side),
    /// `side` learns that the connection no longer exists.
    Reset(ConnectionId, Side),
}
