//! Classifies S3 error responses to decide whether a retry can help, and builds the error message
//! for the user.

use hyper::StatusCode;
use rusty_s3::{Credentials as Keys, Method};

use super::exchange::{Request, Response};

const MESSAGE_CHARS_MAX: usize = 200;

/// The kinds of failures that are treated differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// A retry would get the same response.
    Permanent,
    /// The connection could not be established. Outside a transfer, the cause is usually a wrong
    /// setting.
    Unreachable,
    /// The server is busy or has failed, or the connection broke.
    Transient,
    /// A retry may succeed, but if several retries fail, waiting longer is useless.
    Doubtful,
    /// The credentials must be renewed.
    Expired,
    /// The server rejects the credentials. They may be in the middle of a rotation.
    WrongKeys,
}

/// Classifies a response, or returns `None` if it is a success.
pub(super) fn cause(request: &Request, answer: &Response) -> Option<FailureKind> {
    let status = answer.status.as_u16();
    if answer.status.is_success() {
        let is_content = request.headers.iter().any(|(name, _)| *name == "range");
        // A long operation may fail, or be interrupted, after the status 200 was sent.
        match answer.xml().map(|xml| xml.root_element().has_tag_name("Error")) {
            Some(true) if !is_content => {}
            None if request.work_bytes > 0 => return Some(FailureKind::Transient),
            _ => return None,
        }
    }
    Some(match (answer.text("Code").unwrap_or_default().as_str(), status) {
        ("ExpiredToken" | "TokenRefreshRequired", _) => FailureKind::Expired,
        ("InvalidAccessKeyId" | "InvalidToken" | "SignatureDoesNotMatch", _) => {
            FailureKind::WrongKeys
        }
        // A response to HEAD has no body, and therefore no error code.
        (_, 400 | 403) if matches!(request.method, Method::Head) => FailureKind::WrongKeys,
        ("InternalError" | "ServiceUnavailable" | "SlowDown" | "KMS.ThrottlingException", _)
        | ("RequestTimeout" | "IncompleteBody", _)
        | ("OperationAborted" | "ConditionalRequestConflict", _) => FailureKind::Transient,
        ("BadDigest", _) | (_, 200..300) => FailureKind::Doubtful,
        // An earlier completion whose response was lost may still be in progress.
        ("NoSuchUpload", _) if matches!(request.method, Method::Post) => FailureKind::Doubtful,
        // Not implemented, another version of HTTP, no space.
        (_, 501 | 505 | 507) => FailureKind::Permanent,
        (_, 408 | 429 | 500..600) => FailureKind::Transient,
        _ => FailureKind::Permanent,
    })
}

/// The region in which the server says that the bucket is.
pub(super) fn region(answer: &Response) -> Option<String> {
    let header = answer.header("x-amz-bucket-region").map(str::to_owned);
    let named = header.or_else(|| answer.text("Region"));
    super::region(&named.filter(|_| matches!(answer.status.as_u16(), 300..=400))?).ok()
}

/// Returns the server's error message with secrets removed, followed by advice.
pub(super) fn text(request: &Request, answer: &Response, keys: &Keys) -> String {
    let said = ["Code", "Message"].into_iter().filter_map(|name| answer.text(name));
    let mut text = Vec::from_iter(said).join(": ");
    for secret in [keys.secret()].into_iter().chain(keys.token()) {
        text = text.replace(secret, "...");
    }
    // A server may quote the URL, in which the token is encoded.
    let text = text.split("X-Amz-").next().unwrap_or_default().chars();
    let text: String = text.filter(|it| !it.is_control()).take(MESSAGE_CHARS_MAX).collect();
    let text = format!("{} {text}", answer.status.as_u16());
    let text = text.trim_end_matches([' ', '.']);
    let is_write = matches!(request.method, Method::Put | Method::Post);
    let advice = match (cause(request, answer), answer.status) {
        (Some(FailureKind::Expired), _) => "renew the credentials",
        (Some(FailureKind::WrongKeys), _) => "check the credentials",
        _ if text.contains("InvalidObjectState") => {
            "the object is in a cold storage class: retrieve it first, for example with `aws s3api \
             restore-object`"
        }
        (_, StatusCode::FORBIDDEN) if is_write => {
            "check the permissions of the credentials, and whether the bucket requires \
             server-side encryption (s3-sse)"
        }
        (_, StatusCode::FORBIDDEN) => "check the credentials and their permissions",
        _ if text.contains("BadDigest") => "the data was corrupted in transit to the server",
        (_, status) if status.is_redirection() => &match region(answer) {
            Some(region) => format!("the bucket's region is {region}: check s3-endpoint"),
            None => "redirects are not followed: check s3-endpoint".to_owned(),
        },
        _ => return text.to_owned(),
    };
    format!("{text}; {advice}")
}
