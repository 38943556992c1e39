//! Checks a request's `Host` header, credentials and origin before routing. Order matters: a
//! request with a disallowed host name must not learn the results of the other checks.

mod authority;
mod host;
mod login;
mod origin;

use axum::http::request::Parts;
use quorate_api::acl::{AclVersion, Caller};

use crate::error::Problem;
use crate::health::Probe;
use crate::options::Options;
use crate::peer::Peer;

pub(crate) use login::CHALLENGE;

/// Answered without a password: an orchestrator must be able to see that the process is alive.
const OPEN_PATH: &str = "/livez";
/// Answered without a password, too, for load balancers; but then only with yes or no.
const PROBED_PATH: &str = "/readyz";
/// Other sites may link to these, which are the same whatever the node holds.
const LINKED_PATHS: [&str; 3] = ["/", "/docs/HTTP.md", "/openapi.json"];

/// All guards.
#[derive(Debug)]
pub(crate) struct Guard {
    hosts: host::Hosts,
    login: login::Login,
}

impl Guard {
    /// The checks that `options` ask for.
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            hosts: host::Hosts::new(&options.hosts, options.certificates.clone()),
            login: login::Login::new(options),
        }
    }

    /// True if a request with this result of [`Guard::check`] has proved no user, on a node that
    /// asks for one.
    pub(crate) fn is_stranger(&self, head: &Parts, checked: &Result<Caller, Problem>) -> bool {
        (checked.is_err() || head.uri.path() == OPEN_PATH) && self.login.is_needed()
    }

    /// Recognizes a readiness check of a client that names no user, on a node that asks for one.
    pub(crate) fn probe(&self, head: &Parts, peer: &Peer) -> Option<Probe> {
        (head.uri.path() == PROBED_PATH && self.login.is_missing(&head.headers, peer))
            .then_some(Probe)
    }

    /// The checks for a request that another front-end answers: all except the login.
    pub(crate) fn check_mounted(&self, head: &Parts) -> Result<(), Problem> {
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
        // Health checks are answered for any name: proxies use names of their own, and a page could
        // learn nothing and change nothing with them.
        let authority = if crate::health::is_asked(head.uri.path()) {
            authority::of(head).unwrap_or_default()
        } else {
            let authority = authority::of(head)?;
            self.hosts.check(authority.as_ref())?;
            authority
        };
        let caller = if head.uri.path() == OPEN_PATH {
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

/// A browser adds the login of the dashboard to any page's request. Such a page can't read an
/// answer, but it sees how long that takes and whether it becomes a download. It could also keep
/// the node busy with making backups.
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
