//! Defines the violation that a check reports when a property does not hold.

use std::fmt;

/// A failure of one of the checked properties.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the violated property.
    pub property: &'static str,
    /// A description of the observations that prove the violation.
    pub evidence: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.evidence)
    }
}

impl Violation {
    /// A violation of `property`.
    pub fn new(property: &'static str, evidence: impl Into<String>) -> Self {
        Self { property, evidence: evidence.into() }
    }
}
