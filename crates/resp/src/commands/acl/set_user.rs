//! Holds the state of a pending ACL SETUSER, so that the connection can retry it after a concurrent
//! change to the user.

use quorate_api::OwnedArgs;
use quorate_api::audit::PendingRecord;

/// An ACL SETUSER that is waiting for the node's response.
#[derive(Debug)]
pub(crate) struct PendingSetUser {
    pub(super) args: OwnedArgs,
    /// The number of earlier attempts, which failed because another client changed the same user.
    pub(super) tries: usize,
    pub(super) record: PendingRecord,
}
