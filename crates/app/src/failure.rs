//! Defines the error type of all commands, which also determines the exit code.

use std::fmt;

use quorate_api::acl::MissingPermission;
use quorate_api::versioned::Refusal;
use quorate_client::halt::StepError;
use quorate_client::http::RequestError;
use quorate_client::{advice, shown};

/// Why a command failed. This also decides its exit code.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The command line is invalid. Prints the usage, and exits with code 2.
    Usage(String),
    /// The command failed. Exits with code 1.
    Other(String),
    /// This exit code, with a message if there is one to report.
    Code(u8, Option<String>),
    /// The command has already reported the reason: exit code 1.
    Told,
    /// The settings conflict with the files that they name, and the node has reported that. Exits
    /// with code 2, so a supervisor need not restart the node until the settings change.
    Settings,
    /// The node was removed from its cluster, and has reported that. Exit code 3 tells a supervisor
    /// that restarting the node is useless.
    Removed,
    /// The program that read the output has closed it: no more messages.
    OutputClosed,
}

impl Failure {
    /// Creates a usage error.
    pub(crate) fn usage(text: impl Into<String>) -> Self {
        Self::Usage(text.into())
    }

    /// Creates the error for when no node responded. `why` contains the reasons.
    pub(crate) fn unanswered(why: String) -> Self {
        Self::Other(advice::on_asking(why))
    }

    /// Creates a general error with exit code 1.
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

impl From<StepError> for Failure {
    fn from(halt: StepError) -> Self {
        Self::Other(halt.to_string())
    }
}
