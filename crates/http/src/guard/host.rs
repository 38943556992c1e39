//! Validates the `Host` header to prevent DNS rebinding. In that attack, the domain of a malicious
//! web page starts resolving to this node, so the browser treats the node as the same origin and
//! lets the page access it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use quorate_env::net::is_named;

use super::authority::Authority;
use crate::error::{Problem, ProblemKind};
use crate::options::CertificateProvider;

/// The names that requests may use for this node.
pub(super) struct AllowedHosts {
    names: BTreeSet<String>,
    any: bool,
    /// Returns the certificates. Called for each check, because a renewal may change their names.
    certificates: Option<CertificateProvider>,
}

impl std::fmt::Debug for AllowedHosts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AllowedHosts").field("names", &self.names).finish_non_exhaustive()
    }
}

impl AllowedHosts {
    /// `names` may have ports, which are ignored; `*` allows every name.
    pub(super) fn new(names: &[String], certificates: Option<CertificateProvider>) -> Self {
        let any = names.iter().any(|name| name == "*");
        let hosts = names.iter().filter_map(|name| Authority::parse(name));
        Self { names: hosts.map(|authority| authority.host).collect(), any, certificates }
    }

    fn is_certified(&self, host: &str) -> bool {
        let certificates = self.certificates.iter().flat_map(|certificates| certificates());
        certificates.flat_map(|it| it.names).any(|name| is_named(&name, host))
    }

    /// Allows IP addresses (without a name, there can be no rebinding), `localhost`, the
    /// configured names, and those in the node's certificates.
    ///
    /// # Errors
    /// The request uses any other host name.
    pub(super) fn check(&self, authority: Option<&Authority>) -> Result<(), Problem> {
        let Some(Authority { host, .. }) = authority else { return Ok(()) };
        let address = host.parse::<Ipv4Addr>().is_ok() || host.parse::<Ipv6Addr>().is_ok();
        let local = host == "localhost" || host.ends_with(".localhost");
        if self.any || address || local || self.names.contains(host) || self.is_certified(host) {
            return Ok(());
        }
        let detail = format!(
            "The request is addressed to {host}, which is not an allowed host name for this node. \
             Use the node's IP address or advertised name, or add {host} to its setting \
             http-host."
        );
        Err(Problem::new(ProblemKind::ForeignHost, detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_localhost_and_configured_names_pass() {
        let hosts = AllowedHosts::new(&["Node1:7000".to_owned(), "kv.example".to_owned()], None);
        let passes = |text| hosts.check(Authority::parse(text).as_ref()).is_ok();
        for host in ["127.0.0.1:1", "[::1]:1", "localhost", "node1", "NODE1:9", "kv.example"] {
            assert!(passes(host), "{host}");
        }
        for host in ["evil.example", "node1.evil.example", "127.0.0.1.evil.example", "1.2.3"] {
            assert!(!passes(host), "{host}");
        }
        let evil = Authority::parse("evil.example");
        assert!(AllowedHosts::new(&["*".to_owned()], None).check(evil.as_ref()).is_ok());
    }
}
