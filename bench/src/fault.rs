//! Defines the error type that tells the user why a benchmark could not run.

use std::fmt;

#[derive(Debug, Clone)]
pub(crate) struct BenchError(String);

impl BenchError {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

impl fmt::Display for BenchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Prefixes an error with the operation that was attempted.
pub(crate) trait Context<T> {
    fn context(self, tried: impl fmt::Display) -> Result<T, BenchError>;
}

impl<T, E: fmt::Display> Context<T> for Result<T, E> {
    fn context(self, tried: impl fmt::Display) -> Result<T, BenchError> {
        self.map_err(|error| BenchError(format!("{tried}: {error}")))
    }
}
