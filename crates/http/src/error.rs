//! Converts every failure into an RFC 9457 problem response. No other module chooses error status
//! codes.
//!
//! A problem's `detail` explains what failed and how to fix it, and its `type` links to a section
//! of `crates/http/HTTP.md`.

use std::borrow::Cow;

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_api::reply::ReplyClass;
use quorate_api::versioned::{Failure, Refusal};
use quorate_api::{Error, ErrorCode, ReplyError};
use serde::Serialize;

/// A kind of problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProblemKind {
    BadRequest,
    Unauthorized,
    Forbidden,
    ForeignOrigin,
    NoSuchPath,
    KeyNotFound,
    EntryNotFound,
    LeaseNotFound,
    MethodNotAllowed,
    WrongType,
    NotText,
    Refused,
    Locked,
    Compacted,
    PreconditionFailed,
    TooLarge,
    KeyTooLong,
    UnsupportedEncoding,
    ForeignHost,
    IdempotencyConflict,
    Internal,
    NotReady,
    NotApplied,
    Unknown,
    Overloaded,
    Stopped,
    OutOfMemory,
}

impl ProblemKind {
    /// Returns the status code, the section name in the documentation, and the title.
    fn row(self) -> (StatusCode, &'static str, &'static str) {
        use StatusCode as S;
        match self {
            Self::BadRequest => (S::BAD_REQUEST, "bad-request", "The request is not understood"),
            Self::Unauthorized => (S::UNAUTHORIZED, "unauthorized", "Authentication is required"),
            Self::Forbidden => (S::FORBIDDEN, "forbidden", "Permission is denied"),
            Self::ForeignOrigin => {
                (S::FORBIDDEN, "foreign-origin", "Pages of other sites may not write")
            }
            Self::NoSuchPath => (S::NOT_FOUND, "no-such-path", "There is nothing at this path"),
            Self::KeyNotFound => (S::NOT_FOUND, "key-not-found", "The key does not exist"),
            Self::EntryNotFound => (S::NOT_FOUND, "entry-not-found", "The log has no such entry"),
            Self::LeaseNotFound => (S::NOT_FOUND, "lease-not-found", "The lease does not exist"),
            Self::MethodNotAllowed => {
                (S::METHOD_NOT_ALLOWED, "method-not-allowed", "The path has no such method")
            }
            Self::WrongType => (S::CONFLICT, "wrong-type", "The key holds another type"),
            Self::NotText => (S::CONFLICT, "not-text", "The value is not text"),
            Self::Refused => (S::CONFLICT, "refused", "The cluster refuses this change"),
            Self::Locked => (S::CONFLICT, "locked", "The lock was not acquired"),
            Self::Compacted => (S::GONE, "compacted", "The revision is no longer kept"),
            Self::PreconditionFailed => {
                (S::PRECONDITION_FAILED, "precondition-failed", "The key has another revision")
            }
            Self::TooLarge => (S::PAYLOAD_TOO_LARGE, "too-large", "The body is too large"),
            Self::KeyTooLong => (S::URI_TOO_LONG, "key-too-long", "The key is too long"),
            Self::UnsupportedEncoding => {
                (S::UNSUPPORTED_MEDIA_TYPE, "unsupported-encoding", "The body is encoded")
            }
            Self::ForeignHost => {
                (S::MISDIRECTED_REQUEST, "foreign-host", "This node does not go by that name")
            }
            Self::IdempotencyConflict => (
                S::UNPROCESSABLE_ENTITY,
                "idempotency-conflict",
                "The idempotency key belongs to another request",
            ),
            Self::Internal => (S::INTERNAL_SERVER_ERROR, "internal", "An internal error occurred"),
            Self::NotReady => (S::SERVICE_UNAVAILABLE, "not-ready", "This node is not ready"),
            Self::NotApplied => (S::SERVICE_UNAVAILABLE, "not-applied", "Nothing was changed"),
            Self::Unknown => (S::SERVICE_UNAVAILABLE, "unknown", "The outcome is unknown"),
            Self::Overloaded => (S::SERVICE_UNAVAILABLE, "overloaded", "This node is overloaded"),
            Self::Stopped => (S::SERVICE_UNAVAILABLE, "stopped", "This node has stopped"),
            Self::OutOfMemory => {
                (S::INSUFFICIENT_STORAGE, "out-of-memory", "The memory limit is reached")
            }
        }
    }

    /// Whether the request's write took effect, for kinds where the client needs to know.
    fn outcome(self) -> Option<&'static str> {
        match self {
            Self::Unknown => Some("unknown"),
            Self::NotApplied | Self::Overloaded | Self::Stopped | Self::OutOfMemory => {
                Some("not-applied")
            }
            _ => None,
        }
    }

    /// True when it is safe and useful to send the request again soon. Never for
    /// [`ProblemKind::Unknown`], because clients that retry by themselves would repeat a write.
    fn retry_soon(self) -> bool {
        matches!(self, Self::NotApplied | Self::Overloaded | Self::NotReady)
    }
}

/// An error that is sent to the client as an RFC 9457 problem response.
#[derive(Debug)]
pub(crate) struct Problem(Box<ProblemDetails>);

#[derive(Debug)]
struct ProblemDetails {
    kind: ProblemKind,
    detail: Cow<'static, str>,
    hint: Option<String>,
    revision: Option<u64>,
    checks: Vec<ReadinessCheck>,
    header: Option<(HeaderName, HeaderValue)>,
    /// The node's failure, if the problem was made from one.
    cause: Option<Error>,
}

/// One condition of readiness.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ReadinessCheck {
    /// The name of the check.
    pub(crate) name: &'static str,
    /// True if the check passed.
    pub(crate) ok: bool,
    /// A description of the result.
    pub(crate) detail: String,
}

impl Problem {
    /// What was wrong, and what to do.
    pub(crate) fn detail(&self) -> &str {
        &self.0.detail
    }

    /// Creates a problem. `detail` explains what was wrong and how to fix it.
    pub(crate) fn new(kind: ProblemKind, detail: impl Into<Cow<'static, str>>) -> Self {
        let detail = detail.into();
        let (hint, revision, checks, header) = (None, None, Vec::new(), None);
        Self(Box::new(ProblemDetails { kind, detail, hint, revision, checks, header, cause: None }))
    }

    /// A request that can't be understood.
    pub(crate) fn bad(detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(ProblemKind::BadRequest, detail)
    }

    /// Creates the problem for a node reply that violates the API's contract.
    pub(crate) fn unexpected_reply() -> Self {
        let detail = "The node produced an unexpected internal reply; a write may have taken \
                      effect. Please report this bug.";
        Self::new(ProblemKind::Internal, detail)
    }

    /// Adds a header to the response.
    pub(crate) fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.0.header = Some((name, value));
        self
    }

    /// Adds the key's current revision to the response.
    pub(crate) fn with_revision(mut self, revision: u64) -> Self {
        self.0.revision = Some(revision);
        self
    }

    /// Adds the results of the readiness checks to the response.
    pub(crate) fn with_checks(mut self, checks: Vec<ReadinessCheck>) -> Self {
        self.0.checks = checks;
        self
    }

    /// Returns the kind of the problem.
    pub(crate) fn kind(&self) -> ProblemKind {
        self.0.kind
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let mut problem = match error.clone() {
            Error::NotApplied { reason, hint } => {
                let detail =
                    format!("Nothing was changed: {reason}. It is safe to send the request again.");
                let mut problem = Self::new(ProblemKind::NotApplied, detail);
                problem.0.hint = hint;
                problem
            }
            Error::Unknown { reason } => Self::new(
                ProblemKind::Unknown,
                format!(
                    "A write may have taken effect, or may do so later: {reason}. Read the key \
                     before you write again, or send writes with an Idempotency-Key, which makes \
                     retries safe."
                ),
            ),
            Error::Overloaded { reason } => Self::new(
                ProblemKind::Overloaded,
                format!("Nothing was changed: {reason}. Retry later, at a lower rate."),
            ),
            Error::Stopped { reason } => Self::new(
                ProblemKind::Stopped,
                format!(
                    "Nothing was changed: {reason}. Send the request to another node; this node \
                     needs a restart."
                ),
            ),
        };
        problem.0.cause = Some(error);
        problem
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let kind = match refusal {
            Refusal::Other(error) => return error.into(),
            Refusal::UnexpectedReply => return Self::unexpected_reply(),
            Refusal::PermissionDenied(text) => return Self::new(ProblemKind::Forbidden, text),
            Refusal::NoSpace(text) => {
                return ReplyError { code: ErrorCode::Oom, message: text.into() }.into();
            }
            Refusal::Compacted { revision } => {
                let detail = format!(
                    "The history before revision {revision} has been compacted. Read the current \
                     keys, and resume from the revision of that response."
                );
                let problem = Self::new(ProblemKind::Compacted, detail);
                return problem.with_revision(revision.unsigned_abs());
            }
            Refusal::KeyNotFound => ProblemKind::KeyNotFound,
            Refusal::LeaseNotFound => ProblemKind::LeaseNotFound,
            Refusal::LeaseExists | Refusal::Importing => ProblemKind::Refused,
            _ => ProblemKind::BadRequest,
        };
        Self::new(kind, format!("Nothing was changed: {refusal}."))
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Node(error) => error.into(),
            Failure::Refused(refusal) => refusal.into(),
        }
    }
}

/// Converts the problem that prevented a call from being sent: a node failure or a denial.
impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        let ProblemDetails { cause, detail, .. } = *problem.0;
        cause.map_or_else(|| Refusal::PermissionDenied(detail.into_owned()).into(), Self::Node)
    }
}

impl From<ReplyError> for Problem {
    fn from(error: ReplyError) -> Self {
        let class = ReplyClass::of(&error);
        let ReplyError { code, message } = error;
        match code {
            ErrorCode::WrongType => Self::new(
                ProblemKind::WrongType,
                "The key's value is not a string. Use the Redis protocol on the same port to \
                 access other types, or delete the key first.",
            ),
            ErrorCode::Oom => Self::new(
                ProblemKind::OutOfMemory,
                format!(
                    "Nothing was changed: {}. Delete keys or raise the memory limit.",
                    message.trim_end_matches('.')
                ),
            ),
            ErrorCode::Conflict if class == Some(ReplyClass::ExecutedEarlier) => Self::new(
                ProblemKind::IdempotencyConflict,
                "This request has already taken effect, but its response was too large to store. \
                 Do not send it again with a new Idempotency-Key; read the data instead.",
            ),
            ErrorCode::Err if class == Some(ReplyClass::Executed) => {
                Self::bad(format!("The transaction was {message}."))
            }
            ErrorCode::Conflict => Self::new(
                ProblemKind::IdempotencyConflict,
                "Nothing was changed: this Idempotency-Key was already used for a different \
                 request. Use a new key for each request, and reuse a key only to retry the same \
                 request.",
            ),
            ErrorCode::NoAuth | ErrorCode::WrongPass => {
                Self::new(ProblemKind::Unauthorized, message).with_header(
                    header::WWW_AUTHENTICATE,
                    HeaderValue::from_static(crate::guard::CHALLENGE),
                )
            }
            ErrorCode::NoPerm => Self::new(ProblemKind::Forbidden, message),
            ErrorCode::ExecAbort
            | ErrorCode::BusyKey
            | ErrorCode::NoScript
            | ErrorCode::Busy
            | ErrorCode::NotBusy
            | ErrorCode::Own => Self::new(ProblemKind::Refused, message),
            ErrorCode::Err | ErrorCode::NoProto => {
                Self::bad(format!("Nothing was changed: {message}."))
            }
        }
    }
}

/// The JSON members of a problem, in the order of RFC 9457.
#[derive(Serialize)]
struct ProblemJson<'a> {
    #[serde(rename = "type")]
    kind: String,
    title: &'a str,
    status: u16,
    detail: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<&'a str>,
    /// A string, because JavaScript's numbers are exact only up to 2^53, and revisions can be
    /// higher.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
    #[serde(skip_serializing_if = "<[ReadinessCheck]>::is_empty")]
    checks: &'a [ReadinessCheck],
}

const RETRY_AFTER_SECONDS: HeaderValue = HeaderValue::from_static("1");

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let ProblemDetails { kind, detail, hint, revision, checks, header: extra, .. } = *self.0;
        let (status, name, title) = kind.row();
        let members = ProblemJson {
            kind: format!("/docs/HTTP.md#{name}"),
            title,
            status: status.as_u16(),
            detail: &detail,
            outcome: kind.outcome(),
            hint: hint.as_deref(),
            revision: revision.map(|revision| revision.to_string()),
            checks: &checks,
        };
        // There are only strings and numbers, so this can't fail.
        let body = serde_json::to_vec(&members).unwrap_or_default();
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        let problem_json = HeaderValue::from_static("application/problem+json");
        headers.insert(header::CONTENT_TYPE, problem_json);
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if kind.retry_soon() {
            headers.insert(header::RETRY_AFTER, RETRY_AFTER_SECONDS);
        }
        if let Some((name, value)) = extra {
            headers.insert(name, value);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::Reply;
    use quorate_api::reply::ReplyCause;

    use super::*;

    const ALL: [ProblemKind; 27] = [
        ProblemKind::LeaseNotFound,
        ProblemKind::Locked,
        ProblemKind::Compacted,
        ProblemKind::BadRequest,
        ProblemKind::Unauthorized,
        ProblemKind::Forbidden,
        ProblemKind::ForeignOrigin,
        ProblemKind::NoSuchPath,
        ProblemKind::KeyNotFound,
        ProblemKind::EntryNotFound,
        ProblemKind::MethodNotAllowed,
        ProblemKind::WrongType,
        ProblemKind::NotText,
        ProblemKind::Refused,
        ProblemKind::PreconditionFailed,
        ProblemKind::TooLarge,
        ProblemKind::KeyTooLong,
        ProblemKind::UnsupportedEncoding,
        ProblemKind::ForeignHost,
        ProblemKind::IdempotencyConflict,
        ProblemKind::Internal,
        ProblemKind::NotReady,
        ProblemKind::NotApplied,
        ProblemKind::Unknown,
        ProblemKind::Overloaded,
        ProblemKind::Stopped,
        ProblemKind::OutOfMemory,
    ];

    #[test]
    fn every_problem_type_has_a_section_in_the_http_documentation() {
        for kind in ALL {
            let (status, name, title) = kind.row();
            let heading = format!("\n### {name}\n");
            assert!(crate::index::REFERENCE.contains(&heading), "{status} {name}: {title}");
        }
    }

    #[test]
    fn an_error_for_an_applied_write_does_not_claim_that_nothing_was_changed() {
        for cause in [
            ReplyCause::ReplyNotStored,
            ReplyCause::TransactionReplyTooLarge,
            ReplyCause::RelayedReplyTooLarge,
            ReplyCause::VersionedReplyTooLarge { revision: 7 },
        ] {
            let Reply::Error(error) = cause.reply() else { panic!("{cause:?} is an error") };
            let problem = Problem::from(error);
            assert!(!problem.detail().contains("Nothing was changed"), "{}", problem.detail());
        }
    }

    #[test]
    fn an_unknown_outcome_never_invites_a_retry() {
        for kind in ALL {
            assert!(!(kind.retry_soon() && kind.outcome() == Some("unknown")), "{kind:?}");
        }
    }
}
