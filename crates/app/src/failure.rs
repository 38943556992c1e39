//! Defines the error type of all commands, which also determines the exit code.

use std::fmt;

use quorate_api::acl::MissingPermission;
use quorate_api::versioned::Refusal;
use quorate_client::halt::Halt;
use quorate_client::http::RequestError;
use quorate_client::{advice, shown};

/// Why a command failed. This also decides its exit code.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The request was impossible: exit code 2, with the usage.
    Usage(String),
    /// The command could not do it: exit code 1.
    Other(String),
    /// This exit code, with a message if there is one to report.
    Code(u8, Option<String>),
    /// The command has already reported the reason: exit code 1.
    Told,
    /// The settings do not fit the files that they name, and the node has reported that: exit code
    /// 2. A supervisor need not start it again before somebody has changed them.
    Settings,
    /// The node was removed from its cluster, and has reported that: exit code 3. It tells a
    /// supervisor that starting the node again is useless.
    Removed,
    /// The program that read the output has closed it: no more messages.
    OutputClosed,
}

impl Failure {
    /// Wrong usage.
    pub(crate) fn usage(text: impl Into<String>) -> Self {
        Self::Usage(text.into())
    }

    /// No node has answered, for these reasons.
    pub(crate) fn unanswered(why: String) -> Self {
        Self::Other(advice::on_asking(why))
    }

    /// Anything else.
    pub(crate) fn other(text: impl Into<String>) -> Self {
        Self::Other(text.into())
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        Self::unanswered(error.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(text) | Self::Other(text) => f.write_str(text),
            Self::Code(_, text) => f.write_str(text.as_deref().unwrap_or_default()),
            Self::Told | Self::Settings | Self::Removed | Self::OutputClosed => Ok(()),
        }
    }
}

/// An I/O error without a message of its own can only come from writing to standard output.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Self::OutputClosed,
            _ => Self::other(format!("can't write the output: {error}")),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let advice = match &refusal {
            Refusal::PermissionDenied(why)
                if matches!(MissingPermission::of(why), MissingPermission::Command(_)) =>
            {
                "; grant this permission with the ACL rule +@versioned, which +@all does not \
                 include"
            }
            _ => "",
        };
        Self::Other(shown::text(refusal.to_string().as_bytes()) + advice)
    }
}

impl From<Halt> for Failure {
    fn from(halt: Halt) -> Self {
        Self::Other(halt.to_string())
    }
}
