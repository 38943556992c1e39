//! Parses durations in requests. A number without a unit means seconds.

use std::time::Duration;

use quorate_api::duration::{self, LONGEST, MILLISECOND, SECOND};

use crate::error::Problem;

/// Parses the duration `text`, which is the value of the parameter `name`.
///
/// # Errors
/// The text is not a duration, or is out of range, such as below `least`.
pub(crate) fn from(least: Duration, name: &str, text: &str) -> Result<Duration, Problem> {
    duration::parse(text, Some(SECOND), least..=LONGEST)
        .map_err(|advice| Problem::bad(format!("{name}={text} is invalid: {advice}.")))
}

/// Parses `text` as a positive duration, and returns it in milliseconds.
///
/// # Errors
/// As [`from`].
pub(crate) fn milliseconds(name: &str, text: &str) -> Result<u64, Problem> {
    Ok(u64::try_from(from(MILLISECOND, name, text)?.as_millis()).unwrap_or(u64::MAX))
}
