//! Defines the API for versioned keys, an etcd-compatible key space with revisions, history and
//! leases (`docs/design/etcd.md`).
//!
//! Each request is a `VKV.*` command. [`Request`] encodes the command and parses its reply, so a
//! front-end can execute it through a [`Session`](crate::Session) or a [`Handle`](crate::Handle)
//! like any other command. As in etcd, revisions, versions and lease IDs are signed integers, and 0
//! means "none".

mod check;
mod client;
pub mod election;
mod footprint;
mod key_range;
pub mod lock;
pub mod parse;
mod ranges;
mod refusal;
mod request;
mod response;
mod spell;
#[cfg(test)]
mod tests;
mod txn_limits;
pub mod watch;

pub use client::{Client, Failure, RetryTimeout, WatchReceiver, first};
pub use footprint::{AccessSet, RangeAccess};
pub use key_range::KeyRange;
pub use ranges::RangeSet;
pub use refusal::{ALARM_RAISED, Refusal};
pub use request::{
    Changes, Compact, Compare, CompareOp, CompareTarget, DeleteRange, Import, ImportStep,
    ImportedLease, LeaseGrant, LeaseKeepAlive, LeaseList, LeaseRevoke, LeaseTimeToLive, Op, Put,
    RangeRequest, SortOrder, SortTarget, Txn,
};
pub use response::{
    ChangesResponse, DeleteRangeResponse, Event, EventKind, Header, KeyValue, LeaseListResponse,
    LeaseResponse, LeaseTimeToLiveResponse, OpResponse, PutResponse, RangeResponse, Response,
    TxnResponse,
};
pub use txn_limits::{LONG_TXN_FORMAT, TxnLimits};

use crate::command::{self, CommandId};
use crate::{Consistency, OwnedArgs, OwnedCall, Reply};

/// A request about versioned keys.
pub trait Request {
    /// The type of the response to this request.
    type Response: Response;

    /// Returns the command that executes this request. A request that cannot write uses a read
    /// command.
    fn command(&self) -> CommandId;

    /// Returns the command's name followed by its arguments.
    fn args(&self) -> OwnedArgs;

    /// Builds a linearizable call that executes this request.
    fn call(&self) -> OwnedCall {
        OwnedCall {
            spec: command::spec(self.command()),
            db: 0,
            args: self.args(),
            consistency: Consistency::Linearizable,
            idempotency: None,
        }
    }

    /// Decodes the command's reply, which may have passed through RESP2 or RESP3.
    ///
    /// # Errors
    /// Fails if the reply is an error or has an unexpected shape.
    fn parse(reply: Reply) -> Result<Self::Response, Refusal> {
        match reply {
            Reply::Error(error) => Err(Refusal::from(error)),
            reply => Self::Response::from_reply(reply).ok_or(Refusal::UnexpectedReply),
        }
    }
}
