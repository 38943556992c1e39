//! The other end of a connection.

use bytes::Bytes;
use quorate_api::audit::Actor;
use quorate_env::Stream;

/// What is known about a client before its first request.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    /// Its `host:port`.
    pub(crate) addr: String,
    /// The address that it has connected to.
    pub(crate) local_addr: String,
    /// The user names in its certificate.
    pub(crate) certified_names: Vec<String>,
}

impl Peer {
    pub(crate) fn of(stream: &dyn Stream) -> Self {
        Self {
            addr: stream.peer_addr(),
            local_addr: stream.local_addr(),
            certified_names: stream.certified_names().to_vec(),
        }
    }

    /// The client as `user`, for the audit log.
    pub(crate) fn actor(&self, user: Option<Bytes>) -> Actor {
        Actor { protocol: "http", addr: self.addr.clone(), user }
    }
}
