//! Handles `If-Match` and `If-None-Match`, using a key's revision as its strong entity tag.

use std::fmt::NumBuffer;

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::error::{Problem, ProblemKind};

/// The precondition of a write, in the form that `KV.PUT` and `KV.DELETE` accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// The write is unconditional.
    None,
    /// Only when the key does not exist.
    Absent,
    /// Only when the key exists.
    Exists,
    /// The key must be at this revision. It is above 0, because 0 means an absent key to the node.
    Revision(u64),
    /// Never, because the requested tag can't belong to any revision.
    Never,
}

impl Condition {
    /// The condition in the headers of a `PUT`.
    ///
    /// # Errors
    /// The request has both headers, several tags, or `If-None-Match` with a tag.
    pub(crate) fn of_put(headers: &HeaderMap) -> Result<Self, Problem> {
        match (value(headers, &header::IF_MATCH)?, value(headers, &header::IF_NONE_MATCH)?) {
            (None, None) => Ok(Self::None),
            (Some(tags), None) => Self::of_match(&tags),
            (None, Some(tags)) if tags.trim() == "*" => Ok(Self::Absent),
            (None, Some(_)) => Err(Problem::bad(
                "If-None-Match on a PUT can only be * (the key must not exist). To overwrite only \
                 a specific revision, send that revision in If-Match.",
            )),
            (Some(_), Some(_)) => Err(Problem::bad(
                "If-Match and If-None-Match are mutually exclusive on a PUT. Send only one of \
                 them.",
            )),
        }
    }

    /// The condition in the headers of a `DELETE`.
    ///
    /// # Errors
    /// The request has several tags, or `If-None-Match`.
    pub(crate) fn of_delete(headers: &HeaderMap) -> Result<Self, Problem> {
        if headers.contains_key(header::IF_NONE_MATCH) {
            return Err(Problem::bad(
                "DELETE does not support If-None-Match. Send If-Match, or neither.",
            ));
        }
        value(headers, &header::IF_MATCH)?.map_or(Ok(Self::None), |tags| Self::of_match(&tags))
    }

    fn of_match(tags: &str) -> Result<Self, Problem> {
        let tag = tags.trim();
        if tag == "*" {
            return Ok(Self::Exists);
        }
        if tag.contains(',') {
            return Err(Problem::bad(
                "If-Match accepts only one ETag on a write. Send the ETag from your last read of \
                 the key.",
            ));
        }
        Ok(revision(tag).map_or(Self::Never, Self::Revision))
    }

    /// Returns the condition argument of `KV.PUT` and `KV.DELETE`, or `None` if it can never hold.
    pub(crate) fn argument(&self) -> Option<String> {
        match self {
            Self::None => Some(String::new()),
            Self::Absent => Some("*".to_owned()),
            Self::Exists => Some("+".to_owned()),
            Self::Revision(revision) => Some(revision.to_string()),
            Self::Never => None,
        }
    }
}

/// How to answer a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadDecision {
    /// Send the value.
    Send,
    /// The client already has the value.
    NotModified,
    /// `If-Match` asks for another revision.
    Failed,
}

/// How to answer the read of a key whose revision is `current`.
///
/// # Errors
/// A header is not text.
pub(crate) fn freshness(headers: &HeaderMap, current: u64) -> Result<ReadDecision, Problem> {
    if let Some(tags) = value(headers, &header::IF_MATCH)?
        && !lists(&tags, current, EtagComparison::Strong)
    {
        return Ok(ReadDecision::Failed);
    }
    if let Some(tags) = value(headers, &header::IF_NONE_MATCH)?
        && lists(&tags, current, EtagComparison::Weak)
    {
        return Ok(ReadDecision::NotModified);
    }
    Ok(ReadDecision::Send)
}

/// The entity tag of `revision`.
pub(crate) fn etag(revision: u64) -> HeaderValue {
    let tag = ["\"", revision.format_into(&mut NumBuffer::new()), "\""].concat();
    HeaderValue::try_from(tag).unwrap_or(HeaderValue::from_static("\"0\""))
}

/// The write's condition was not met. The key is at revision `current` (0: it does not exist).
pub(crate) fn failed(current: Option<u64>) -> Problem {
    match current {
        Some(0) => Problem::new(
            ProblemKind::PreconditionFailed,
            "Nothing was changed: the key does not exist, but the condition requires it.",
        ),
        Some(current) => Problem::new(
            ProblemKind::PreconditionFailed,
            format!(
                "Nothing was changed: the key is at revision {current}. Read it again and send \
                 the ETag you get as If-Match."
            ),
        )
        .with_header(header::ETAG, etag(current))
        .with_revision(current),
        None => Problem::new(
            ProblemKind::PreconditionFailed,
            "Nothing was changed: the ETag in If-Match is not a valid revision. Send the ETag \
             that a GET returned, including its quotes.",
        ),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EtagComparison {
    Strong,
    Weak,
}

fn lists(tags: &str, current: u64, comparison: EtagComparison) -> bool {
    tags.split(',').map(str::trim).any(|tag| {
        let tag = match comparison {
            EtagComparison::Strong => tag,
            EtagComparison::Weak => tag.strip_prefix("W/").unwrap_or(tag),
        };
        tag == "*" || revision(tag) == Some(current)
    })
}

/// The revision in a tag. The quotes may be missing, because shells remove them.
fn revision(tag: &str) -> Option<u64> {
    let unquoted = tag.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(tag);
    let revision = unquoted.parse::<u64>().ok().filter(|revision| *revision > 0)?;
    (revision.to_string() == unquoted).then_some(revision)
}

/// All values of the header as one list.
fn value(headers: &HeaderMap, name: &HeaderName) -> Result<Option<String>, Problem> {
    let mut joined: Option<String> = None;
    for value in headers.get_all(name) {
        let value = value.to_str().map_err(|_| {
            Problem::bad(format!(
                "The {name} header is invalid. Use only printable ASCII characters."
            ))
        })?;
        joined =
            Some(joined.map_or_else(|| value.to_owned(), |before| format!("{before},{value}")));
    }
    Ok(joined)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
    }

    #[test]
    fn a_write_accepts_one_if_match_value_and_rejects_unsupported_conditions() {
        for (value, expected) in [
            ("*", Condition::Exists),
            ("\"12\"", Condition::Revision(12)),
            ("12", Condition::Revision(12)),
            ("\"0\"", Condition::Never),
            ("\"012\"", Condition::Never),
            ("W/\"12\"", Condition::Never),
            ("\"abc\"", Condition::Never),
            ("\"99999999999999999999\"", Condition::Never),
        ] {
            let headers = with(header::IF_MATCH, value);
            assert_eq!(Condition::of_put(&headers).unwrap(), expected, "{value}");
            assert_eq!(Condition::of_delete(&headers).unwrap(), expected, "{value}");
        }
        assert!(Condition::of_put(&with(header::IF_MATCH, "\"1\", \"2\"")).is_err());
        assert!(Condition::of_put(&with(header::IF_NONE_MATCH, "\"1\"")).is_err());
        assert!(Condition::of_delete(&with(header::IF_NONE_MATCH, "*")).is_err());
    }

    #[test]
    fn a_read_compares_weakly_for_none_match_and_strongly_for_match() {
        for (value, expected) in [
            ("\"7\"", ReadDecision::NotModified),
            ("W/\"7\"", ReadDecision::NotModified),
            ("\"6\", \"7\"", ReadDecision::NotModified),
            ("*", ReadDecision::NotModified),
            ("\"6\"", ReadDecision::Send),
        ] {
            let headers = with(header::IF_NONE_MATCH, value);
            assert_eq!(freshness(&headers, 7).unwrap(), expected, "{value}");
        }
        let headers = with(header::IF_MATCH, "W/\"7\"");
        assert_eq!(freshness(&headers, 7).unwrap(), ReadDecision::Failed);
        let headers = with(header::IF_MATCH, "\"6\",\"7\"");
        assert_eq!(freshness(&headers, 7).unwrap(), ReadDecision::Send);
    }
}
