//! Defines a finding, which describes one violation of a lint rule and its location.

use std::fmt;

/// A problem, and where it is.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) path: String,
    /// The line number, or 0 if the finding concerns the whole file.
    pub(super) line: usize,
    pub(super) message: String,
}

impl Finding {
    pub(super) fn new(path: &str, line: usize, message: impl Into<String>) -> Self {
        Self { path: path.to_owned(), line, message: message.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.path, self.message),
            line => write!(f, "{}:{line}: {}", self.path, self.message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_prints_as_a_location_that_editors_can_open() {
        assert_eq!(Finding::new("src/lib.rs", 3, "bad").to_string(), "src/lib.rs:3: bad");
        assert_eq!(Finding::new("src/utils.rs", 0, "bad").to_string(), "src/utils.rs: bad");
    }
}
