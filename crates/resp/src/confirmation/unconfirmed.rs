//! Holds a login that has not been confirmed yet, and the state of its read barrier.

use quorate_api::Error;
use quorate_api::acl::Proof;
use quorate_api::api::CatchingUp;
use quorate_env::Mono;

/// A login that the node has checked only against its own state.
pub(crate) struct UnconfirmedLogin {
    pub(super) proof: Proof,
    /// When the client logged in.
    pub(super) since: Mono,
    pub(super) barrier: ReadBarrierState,
}

pub(super) enum ReadBarrierState {
    /// The barrier starts later in this poll, so that pipelined logins share one barrier.
    Wanted,
    Running(CatchingUp),
    /// The barrier has failed, and all commands in this poll that need it receive the error.
    /// Otherwise each command of a pipeline would wait for a barrier of its own.
    Failed(Error),
    /// The barrier restarts in the first poll after this time, or when a command needs it.
    Idle(Mono),
}
