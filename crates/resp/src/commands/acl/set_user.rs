//! What a connection remembers of an ACL SETUSER, so that it can try again.

use quorate_api::OwnedArgs;
use quorate_api::audit::OpenRecord;

/// An ACL SETUSER that waits for its answer.
#[derive(Debug)]
pub(crate) struct SetUser {
    pub(super) args: OwnedArgs,
    /// Earlier attempts, which failed because another client changed the same user.
    pub(super) tries: usize,
    pub(super) record: OpenRecord,
}
