//! Defines the errors with which requests on versioned keys are refused. A refused request has no
//! effect.

use std::fmt;

use crate::limits::{
    KEY_BYTES_MAX, LEASE_SECONDS_MAX, TXN_DEPTH_MAX, TXN_OPS_MAX, TXN_OPS_RAISED_MAX,
};
use crate::{ErrorCode, Reply, ReplyError};

/// Why a request on versioned keys was rejected. If etcd has the same error, the message starts
/// with etcd's wording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A key is empty.
    EmptyKey,
    /// A key is longer than [`KEY_BYTES_MAX`].
    KeyTooLarge,
    /// A put specifies `ignore_value` or `ignore_lease`, but the key does not exist.
    KeyNotFound,
    /// A put specifies both `ignore_value` and a value.
    ValueProvided,
    /// A put specifies both `ignore_lease` and a lease.
    LeaseProvided,
    /// A transaction has too many conditions or operations, or is nested too deeply.
    TooManyOps,
    /// The transaction could write the same key twice, which is not allowed.
    DuplicateKey,
    /// The revision is no longer in the history.
    Compacted {
        /// The oldest revision that is still in the history.
        revision: i64,
    },
    /// The revision does not exist yet.
    FutureRevision,
    /// The lease does not exist, has expired or was revoked.
    LeaseNotFound,
    /// A lease with this id exists.
    LeaseExists,
    /// The TTL is above [`LEASE_SECONDS_MAX`].
    LeaseTtlTooLarge,
    /// An import needs an empty key space.
    NotEmpty,
    /// An import is in progress.
    Importing,
    /// The request belongs to an import that is not in progress.
    NotImporting,
    /// The memory or the disk is full. Contains the node's error message.
    NoSpace(String),
    /// The user does not have the required permission. Contains the node's error message.
    PermissionDenied(String),
    /// Any other error reply.
    Other(ReplyError),
    /// The reply does not have the shape that this request expects.
    UnexpectedReply,
}

/// The error message for a write that adds data while an operator has raised etcd's NOSPACE alarm.
/// The error does not use the OOM code, because a leader would interpret that code as insufficient
/// memory.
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
                    "too many operations in txn request; split the transaction, or raise the \
                     setting max-txn-ops ({TXN_OPS_MAX} per branch by default). No setting allows \
                     more than {TXN_OPS_RAISED_MAX} in total, or {TXN_DEPTH_MAX} levels"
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
