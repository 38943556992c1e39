//! Converts Quorate's errors and refusals into the equivalent etcd errors.

use quorate_api::Error;
use quorate_api::error::cause::Cause;
use quorate_api::reply::ReplyClass;
use quorate_api::versioned::{Failure, Refusal};

use crate::status::{Code, Status};

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let status = match &error {
            _ if error.is_disk_full() => Self::NO_SPACE,
            // Report a stopped server, because an etcd member with a full disk stops. "No leader"
            // would make clients abandon their leases.
            _ if Cause::NodeDiskFull.is_cause_of(&error) => Self::STOPPED,
            Error::NotApplied { .. } => Self::NO_LEADER,
            Error::Unknown { .. } => Self::TIMED_OUT,
            Error::Overloaded { .. } => Self::TOO_MANY_REQUESTS,
            Error::Stopped { .. } => Self::STOPPED,
        };
        status.because(error)
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Node(error) => error.into(),
            Failure::Refused(refusal) => refusal.into(),
        }
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let own = |code| Self::new(code, refusal.to_string());
        let status = match &refusal {
            Refusal::EmptyKey => Self::EMPTY_KEY,
            Refusal::KeyTooLarge => Self::TOO_LARGE,
            Refusal::KeyNotFound => Self::KEY_NOT_FOUND,
            Refusal::ValueProvided => Self::VALUE_PROVIDED,
            Refusal::LeaseProvided => Self::LEASE_PROVIDED,
            Refusal::TooManyOps => Self::TOO_MANY_OPERATIONS,
            Refusal::DuplicateKey => Self::DUPLICATE_KEY,
            Refusal::Compacted { .. } => Self::COMPACTED,
            Refusal::FutureRevision => Self::FUTURE_REVISION,
            Refusal::LeaseNotFound => Self::LEASE_NOT_FOUND,
            Refusal::LeaseExists => Self::LEASE_EXISTS,
            Refusal::LeaseTtlTooLarge => Self::LEASE_TTL_TOO_LARGE,
            Refusal::NoSpace(_) => Self::NO_SPACE,
            Refusal::PermissionDenied(_) => Self::PERMISSION_DENIED,
            Refusal::Importing => return own(Code::Unavailable),
            Refusal::UnexpectedReply => return own(Code::Internal),
            Refusal::Other(error) if ReplyClass::of(error) == Some(ReplyClass::TooLarge) => {
                Self::TOO_LARGE
            }
            // For example, the cluster's members have not all been upgraded yet.
            _ => return own(Code::FailedPrecondition),
        };
        status.because(refusal)
    }
}
