//! The errors of calls. Their kinds tell what to do.

use std::borrow::Cow;

use quorate_api::ReplyError;

use crate::server::ServeError;

/// Why a call has no result. What the caller should do depends on the [`ErrorKind`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Nothing was changed and nothing will be.
    #[error("not applied: {reason}")]
    NotApplied {
        /// The reason.
        reason: Cow<'static, str>,
        /// The client address of a member that may be able to answer.
        hint: Option<String>,
    },
    /// The write may have taken effect, or may still do so.
    #[error("outcome unknown: {reason}")]
    Unknown {
        /// Why the outcome is unknown.
        reason: Cow<'static, str>,
    },
    /// A limit was exceeded for longer than the call waits. Nothing was changed.
    #[error("overloaded: {reason}")]
    Overloaded {
        /// The limit.
        reason: Cow<'static, str>,
    },
    /// This node has ended. Nothing was changed.
    #[error("stopped: {reason}")]
    Stopped {
        /// Why it ended.
        reason: Cow<'static, str>,
    },
    /// The cluster has checked the request and refuses it. This is a result: every node gives the
    /// same answer.
    #[error("rejected: {}", .0.message)]
    Rejected(ReplyError),
    /// The request is not valid, and was not sent.
    #[error("invalid: {0}")]
    Invalid(Cow<'static, str>),
}

/// What a caller should do about an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The call can be repeated safely, later or on another node. It was already repeated for as
    /// long as its timeout.
    NotApplied,
    /// Check the data, or repeat the call with the same [`crate::Store::idempotency_key`].
    Unknown,
    /// The call can be repeated safely, but make fewer calls at a time.
    Overloaded,
    /// Start the node again, or ask another one.
    Stopped,
    /// Change the request or the data. The same call would get the same answer.
    Rejected,
    /// Correct the call: it breaks a rule of the interface.
    Invalid,
}

impl Error {
    /// Its kind.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotApplied { .. } => ErrorKind::NotApplied,
            Self::Unknown { .. } => ErrorKind::Unknown,
            Self::Overloaded { .. } => ErrorKind::Overloaded,
            Self::Stopped { .. } => ErrorKind::Stopped,
            Self::Rejected(_) => ErrorKind::Rejected,
            Self::Invalid(_) => ErrorKind::Invalid,
        }
    }

    /// True when nothing was changed and the same call may succeed later.
    pub fn is_safe_to_retry(&self) -> bool {
        matches!(self.kind(), ErrorKind::NotApplied | ErrorKind::Overloaded)
    }

    pub(crate) fn invalid(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Invalid(text.into())
    }

    pub(crate) fn stopped(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Stopped { reason: reason.into() }
    }

    pub(crate) fn unknown(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Unknown { reason: reason.into() }
    }
}

impl From<quorate_api::Error> for Error {
    fn from(error: quorate_api::Error) -> Self {
        match error {
            quorate_api::Error::NotApplied { reason, hint } => Self::NotApplied { reason, hint },
            quorate_api::Error::Unknown { reason } => Self::Unknown { reason },
            quorate_api::Error::Overloaded { reason } => Self::Overloaded { reason },
            quorate_api::Error::Stopped { reason } => Self::Stopped { reason },
        }
    }
}

/// Why a [`crate::Node`] could not be started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Its port or its data directory can't be used. Nothing was changed.
    #[error(transparent)]
    Serve(#[from] ServeError),
    /// The system can't provide a thread for it.
    #[error("can't start the node's thread: {0}")]
    Thread(std::io::Error),
    /// The node was running, but no member has added it in time, so it was stopped. The same call
    /// continues where this one has ended.
    #[error("the node did not finish joining the cluster within {waited:?}: {reason}")]
    NotJoined {
        /// How long it has waited.
        waited: std::time::Duration,
        /// Why it was not added.
        reason: String,
    },
    /// The node was running, but a member has refused to add it, or it has ended by itself.
    /// Somebody must correct the reason.
    #[error("the node was not added to the cluster: {reason}")]
    Refused {
        /// Which node has refused, and why.
        reason: String,
    },
    /// The settings contradict each other, or strangers could reach the data.
    #[error("invalid: {0}")]
    Invalid(Cow<'static, str>),
}
