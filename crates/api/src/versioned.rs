//! The versioned keys: a key space with revisions, history and leases, as etcd has it
//! (`docs/decisions/0045`).
//!
//! Each request is a `VKV.*` command. [`Request`] spells it and parses its reply, so a front-end
//! runs it over a [`Session`](crate::Session) or a [`Handle`](crate::Handle) like any other
//! command. Revisions, versions and lease ids are signed, as in etcd; 0 means "none".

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
pub mod watch;

pub use client::{Client, Failure, Notices, first};
pub use footprint::{Footprint, UsedRange};
pub use key_range::KeyRange;
pub use ranges::Ranges;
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

use crate::command::{self, CommandId};
use crate::{Consistency, OwnedArgs, OwnedCall, Reply};

/// A request about versioned keys.
pub trait Request {
    /// What it is answered with.
    type Response: Response;

    /// The command that executes it. For a request that can't write, this is a read.
    fn command(&self) -> CommandId;

    /// The words of the command, its name first.
    fn args(&self) -> OwnedArgs;

    /// A linearizable call of the command.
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
    /// The reply is an error, or is not one of this command.
    fn parse(reply: Reply) -> Result<Self::Response, Refusal> {
        match reply {
            Reply::Error(error) => Err(Refusal::from(error)),
            reply => Self::Response::from_reply(reply).ok_or(Refusal::UnexpectedReply),
        }
    }
}
