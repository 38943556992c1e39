//! Holds the cluster secret, and creates and verifies the proofs that a node knows the secret.

use std::sync::Arc;

use bytes::Bytes;
use hmac::{Hmac, KeyInit as _, Mac};
use quorate_env::Cipher;
use sha2::Sha256;

use super::Passwords;

/// The shared secret with which the members of a cluster authenticate each other
/// (`--cluster-secret-file`). The default is empty, so that only the clients' password, if there
/// is one, keeps other nodes out.
#[derive(Clone, Default)]
pub struct Secret {
    bytes: Bytes,
    /// A second secret that is accepted during a rolling change of the secret; empty if none.
    other: Bytes,
    cipher: Option<Arc<dyn Cipher>>,
    /// Used only while `bytes` is empty.
    passwords: Passwords,
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Secret {
    /// Creates a secret from the content of a secret file, ignoring surrounding whitespace.
    pub fn new(bytes: &[u8]) -> Self {
        Self { bytes: Bytes::copy_from_slice(bytes.trim_ascii()), ..Self::default() }
    }

    /// Also accepts members that use the secret `other`. This allows a rolling change of the
    /// secret: first make all nodes accept the new secret, then make them use the new secret and
    /// accept the old one.
    #[must_use]
    pub fn also_accepting(self, other: &[u8]) -> Self {
        Self { other: Self::new(other).bytes, ..self }
    }

    /// If this secret is empty, requires a joining node to prove that it knows one of `passwords`.
    #[doc(hidden)]
    #[must_use]
    pub fn or_passwords(self, passwords: Passwords) -> Self {
        Self { passwords, ..self }
    }

    /// Returns the passwords that take the place of this secret, if it is empty.
    pub(super) fn passwords(&self) -> Option<&Passwords> {
        self.is_empty().then_some(&self.passwords)
    }

    /// Returns true if a node needs a secret or a password to connect to this node.
    pub fn is_required(&self) -> bool {
        self.passwords().is_none_or(Passwords::is_required)
    }

    /// Returns true while handshakes with strangers fail because the passwords are not loaded yet.
    pub fn is_loading(&self) -> bool {
        self.passwords().is_some_and(Passwords::is_loading)
    }

    /// Returns every secret that a peer may use, starting with the primary secret.
    pub(super) fn accepted(&self) -> impl Iterator<Item = Self> {
        let other = Self { bytes: self.other.clone(), ..self.clone() };
        let both = [self.clone()].into_iter().chain((!other.is_empty()).then_some(other));
        both.flat_map(|secret| [secret.clone(), secret.other_spelling()])
    }

    /// Derives one key for `purpose` from each accepted secret, starting with the primary secret.
    /// The keys reveal nothing about the secrets.
    pub fn keys_for(&self, purpose: &str) -> Vec<Vec<u8>> {
        self.accepted().map(|secret| secret.prove(purpose.as_bytes(), &[])).collect()
    }

    /// Sets the cipher that encrypts connections between members that share this secret.
    #[must_use]
    pub fn encrypted_by(self, cipher: Arc<dyn Cipher>) -> Self {
        Self { cipher: Some(cipher), ..self }
    }

    /// Returns the cipher for connections between members. Returns `None` if no cipher is set, or
    /// if the secret is empty, because encryption without a secret does not stop a man in the
    /// middle.
    pub fn cipher(&self) -> Option<&Arc<dyn Cipher>> {
        self.cipher.as_ref().filter(|_| !self.is_empty())
    }

    /// Returns this secret with a UTF-8 byte-order mark added, or removed if it has one. Older
    /// versions treat a mark in the secret file as part of the secret, so both forms must be
    /// accepted.
    fn other_spelling(&self) -> Self {
        const MARK: &[u8] = b"\xef\xbb\xbf";
        let bytes = match self.bytes.strip_prefix(MARK) {
            Some(rest) => Bytes::copy_from_slice(rest.trim_ascii()),
            None if self.is_empty() => Bytes::new(),
            None => [MARK, &self.bytes].concat().into(),
        };
        Self { bytes, ..self.clone() }
    }

    /// Returns true if no secret is set.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the length of the primary secret and of the second accepted secret, in bytes. A
    /// secret that is not set has the length 0.
    #[doc(hidden)]
    pub fn lengths(&self) -> [usize; 2] {
        [self.bytes.len(), self.other.len()]
    }

    fn mac(&self, side: &[u8], said: &[&[u8]]) -> Option<Hmac<Sha256>> {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.bytes).ok()?;
        mac.update(side);
        for part in said {
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        Some(mac)
    }

    pub(super) fn prove(&self, side: &[u8], said: &[&[u8]]) -> Vec<u8> {
        self.mac(side, said).map_or_else(Vec::new, |mac| mac.finalize().into_bytes().to_vec())
    }

    pub(super) fn verify(&self, side: &[u8], said: &[&[u8]], proof: &[u8]) -> bool {
        self.mac(side, said).is_some_and(|mac| mac.verify_slice(proof).is_ok())
    }

    /// True if `beginning` is a prefix of the correct proof, that is, a valid truncated MAC.
    pub(super) fn verify_beginning(&self, side: &[u8], said: &[&[u8]], beginning: &[u8]) -> bool {
        self.mac(side, said).is_some_and(|mac| mac.verify_truncated_left(beginning).is_ok())
    }
}

/// The labels that the accepting and the connecting side include in their authentication proofs on
/// an unencrypted connection.
pub(super) const ACCEPTOR: &[u8] = b"quorate acceptor 1";
pub(super) const DIALLER: &[u8] = b"quorate dialler 1";
/// The labels that the accepting and the connecting side include in their authentication proofs on
/// an encrypted connection.
pub(super) const ENCRYPTED_ACCEPTOR: &[u8] = b"quorate acceptor 2";
pub(super) const ENCRYPTED_DIALLER: &[u8] = b"quorate dialler 2";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_verifies_only_with_the_same_secret_handshake_role_and_messages() {
        let secret = Secret::new(b" s3cret\n");
        let proof = secret.prove(DIALLER, &[b"a", b"bc"]);
        assert!(Secret::new(b"s3cret").verify(DIALLER, &[b"a", b"bc"], &proof));
        assert!(!secret.verify(ACCEPTOR, &[b"a", b"bc"], &proof));
        assert!(!secret.verify(DIALLER, &[b"ab", b"c"], &proof));
        assert!(!Secret::new(b"other").verify(DIALLER, &[b"a", b"bc"], &proof));
        assert!(!secret.verify(DIALLER, &[b"a", b"bc"], b""));
    }

    #[test]
    fn the_alternative_spelling_of_a_secret_adds_or_removes_the_byte_order_mark() {
        let (plain, marked) = (Secret::new(b"s3cret"), Secret::new(b"\xef\xbb\xbfs3cret\r\n"));
        assert_eq!(
            (plain.other_spelling().bytes, marked.other_spelling().bytes),
            (marked.bytes, plain.bytes)
        );
        assert!(Secret::default().other_spelling().is_empty());
    }
}
