//! Defines the result of one doctor check: its severity, observation and advice.

use serde::{Serialize, Serializer};

/// How serious a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The check found no problem.
    #[serde(rename = "ok")]
    Well,
    /// The cluster works, but could be improved or may degrade.
    Advice,
    /// Something does not work, or will soon stop working.
    Wrong,
}

impl Severity {
    /// Returns the severity's label for tables.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Well => "ok",
            Self::Advice => "advice",
            Self::Wrong => "WRONG",
        }
    }
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The name of the check.
    pub what: String,
    /// The severity.
    pub state: Severity,
    /// A description of what the check observed.
    pub found: String,
    /// The recommended action, or an empty string if none is needed.
    #[serde(serialize_with = "null_if_empty")]
    pub advice: String,
}

fn null_if_empty<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    Some(text).filter(|text| !text.is_empty()).serialize(serializer)
}

impl Finding {
    /// A finding with advice.
    pub fn new(
        what: &str,
        state: Severity,
        found: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self { what: what.to_owned(), state, found: found.into(), advice: advice.into() }
    }

    /// Creates a finding that reports no problem and has no advice.
    pub fn well(what: &str, found: impl Into<String>) -> Self {
        Self::new(what, Severity::Well, found, "")
    }
}
