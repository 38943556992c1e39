//! Defines the interface for encrypting connections between members.
//!
//! This is a trait so that the consensus crate does not depend on TLS, and because TLS draws random
//! numbers that a seed can't repeat: the simulator runs without it.

use std::future::Future;
use std::io;
use std::pin::Pin;

use crate::net::{Certificate, Stream};

/// The kind of TLS credential that the accepting node presents to the connecting node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialKind {
    /// A public key that no certificate authority has signed.
    Key,
    /// A certificate.
    Certificate,
}

/// An encrypted connection.
pub struct EncryptedStream {
    /// The stream for reading and writing plaintext.
    pub stream: Box<dyn Stream>,
    /// The channel binding, a value that only the two ends of this connection know. If both ends
    /// prove the shared secret over the same binding, there is no man in the middle.
    pub binding: [u8; 32],
}

impl std::fmt::Debug for EncryptedStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "EncryptedStream({})", self.stream.peer_addr())
    }
}

/// A future that resolves to the encrypted connection when the handshake completes.
pub type HandshakeFuture = Pin<Box<dyn Future<Output = io::Result<EncryptedStream>>>>;

/// Encrypts connections between members.
///
/// Must: run the handshake's computations off the calling thread, and fail with
/// [`io::ErrorKind::InvalidData`] if either side rejects the other.
pub trait Cipher: Send + Sync {
    /// Returns the kind of credential that this node presents when it accepts a connection.
    fn shows(&self) -> CredentialKind;
    /// Returns true if this node rejects members that do not support encryption.
    fn is_required(&self) -> bool;
    /// Encrypts a connection that this node has opened. `shown` is the kind of credential that the
    /// peer will present.
    fn dialled(&self, stream: Box<dyn Stream>, shown: CredentialKind) -> HandshakeFuture;
    /// Encrypts a connection that this node has accepted.
    fn accepted(&self, stream: Box<dyn Stream>) -> HandshakeFuture;
    /// Returns the certificates that this node presents to other members.
    fn certificates(&self) -> Vec<Certificate> {
        Vec::new()
    }
}
