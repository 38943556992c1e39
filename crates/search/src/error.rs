//! The errors of parsing and evaluation.

use std::fmt;

use crate::limits::QUOTED_BYTES_MAX;

/// Why a definition or a search failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is malformed or does not fit the schema.
    Invalid,
    /// The request uses a feature of Redis that Quorate does not implement.
    Unsupported,
    /// The request exceeds one of the [limits](crate::limits).
    Limit,
    /// The [work budget](crate::WorkBudget) is exhausted. The caller can retry with a larger
    /// budget.
    Budget,
}

/// An error whose message is a single line for the client, without an error code such as `ERR`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

impl Error {
    /// Creates the error of a failed [`Document`](crate::Document) lookup from a one-line message.
    pub fn new(kind: ErrorKind, message: String) -> Self {
        Self { kind, message }
    }

    /// Returns the category of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn invalid(message: String) -> Self {
        Self { kind: ErrorKind::Invalid, message }
    }

    pub(crate) fn unsupported(feature: &str, remedy: &str) -> Self {
        let message = format!("{feature} is not supported; {remedy}");
        Self { kind: ErrorKind::Unsupported, message }
    }

    /// Creates the error for an exhausted work budget.
    pub fn budget() -> Self {
        let message = "the search exceeded its work budget; simplify the query".to_owned();
        Self { kind: ErrorKind::Budget, message }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

/// Fails if the `amount` of the named `quantity` exceeds `limit`.
pub(crate) fn check_limit(amount: usize, quantity: &str, limit: usize) -> Result<(), Error> {
    if amount > limit {
        let message = format!("{quantity} exceeds maximum of {limit}; reduce it and retry");
        return Err(Error { kind: ErrorKind::Limit, message });
    }
    Ok(())
}

/// Truncates and escapes a client's text for use in an error message.
pub(crate) fn quote(text: &[u8]) -> String {
    match text.split_at_checked(QUOTED_BYTES_MAX) {
        Some((start, [_, ..])) => format!("`{}...`", start.escape_ascii()),
        _ => format!("`{}`", text.escape_ascii()),
    }
}
