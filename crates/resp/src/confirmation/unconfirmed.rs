//! Holds a login that has not been confirmed yet, and the state of its read barrier.

use quorate_api::Error;
use quorate_api::acl::Credentials;
use quorate_api::api::AclSyncFuture;
use quorate_env::Mono;
use quorate_env::clock::Sleep;

/// A login that the node has checked only against its local ACL users, which may be stale.
pub(crate) struct UnconfirmedLogin {
    pub(super) proof: Credentials,
    /// When the client logged in.
    pub(super) since: Mono,
    pub(super) barrier: ReadBarrierState,
}

pub(super) enum ReadBarrierState {
    /// The read barrier starts later in this poll of the connection, so that pipelined logins share
    /// one barrier.
    Wanted,
    Running(AclSyncFuture),
    /// The read barrier has failed, and all commands in this poll of the connection that need it
    /// receive the error. Otherwise each pipelined command would wait for a barrier of its own.
    Failed(Error),
    /// No read barrier is running. One starts after this pause, or when a command needs a confirmed
    /// login.
    Idle(Option<Sleep>),
}
