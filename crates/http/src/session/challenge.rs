//! Adapts responses with status 401 for browsers, which would otherwise prompt for a password.

use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;

use crate::{answer, backup, dashboard};

/// How a client learns that it must log in.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Challenge {
    /// A program receives the challenge of HTTP Basic.
    Basic,
    /// The dashboard receives a challenge for which browsers show no password prompt.
    Session,
    /// A browser window is redirected to the dashboard, which is `depth` directories higher.
    Redirect { depth: usize },
}

impl Challenge {
    pub(crate) fn of(head: &Parts) -> Self {
        let (headers, path) = (&head.headers, head.uri.path());
        if headers.contains_key(super::HEADER) {
            return Self::Session;
        }
        // A script may copy a browser's `Accept`, and send its password only after a challenge.
        let is_window = head.method == Method::GET
            && headers.contains_key(header::UPGRADE_INSECURE_REQUESTS)
            && dashboard::is_navigation(headers);
        // After a redirect, a download would save the login page as a backup.
        if !is_window || headers.contains_key(header::AUTHORIZATION) || path == backup::PATH {
            return Self::Basic;
        }
        Self::Redirect { depth: path.matches('/').count().saturating_sub(1) }
    }

    /// Adapts `response` if it has status 401.
    pub(crate) fn apply(self, mut response: Response) -> Response {
        if response.status() != StatusCode::UNAUTHORIZED {
            return response;
        }
        match self {
            Self::Basic => {}
            Self::Session => {
                let challenge = HeaderValue::from_static("Session realm=\"quorate\"");
                response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
            }
            Self::Redirect { depth } => {
                response = answer::empty(StatusCode::SEE_OTHER);
                let root = HeaderValue::try_from(format!("./{}", "../".repeat(depth)));
                response.headers_mut().extend(root.ok().map(|it| (header::LOCATION, it)));
            }
        }
        response
    }
}
