//! Defines the error type that tells the user why a benchmark could not run.

use std::fmt;

#[derive(Debug, Clone)]
pub(crate) struct Fault(String);

impl Fault {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Prefixes an error with the operation that was attempted.
pub(crate) trait Context<T> {
    fn context(self, tried: impl fmt::Display) -> Result<T, Fault>;
}

impl<T, E: fmt::Display> Context<T> for Result<T, E> {
    fn context(self, tried: impl fmt::Display) -> Result<T, Fault> {
        self.map_err(|error| Fault(format!("{tried}: {error}")))
    }
}
