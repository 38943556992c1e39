//! Parses query strings. Unknown parameters are rejected, because a misspelled `ttl`, for example,
//! would create a key that never expires. Only reads in the compatibility APIs (`dialect`) ignore
//! unknown parameters.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use axum::extract::Query;
use axum::http::Uri;
use quorate_api::{Consistency, QuorumCheck};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::Problem;
use crate::{duration, path};

/// Parameters of a read.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReadParameters {
    consistency: Option<String>,
    max_staleness: Option<String>,
}

/// As [`ReadParameters`], but allows others. The predecessors ignored unknown parameters, and web
/// pages add some to avoid caches.
#[derive(Debug, Deserialize)]
struct LooseReadParameters {
    consistency: Option<String>,
    max_staleness: Option<String>,
}

/// Parameters of a PUT.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PutParameters {
    ttl: Option<String>,
}

/// Parameters of a stream of events.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct EventParameters {
    after: Option<String>,
}

/// Parameters of a change of members.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeParameters {
    force: Option<String>,
}

/// No parameters.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NoParameters {}

/// The consistency that a `/v1` read asks for.
///
/// # Errors
/// An unknown parameter or value.
pub(crate) fn consistency(uri: &Uri) -> Result<Consistency, Problem> {
    let ReadParameters { consistency, max_staleness } = parse(uri)?;
    chosen(consistency.as_deref(), max_staleness.as_deref())
}

/// The consistency that a read in a predecessor's interface asks for.
///
/// # Errors
/// An unknown value.
pub(crate) fn loose_consistency(uri: &Uri) -> Result<Consistency, Problem> {
    let LooseReadParameters { consistency, max_staleness } = parse(uri)?;
    chosen(consistency.as_deref(), max_staleness.as_deref())
}

/// The time to live that a PUT gives its key, in milliseconds.
///
/// # Errors
/// An unknown parameter, or not a time.
pub(crate) fn ttl_ms(uri: &Uri) -> Result<Option<u64>, Problem> {
    let PutParameters { ttl } = parse(uri)?;
    ttl.map(|ttl| duration::milliseconds("ttl", &ttl)).transpose()
}

/// The event after which a reader wants to continue.
///
/// # Errors
/// An unknown parameter.
pub(crate) fn after(uri: &Uri) -> Result<Option<String>, Problem> {
    parse(uri).map(|EventParameters { after }| after)
}

/// Whether to make a change even if no reachable majority would be left.
///
/// # Errors
/// An unknown parameter or value.
pub(crate) fn quorum_check(uri: &Uri) -> Result<QuorumCheck, Problem> {
    let ChangeParameters { force } = parse(uri)?;
    match force.as_deref() {
        None | Some("false") => Ok(QuorumCheck::KeepMajority),
        Some("true") => Ok(QuorumCheck::Force),
        Some(other) => Err(Problem::bad(format!("force={other} is neither true nor false."))),
    }
}

/// Checks that there are no parameters.
///
/// # Errors
/// The query string contains a parameter.
pub(crate) fn none(uri: &Uri) -> Result<(), Problem> {
    parse(uri).map(|NoParameters {}| ())
}

/// Parameters whose values are bytes, and need not be UTF-8.
pub(crate) struct Parameters(Vec<(&'static str, Vec<u8>)>);

impl Parameters {
    /// Parses the query string of `uri`. As in HTML forms, `+` means a space.
    ///
    /// # Errors
    /// A parameter is not among the `known`, is repeated, or is incorrectly encoded.
    pub(crate) fn of(uri: &Uri, known: &[&'static str]) -> Result<Self, Problem> {
        let mut parameters = Self(Vec::new());
        for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let Some(name) = known.iter().find(|known| **known == name) else {
                let known = known.join(", ");
                return Err(Problem::bad(format!(
                    "Unknown query parameter {name}. This endpoint accepts: {known}."
                )));
            };
            if parameters.bytes(name).is_some() {
                return Err(Problem::bad(format!(
                    "The query parameter {name} appears twice. Send it only once."
                )));
            }
            let value = path::decode(&value.replace('+', " ")).ok_or_else(|| {
                Problem::bad(format!(
                    "A % in {name} is not followed by two hexadecimal digits. Write % as %25."
                ))
            })?;
            parameters.0.push((name, value));
        }
        Ok(parameters)
    }

    /// The value of `name`, if it was given.
    pub(crate) fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.0.iter().find(|(it, _)| *it == name).map(|(_, value)| value.as_slice())
    }

    /// Returns the value of `name` as a number, if it was specified.
    ///
    /// # Errors
    /// The value is not a number within `range`.
    pub(crate) fn number<T: FromStr + PartialOrd + Display>(
        &self,
        name: &str,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>, Problem> {
        let Some(text) = self.bytes(name).map(String::from_utf8_lossy) else { return Ok(None) };
        text.parse().ok().filter(|number| range.contains(number)).map(Some).ok_or_else(|| {
            let (least, most) = range.into_inner();
            Problem::bad(format!("{name}={text} is invalid. Send a number from {least} to {most}."))
        })
    }

    /// Returns the value of the boolean parameter `name`, which defaults to false.
    ///
    /// # Errors
    /// It is neither `true` nor `false`.
    pub(crate) fn is_on(&self, name: &str) -> Result<bool, Problem> {
        match self.bytes(name) {
            None | Some(b"false") => Ok(false),
            Some(b"true") => Ok(true),
            Some(_) => Err(Problem::bad(format!("{name} must be true or false."))),
        }
    }

    /// Returns the consistency that the parameters `consistency` and `max_staleness` request.
    ///
    /// # Errors
    /// An unknown value.
    pub(crate) fn consistency(&self) -> Result<Consistency, Problem> {
        let text = |name| self.bytes(name).map(String::from_utf8_lossy);
        chosen(text("consistency").as_deref(), text("max_staleness").as_deref())
    }
}

fn parse<T: DeserializeOwned>(uri: &Uri) -> Result<T, Problem> {
    let Query(parameters) = Query::try_from_uri(uri).map_err(|error| {
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        let cause = cause.unwrap_or_else(|| error.to_string());
        Problem::bad(format!("The query string is invalid: {cause}. Correct or remove it."))
    })?;
    Ok(parameters)
}

fn chosen(consistency: Option<&str>, bound: Option<&str>) -> Result<Consistency, Problem> {
    let bound = bound.map(|bound| duration::milliseconds("max_staleness", bound)).transpose()?;
    match (consistency, bound) {
        (Some("stale"), bound) => {
            Ok(Consistency::Stale { max_staleness: bound.map(Duration::from_millis) })
        }
        (_, Some(_)) => Err(Problem::bad(
            "max_staleness applies only to stale reads. Add consistency=stale, or remove \
             max_staleness.",
        )),
        (None, None) => Ok(Consistency::Configured),
        (Some("linearizable"), None) => Ok(Consistency::Linearizable),
        (Some("lease"), None) => Ok(Consistency::Lease),
        (Some(other), None) => Err(Problem::bad(format!(
            "consistency={other} is invalid. Choose linearizable, lease or stale."
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_chooses_its_consistency() {
        let stale = |max_staleness| Consistency::Stale { max_staleness };
        for (query, expected) in [
            ("/k", Consistency::Configured),
            ("/k?consistency=linearizable", Consistency::Linearizable),
            ("/k?consistency=lease", Consistency::Lease),
            ("/k?consistency=stale", stale(None)),
            ("/k?consistency=stale&max_staleness=500ms", stale(Some(Duration::from_millis(500)))),
        ] {
            assert_eq!(consistency(&Uri::from_static(query)).unwrap(), expected, "{query}");
        }
    }

    #[test]
    fn mistyped_parameters_are_refused() {
        for query in [
            "/k?consistency=weak",
            "/k?consistancy=stale",
            "/k?max_staleness=1s",
            "/k?consistency=lease&max_staleness=1s",
            "/k?consistency=stale&consistency=stale",
        ] {
            assert!(consistency(&Uri::from_static(query)).is_err(), "{query}");
        }
        assert!(ttl_ms(&Uri::from_static("/k?tll=10")).is_err());
        assert!(none(&Uri::from_static("/k?ttl=10")).is_err());
        assert!(loose_consistency(&Uri::from_static("/k?_=1")).is_ok());
    }
}
