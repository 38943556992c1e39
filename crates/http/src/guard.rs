//! Checks a request's `Host` header, credentials and origin before routing. Order matters: a
//! request with a disallowed host name must not learn the results of the other checks.

pub(crate) mod authority;
mod host;
mod login;
mod origin;

use axum::http::request::Parts;
use axum::http::{HeaderName, header};
use quorate_api::acl::{AclVersion, Caller};

use crate::error::{Problem, ProblemKind};
use crate::health::{LIVENESS_PATHS, Probe, READINESS_PATHS};
use crate::options::Options;
use crate::peer::Peer;

pub(crate) use login::CHALLENGE;

/// The header in which a browser reports which site has caused a request.
pub(crate) const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The paths that other sites may link to. Their content does not depend on the node's data.
const LINKED_PATHS: [&str; 3] = ["/", "/docs/HTTP.md", "/openapi.json"];

/// The checks that a request must pass before it is routed.
#[derive(Debug)]
pub(crate) struct RequestChecks {
    hosts: host::AllowedHosts,
    login: login::RequestAuth,
}

impl RequestChecks {
    /// The checks that `options` ask for.
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            hosts: host::AllowedHosts::new(&options.hosts, options.certificates.clone()),
            login: login::RequestAuth::new(options),
        }
    }

    /// True if the node requires authentication, and a request with this result of
    /// [`RequestChecks::check`] is not authenticated.
    pub(crate) fn is_stranger(&self, head: &Parts, checked: &Result<Caller, Problem>) -> bool {
        (checked.is_err() || LIVENESS_PATHS.contains(&head.uri.path())) && self.login.is_needed()
    }

    /// Recognizes a readiness check without credentials, on a node that requires authentication.
    pub(crate) fn probe(&self, head: &Parts, peer: &Peer) -> Option<Probe> {
        (READINESS_PATHS.contains(&head.uri.path()) && self.is_login_missing(head, peer))
            .then_some(Probe)
    }

    /// True if credentials are required, and the request has none.
    pub(crate) fn is_login_missing(&self, head: &Parts, peer: &Peer) -> bool {
        self.login.is_missing(&head.headers, peer)
    }

    /// Records in the audit log that a login as `user` has failed.
    pub(crate) fn note_wrong_password(&self, user: &[u8], peer: &Peer) {
        self.login.note_wrong_password(user, peer);
    }

    /// Records in the audit log that a session was rejected.
    pub(crate) fn note_wrong_token(&self, peer: &Peer) {
        self.login.note_wrong_token(peer);
    }

    /// Runs all checks except authentication: for the login page, for sessions, and for requests
    /// that another front-end answers.
    pub(crate) fn check_without_login(&self, head: &Parts) -> Result<(), Problem> {
        let authority = authority::of(head)?;
        self.hosts.check(authority.as_ref())?;
        check_page(head, authority.as_ref())
    }

    /// Allows the request and returns its user, or the reason for a refusal.
    ///
    /// # Errors
    /// One of the checks refuses it.
    pub(crate) fn check(
        &self,
        head: &Parts,
        peer: &Peer,
        probe: Option<Probe>,
    ) -> Result<Caller, Problem> {
        let checked = self.check_unaudited(head, peer, probe);
        if checked.as_ref().is_err_and(|problem| problem.kind() == ProblemKind::Unauthorized) {
            self.login.note_failure(&head.headers, peer);
        }
        checked
    }

    /// Like [`RequestChecks::check`], but returns `None` if this node does not recognize the
    /// request's credentials. The node may be lagging, so it must catch up and then call
    /// [`RequestChecks::check`].
    pub(crate) fn try_check(
        &self,
        head: &Parts,
        peer: &Peer,
        probe: Option<Probe>,
    ) -> Option<Result<Caller, Problem>> {
        let checked = self.check_unaudited(head, peer, probe);
        let is_unknown =
            checked.as_ref().is_err_and(|problem| problem.kind() == ProblemKind::Unauthorized);
        let has_credentials =
            || head.headers.contains_key(header::AUTHORIZATION) || !peer.certified_names.is_empty();
        if is_unknown && has_credentials() { None } else { Some(checked) }
    }

    fn check_unaudited(
        &self,
        head: &Parts,
        peer: &Peer,
        probe: Option<Probe>,
    ) -> Result<Caller, Problem> {
        // Health checks accept any host name: proxies use their own names, and a web page can
        // neither learn nor change anything through them.
        let authority = if crate::health::is_asked(head.uri.path()) {
            authority::of(head).unwrap_or_default()
        } else {
            let authority = authority::of(head)?;
            self.hosts.check(authority.as_ref())?;
            authority
        };
        let caller = if LIVENESS_PATHS.contains(&head.uri.path()) {
            Caller::Free(AclVersion::IMPLIED)
        } else if probe.is_some() {
            Caller::Free(AclVersion::TRUSTED)
        } else {
            self.login.check(&head.headers, peer)?
        };
        check_page(head, authority.as_ref())?;
        Ok(caller)
    }
}

/// Rejects cross-site requests, because a browser attaches the dashboard's credentials to requests
/// from any page. Such a page can't read the response, but can measure its timing and detect a
/// download. It could also keep the node busy with backups.
fn check_page(head: &Parts, authority: Option<&authority::Authority>) -> Result<(), Problem> {
    let path = head.uri.path();
    if !head.method.is_safe() || path == crate::backup::PATH {
        origin::check(&head.headers, authority)
    } else if LINKED_PATHS.contains(&path) || crate::health::is_asked(path) {
        Ok(())
    } else {
        origin::check_site(&head.headers)
    }
}
