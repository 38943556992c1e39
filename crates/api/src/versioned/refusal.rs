//! Why a request was refused. Nothing was changed then.

use std::fmt;

use crate::limits::{
    KEY_BYTES_MAX, LEASE_SECONDS_MAX, TXN_DEPTH_MAX, TXN_OPS_MAX, TXN_OPS_TOTAL_MAX,
};
use crate::{ErrorCode, Reply, ReplyError};

/// Why a request was refused. Its text begins with etcd's words, where etcd has the same refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A key is empty.
    EmptyKey,
    /// A key is longer than [`KEY_BYTES_MAX`].
    KeyTooLarge,
    /// A put that keeps the value or the lease has found no key.
    KeyNotFound,
    /// A put is to keep the old value, but gives a new one.
    ValueProvided,
    /// A put is to keep the old lease, but gives a new one.
    LeaseProvided,
    /// A transaction has too many conditions or operations, or is nested too deeply.
    TooManyOps,
    /// A transaction may write a key twice.
    DuplicateKey,
    /// The revision is no longer in the history.
    Compacted {
        /// The oldest revision that is still in the history.
        revision: i64,
    },
    /// The revision does not exist yet.
    FutureRevision,
    /// The lease does not exist, or has ended.
    LeaseNotFound,
    /// A lease with this id exists.
    LeaseExists,
    /// The TTL is above [`LEASE_SECONDS_MAX`].
    LeaseTtlTooLarge,
    /// An import needs an empty key space.
    NotEmpty,
    /// An import is under way.
    Importing,
    /// The import to which this step belongs is not under way.
    NotImporting,
    /// The memory or the disk is full; with the node's text.
    NoSpace(String),
    /// The user may not do this; with the node's text.
    PermissionDenied(String),
    /// Any other error reply.
    Other(ReplyError),
    /// The reply is not one of this request.
    UnexpectedReply,
}

/// The error for a write that adds data while an operator has raised etcd's alarm NOSPACE. It is no
/// OOM error, because a leader would take that for a lack of memory.
pub const ALARM_RAISED: &str =
    "an operator has raised the alarm NOSPACE; `etcdctl alarm disarm` ends it";

const COMPACTED: &str = "required revision has been compacted; the oldest revision is ";

impl Refusal {
    /// The refusals that are recognized by their text up to the semicolon.
    const PLAIN: [Self; 14] = [
        Self::EmptyKey,
        Self::KeyTooLarge,
        Self::KeyNotFound,
        Self::ValueProvided,
        Self::LeaseProvided,
        Self::TooManyOps,
        Self::DuplicateKey,
        Self::FutureRevision,
        Self::LeaseNotFound,
        Self::LeaseExists,
        Self::LeaseTtlTooLarge,
        Self::NotEmpty,
        Self::Importing,
        Self::NotImporting,
    ];
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::EmptyKey => "key is not provided; a versioned key can't be empty",
            Self::KeyTooLarge => {
                return write!(f, "key is too large; the limit is {KEY_BYTES_MAX} bytes");
            }
            Self::KeyNotFound => "key not found; only an existing key can keep its value or lease",
            Self::ValueProvided => "value is provided; it must be empty if it is to be ignored",
            Self::LeaseProvided => "lease is provided; leave it out if it is to be ignored",
            Self::TooManyOps => {
                return write!(
                    f,
                    "too many operations in txn request; the limits are {TXN_OPS_MAX} in a branch, \
                     {TXN_OPS_TOTAL_MAX} in all, and {TXN_DEPTH_MAX} levels"
                );
            }
            Self::DuplicateKey => "duplicate key given in txn request; write each key only once",
            Self::Compacted { revision } => return write!(f, "{COMPACTED}{revision}"),
            Self::FutureRevision => "required revision is a future revision",
            Self::LeaseNotFound => "requested lease not found; it may have ended",
            Self::LeaseExists => "lease already exists; choose another id, or none",
            Self::LeaseTtlTooLarge => {
                return write!(f, "too large lease TTL; the limit is {LEASE_SECONDS_MAX} seconds");
            }
            Self::NotEmpty => {
                "the versioned keys are in use; an import needs a cluster without such keys and \
                 leases, whose revision is below the source's"
            }
            Self::Importing => {
                "an import of versioned keys is under way; wait for its end, or give it up with \
                 VKV.IMPORT ABORT"
            }
            Self::NotImporting => "this import is not under way; begin it again",
            Self::NoSpace(text) | Self::PermissionDenied(text) => text,
            Self::Other(error) => &error.message,
            Self::UnexpectedReply => "the node's reply does not belong to this request",
        })
    }
}

impl std::error::Error for Refusal {}

impl From<ReplyError> for Refusal {
    fn from(error: ReplyError) -> Self {
        let cause = |text: &str| text.split(';').next().map(str::to_owned);
        let compacted = error.message.strip_prefix(COMPACTED).and_then(|it| it.parse().ok());
        match (error.code, compacted) {
            (ErrorCode::Oom, _) => Self::NoSpace(error.message.into_owned()),
            _ if error.message == ALARM_RAISED => Self::NoSpace(error.message.into_owned()),
            (ErrorCode::NoPerm, _) => Self::PermissionDenied(error.message.into_owned()),
            (ErrorCode::Err, Some(revision)) => Self::Compacted { revision },
            _ => {
                let given = cause(&error.message);
                let known = Self::PLAIN.into_iter().find(|it| cause(&it.to_string()) == given);
                known.unwrap_or(Self::Other(error))
            }
        }
    }
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoSpace(text) => Self::error(ErrorCode::Oom, text),
            Refusal::PermissionDenied(text) => Self::error(ErrorCode::NoPerm, text),
            Refusal::Other(error) => Self::Error(error),
            refusal => Self::err(refusal.to_string()),
        }
    }
}
