//! Opens a server's listeners, and derives the addresses that the node advertises.

use std::io;
use std::net::SocketAddr;

use quorate_env::mux::Protocol;
use quorate_env::net::{EXACT_SCHEME, UNIX_SCHEME};
use quorate_env::{Env, Listener};
use quorate_node::Config;

use super::ServeError;
use crate::listen::Listen;

/// A listener's configuration, and the open listener.
pub(super) type BoundListener = (Listen, Box<dyn Listener>);

/// Opens `listeners` and, if they are configured, the Unix socket and the port for health checks
/// and metrics. Returns that port separately.
pub(super) fn bind(
    env: &Env,
    listeners: Vec<Listen>,
    node: &Config,
) -> Result<(Vec<BoundListener>, Option<BoundListener>), ServeError> {
    let bound = |opened, listen: Listen| match opened {
        Ok(listener) => Ok((listen, listener)),
        Err(source) => Err(ServeError::Listen { addr: listen.addr, source }),
    };
    let all = listeners.into_iter().map(|listen| bound(env.net.listen(&listen.addr), listen));
    let mut all = all.collect::<Result<Vec<_>, _>>()?;
    if let Some(path) = &node.unix_socket {
        let addr = format!("{UNIX_SCHEME}{}", path.display());
        let listen = Listen::only(addr, [Protocol::Resp, Protocol::Http]);
        all.push(bound(env.net.listen_unix(path, node.unix_socket_mode), listen)?);
    }
    let plain = |addr| bound(env.net.listen_plain(addr), Listen::only(addr, [Protocol::Http]));
    Ok((all, node.metrics_addr.as_deref().map(plain).transpose()?))
}

/// Opens a listener on `::1` for each listener on 127.0.0.1, because some clients try only `::1`
/// for `localhost`. A failure is ignored, because the host may not have that address.
pub(super) fn beside(env: &Env, bound: &[BoundListener]) -> Vec<BoundListener> {
    let listen = |(listen, listener): &BoundListener| {
        let addr = format!("[::1]:{}", listener.local_addr().strip_prefix("127.0.0.1:")?);
        match env.net.listen(&addr) {
            Ok(listener) => Some((Listen { addr, protocols: listen.protocols.clone() }, listener)),
            Err(error) => {
                tracing::debug!(%error, "this node does not listen on {addr}");
                None
            }
        }
    };
    let is_widened = |(listen, _): &&BoundListener| !listen.addr.starts_with(EXACT_SCHEME);
    bound.iter().filter(is_widened).filter_map(listen).collect()
}

/// Returns the IP addresses of the listeners for Redis clients, in the format of Redis' `bind`.
pub(super) fn bound_hosts(bound: &[BoundListener]) -> String {
    let for_redis = bound.iter().filter(|(listen, _)| listen.takes(Protocol::Resp));
    let addrs = for_redis.filter_map(|(_, listener)| listener.local_addr().parse().ok());
    Vec::from_iter(addrs.map(|addr: SocketAddr| addr.ip().to_string())).join(" ")
}

/// The address of the first TCP listener that accepts `protocol`.
fn addr_for(bound: &[BoundListener], protocol: Protocol) -> String {
    let mut ports = bound.iter().filter(|(listen, _)| !listen.addr.starts_with(UNIX_SCHEME));
    let found = ports.find(|(listen, _)| listen.takes(protocol));
    found.map(|(_, listener)| listener.local_addr()).unwrap_or_default()
}

/// Returns the HTTP port if the Redis listener, whose address is advertised, does not accept HTTP.
pub(super) fn separate_http_port(bound: &[BoundListener]) -> Option<u16> {
    let (told, _) = bound.iter().find(|(listen, _)| listen.takes(Protocol::Resp))?;
    let port = addr_for(bound, Protocol::Http).rsplit(':').next()?.parse().ok();
    port.filter(|_| !told.takes(Protocol::Http))
}

/// Sets the advertised peer and client addresses from the listeners, unless they are configured.
pub(super) fn find_addrs(node: &mut Config, bound: &[BoundListener]) {
    if node.peer_addr.is_empty() {
        node.peer_addr = addr_for(bound, Protocol::Peer);
    }
    if node.client_addr.is_empty() {
        let resp = addr_for(bound, Protocol::Resp);
        node.client_addr = if resp.is_empty() { addr_for(bound, Protocol::Http) } else { resp };
    }
}

/// The lowest port that an unprivileged process can bind.
const FREE_PORT: u16 = 1024;

/// Returns advice for the operator after binding `addr` has failed with the error `why`.
pub(super) fn way_out(addr: &str, why: &io::Error) -> &'static str {
    if addr.starts_with(UNIX_SCHEME) {
        return "choose an unused path of at most 100 bytes, in an existing, writable directory";
    }
    let is_low = || {
        let port = addr.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
        port.is_some_and(|port| port < FREE_PORT)
    };
    match why.kind() {
        io::ErrorKind::AddrInUse => "another process is using the port. Choose another address",
        io::ErrorKind::AddrNotAvailable => {
            "no network interface on this host has that IP address. Choose another \
             address"
        }
        io::ErrorKind::PermissionDenied if is_low() => {
            "ports below 1024 require root privileges. Choose another address"
        }
        _ => "another process may be using the port. Choose another address",
    }
}
