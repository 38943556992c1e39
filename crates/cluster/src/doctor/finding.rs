//! Defines the result of one doctor check: its severity, observation and advice.

use serde::{Serialize, Serializer};

/// How serious a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// All is well.
    #[serde(rename = "ok")]
    Well,
    /// It works, but could be better or become worse.
    Advice,
    /// It does not work, or will soon stop working.
    Wrong,
}

impl State {
    /// The word for tables.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Well => "ok",
            Self::Advice => "advice",
            Self::Wrong => "WRONG",
        }
    }
}

/// One thing that was checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Its name.
    pub what: String,
    /// How serious it is.
    pub state: State,
    /// What was found.
    pub found: String,
    /// What to do; empty if nothing.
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
        state: State,
        found: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self { what: what.to_owned(), state, found: found.into(), advice: advice.into() }
    }

    /// One that needs none.
    pub fn well(what: &str, found: impl Into<String>) -> Self {
        Self::new(what, State::Well, found, "")
    }
}
