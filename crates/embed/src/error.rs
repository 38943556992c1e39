//! Defines the library's error types: [`Error`] for operations on a running node, [`OpenError`] for
//! starting or restoring a node, and [`BackupError`] for writing a backup.

use std::borrow::Cow;

use quorate_api::ReplyError;

use crate::advice::translate;
use crate::server::ServeError;

/// The error of a failed operation. Use [`Error::kind`] to decide how to handle it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The operation did not take effect and never will, for example because the cluster had no
    /// leader. It is safe to retry.
    #[error("not applied: {reason}")]
    NotApplied {
        /// Why the operation was not applied.
        reason: Cow<'static, str>,
        /// The client address of a member that may be able to serve the request, if one is known.
        hint: Option<String>,
    },
    /// The outcome of the write is unknown. The write may have taken effect, or may still take
    /// effect later.
    #[error("outcome unknown: {reason}")]
    Unknown {
        /// Why the outcome is unknown.
        reason: Cow<'static, str>,
    },
    /// The node rejected the operation because of a resource limit, and the library's retries did
    /// not succeed before the timeout. No data was changed.
    #[error("overloaded: {reason}")]
    Overloaded {
        /// A description of the limit that was exceeded.
        reason: Cow<'static, str>,
    },
    /// The embedded node has stopped. No data was changed.
    #[error("stopped: {reason}")]
    Stopped {
        /// Why the node stopped.
        reason: Cow<'static, str>,
    },
    /// The cluster evaluated the request and returned an error reply, such as `WRONGTYPE`. Every
    /// node would return the same reply.
    #[error("rejected: {}", .0.message)]
    Rejected(ReplyError),
    /// The arguments are invalid, so the library did not send the request.
    #[error("invalid: {0}")]
    Invalid(Cow<'static, str>),
    /// The command was executed, but [`crate::Store::query`] cannot convert its reply to the
    /// requested type.
    #[error("the command was executed, but its reply ({found}) can't be read as {expected}")]
    Mismatch {
        /// The name of the requested type.
        expected: &'static str,
        /// The type of the reply, such as "an array".
        found: &'static str,
    },
}

/// The category of an [`Error`], which determines how the caller should handle the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The operation had no effect. The library has retried the operation until the timeout, unless
    /// the cluster suspects that executing the operation crashed the leader. You can retry the
    /// operation later or on another node.
    NotApplied,
    /// The write may or may not take effect. Read the data to check, or retry with the same
    /// [`crate::Store::idempotency_key`] if you set one for the first attempt.
    Unknown,
    /// A resource limit was exceeded, and the operation had no effect. Retry with fewer concurrent
    /// operations.
    Overloaded,
    /// The node has stopped. Restart it, or use another node.
    Stopped,
    /// The cluster returned an error reply. A retry fails in the same way unless you change the
    /// request or the data.
    Rejected,
    /// The arguments are invalid. Fix the calling code.
    Invalid,
    /// The command was executed, but its reply has another type than the caller requested. Do not
    /// repeat a write.
    Mismatch,
}

impl Error {
    /// Returns the category of this error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotApplied { .. } => ErrorKind::NotApplied,
            Self::Unknown { .. } => ErrorKind::Unknown,
            Self::Overloaded { .. } => ErrorKind::Overloaded,
            Self::Stopped { .. } => ErrorKind::Stopped,
            Self::Rejected(_) => ErrorKind::Rejected,
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::Mismatch { .. } => ErrorKind::Mismatch,
        }
    }

    /// Returns true if the operation had no effect and may succeed when retried, which applies to
    /// [`Error::NotApplied`] and [`Error::Overloaded`].
    pub fn is_safe_to_retry(&self) -> bool {
        matches!(self.kind(), ErrorKind::NotApplied | ErrorKind::Overloaded)
    }

    pub(crate) fn invalid(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Invalid(text.into())
    }

    pub(crate) fn stopped(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Stopped { reason: translate(reason) }
    }

    pub(crate) fn unknown(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Unknown { reason: translate(reason) }
    }

    pub(crate) fn rejected(error: ReplyError) -> Self {
        Self::Rejected(ReplyError { message: translate(error.message), ..error })
    }
}

impl From<quorate_api::Error> for Error {
    fn from(error: quorate_api::Error) -> Self {
        match error {
            quorate_api::Error::NotApplied { reason, hint } => {
                Self::NotApplied { reason: translate(reason), hint }
            }
            quorate_api::Error::Unknown { reason } => Self::unknown(reason),
            quorate_api::Error::Overloaded { reason } => {
                Self::Overloaded { reason: translate(reason) }
            }
            quorate_api::Error::Stopped { reason } => Self::stopped(reason),
        }
    }
}

/// The error returned when a [`crate::Node`] fails to start, or when a backup cannot be restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The node cannot listen on its port or cannot use its data directory. No data was changed.
    #[error(transparent)]
    Serve(#[from] ServeError),
    /// The node's thread could not be created, or panicked during startup.
    #[error("can't start the node's thread: {0}")]
    Thread(std::io::Error),
    /// The node started but did not finish joining within [`crate::Builder::join_time`], so it was
    /// stopped. Start it again with the same settings to resume joining.
    #[error("the node did not finish joining the cluster within {waited:?}: {reason}")]
    NotJoined {
        /// How long the node waited to join.
        waited: std::time::Duration,
        /// The node's role and what the node was waiting for when the timeout expired.
        reason: String,
    },
    /// A member refused to add the node, or the node stopped while joining. Retrying does not help
    /// until you fix the cause.
    #[error("the node was not added to the cluster: {reason}")]
    Refused {
        /// Which member refused the node and why, or why the node stopped.
        reason: String,
    },
    /// The configuration is invalid or contradictory, or would expose the data to other hosts
    /// without authentication.
    #[error("invalid: {0}")]
    Invalid(Cow<'static, str>),
    /// [`crate::Builder::restore`] failed. An existing node was not changed, and no new node was
    /// created.
    #[error("the backup was not restored: {reason}")]
    NotRestored {
        /// What is wrong with the backup or with the node's storage.
        reason: String,
    },
}

/// The error returned when [`crate::Store::backup`] fails.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The node could not begin or complete the backup.
    #[error(transparent)]
    Node(#[from] Error),
    /// The writer failed, or its thread could not be created.
    #[error("can't write the backup: {0}")]
    Write(std::io::Error),
}
