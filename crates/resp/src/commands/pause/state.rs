//! Holds the state of a CLIENT PAUSE, which all connections of a node share.

use quorate_env::Mono;

/// Which commands wait, and until when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pause {
    pub(super) until: Mono,
    pub(super) writes_only: bool,
}
