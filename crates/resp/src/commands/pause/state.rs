//! Holds the state of a CLIENT PAUSE, which all connections of a node share.

use quorate_env::Mono;

/// An active CLIENT PAUSE: when it ends, and whether it suspends only writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientPause {
    pub(super) until: Mono,
    pub(super) writes_only: bool,
}
