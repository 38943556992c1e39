//! Describes a request that the root group hands back to the router, so that the router can retry
//! the request after the cluster's first split.

use crate::acl::AclVersion;
use crate::audit::Sender;
use crate::{Consistency, OwnedCall, Transaction};

/// A client's command or transaction.
#[derive(Debug)]
pub enum Request {
    /// A single command.
    Command(OwnedCall),
    /// A transaction.
    Transaction(Transaction),
}

/// A request, with the settings that its session had when the request was submitted.
#[derive(Debug)]
pub struct Resubmission {
    /// The client's command or transaction.
    pub request: Request,
    /// The consistency level of a read. `None` for a write.
    pub consistency: Option<Consistency>,
    /// The permissions under which the request was authorized.
    pub acl_version: AclVersion,
    /// The client, if the session has named one.
    pub sender: Option<Sender>,
}
