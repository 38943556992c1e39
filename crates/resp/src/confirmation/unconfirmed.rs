//! Holds a login that has not been confirmed yet, and the state of its read barrier.

use quorate_api::Error;
use quorate_api::acl::Proof;
use quorate_api::api::CatchingUp;
use quorate_env::Mono;

/// A login that the node has checked only against its own state.
pub(crate) struct Unconfirmed {
    pub(super) proof: Proof,
    /// When the client logged in.
    pub(super) since: Mono,
    pub(super) barrier: Barrier,
}

pub(super) enum Barrier {
    /// It begins in this turn, so that a pipeline of logins needs only one.
    Wanted,
    Running(CatchingUp),
    /// The commands of this turn get the error. Otherwise each command of a pipeline would wait for
    /// a barrier of its own.
    Failed(Error),
    /// It begins again in the first turn after this time, or when a command needs it.
    Idle(Mono),
}
