//! Resolves the directive `bind` to the addresses on which the node accepts Redis clients.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs as _};

/// Redis has the same limit.
const ADDRESSES_MAX: usize = 16;

/// One address of the directive. The port is 0.
#[derive(Clone, Copy, Debug)]
struct BindAddress {
    addr: SocketAddr,
    /// The address has a leading `-`, so it is skipped if this host does not have it.
    is_optional: bool,
}

/// The addresses that the directive lists.
#[derive(Clone, Debug)]
pub(super) struct BindDirective(Vec<BindAddress>);

impl BindDirective {
    /// Parses addresses that are separated by spaces. May block on a DNS lookup.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let words = Vec::from_iter(text.split_whitespace());
        if !(1..=ADDRESSES_MAX).contains(&words.len()) {
            return Err(format!("specify 1 to {ADDRESSES_MAX} addresses"));
        }
        let mut entries = Vec::new();
        for word in words {
            let optional = word.strip_prefix('-');
            match resolve(optional.unwrap_or(word)) {
                Some(addr) => entries.push(BindAddress { addr, is_optional: optional.is_some() }),
                None if optional.is_some() => {}
                None => return Err("specify IP addresses, or host names that resolve".to_owned()),
            }
        }
        Ok(Self(entries))
    }

    /// Keeps only what local clients can use: a wildcard becomes the loopback address of its
    /// family, and other non-loopback addresses are removed. Returns true if anything has changed.
    pub(super) fn confine(&mut self) -> bool {
        let is_local = |entry: &BindAddress| entry.addr.ip().to_canonical().is_loopback();
        let was_local = self.0.iter().all(is_local);
        for entry in self.0.iter_mut().filter(|entry| entry.addr.ip().is_unspecified()) {
            entry.addr.set_ip(loopback_like(entry.addr));
            // A host can support IPv6 without having the address `::1`.
            entry.is_optional |= entry.addr.is_ipv6();
        }
        self.0.retain(is_local);
        !was_local
    }

    /// Returns the addresses to listen on, IPv4 first. Omits duplicates, addresses that a listed
    /// wildcard covers, and optional addresses that this host does not have.
    pub(super) fn addrs(&self, port: u16) -> Vec<SocketAddr> {
        let is_wanted =
            |entry: &&BindAddress| !entry.is_optional || TcpListener::bind(entry.addr).is_ok();
        let mut addrs: Vec<SocketAddr> = Vec::new();
        for BindAddress { mut addr, .. } in self.0.iter().filter(is_wanted).copied() {
            addr.set_port(port);
            if !addrs.iter().any(|known| covers(*known, addr)) {
                addrs.retain(|known| !covers(addr, *known));
                addrs.push(addr);
            }
        }
        addrs.sort_by_key(SocketAddr::is_ipv6);
        addrs
    }
}

/// Returns the loopback address in the family of `addr`.
pub(super) fn loopback_like(addr: SocketAddr) -> IpAddr {
    if addr.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() }
}

/// Returns true if a listener on `wide` accepts all clients of `narrow`.
fn covers(wide: SocketAddr, narrow: SocketAddr) -> bool {
    wide == narrow || (wide.ip().is_unspecified() && wide.is_ipv4() == narrow.is_ipv4())
}

/// Resolves one address. As in Redis, a host name stands for an IPv4 address if it has one.
fn resolve(host: &str) -> Option<SocketAddr> {
    let host = match host {
        "*" => "0.0.0.0",
        "::*" => "::",
        other => other,
    };
    (host, 0).to_socket_addrs().ok()?.min_by_key(SocketAddr::is_ipv6)
}
