//! Creates and parses the nonce in the HELLO and WELCOME handshake messages. The nonce also
//! identifies the sender's current process (its *run*), and can contain an offer to encrypt the
//! connection.
//!
//! ```text
//! run u64 | random, 16 bytes | random, 8 bytes
//!                            | or an offer: what the sender shows u8 | MAC, 7 bytes
//!                            | or, in HELLO, without a secret: 3 u8 | MAC, 7 bytes
//! ```
//!
//! The MAC uses the cluster's secret. It covers the nonce up to the MAC, and in WELCOME also the
//! HELLO that it answers. So a node never starts an expensive TLS handshake for a stranger. Random
//! bytes look like an offer once in 2^56 handshakes; that handshake fails, and the next one works.
//!
//! Without a secret, the MAC selects the [key](super::passwords) for the proofs that follow. The
//! acceptor thus never gives a stranger a proof against which to test guesses.

use quorate_env::Env;
use quorate_env::cipher::CredentialKind;

use super::Secret;
use crate::codec::{DecodeError, WireReader};

const BYTES: usize = 32;
const RUN_BYTES: usize = 8;
/// The byte offsets of the encryption offer and of its MAC within the nonce.
const OFFER: usize = 24;
const MAC: usize = 25;

const LABEL: &[u8] = b"quorate offer 1";
const PAD_LABEL: &[u8] = b"quorate mask 1";

const SHOWN: [(u8, CredentialKind); 2] =
    [(1, CredentialKind::Key), (2, CredentialKind::Certificate)];
/// The tag with which a HELLO announces an authentication key. It takes the byte that otherwise
/// holds a tag from [`SHOWN`].
const KEY: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Nonce([u8; BYTES]);

impl Nonce {
    /// Generates a nonce that contains `run`, the random ID of this process. If `run` is 0, a
    /// random number is used instead.
    pub(super) fn draw(env: &Env, run: u64) -> Self {
        let words = [(); 4].map(|()| env.rng.next_u64());
        Self::of(run, words)
    }

    pub(super) fn of(run: u64, words: [u64; 4]) -> Self {
        let [first, rest @ ..] = words;
        let mut bytes = [0; BYTES];
        let words = [if run == 0 { first } else { run }].into_iter().chain(rest);
        for (place, word) in bytes.as_chunks_mut().0.iter_mut().zip(words) {
            *place = word.to_le_bytes();
        }
        Self(bytes)
    }

    /// Adds an encryption offer if `secret` has a cipher. For a WELCOME, `answered` is the received
    /// HELLO. For a HELLO, it is empty.
    pub(super) fn offering(self, secret: &Secret, answered: &[u8]) -> Self {
        let Some(cipher) = secret.cipher() else { return self };
        let shown = SHOWN.iter().find(|(_, shown)| *shown == cipher.shows());
        shown.map_or(self, |(tag, _)| self.signed(*tag, secret, answered))
    }

    /// Adds a MAC to this HELLO nonce, which announces that the sender will authenticate with
    /// `key`.
    pub(super) fn announcing(self, key: &Secret) -> Self {
        self.signed(KEY, key, b"")
    }

    /// Returns true if the nonce's MAC shows that the sender will authenticate with `key`.
    pub(super) fn announces(&self, key: &Secret) -> bool {
        self.signed_tag(key, b"") == Some(KEY)
    }

    /// Returns 32 bytes that only a node with `key` can compute. They mask the data directory IDs
    /// in the message that contains this nonce.
    pub(super) fn pad(&self, key: &Secret) -> Vec<u8> {
        key.prove(PAD_LABEL, &[&self.0])
    }

    fn signed(mut self, tag: u8, secret: &Secret, answered: &[u8]) -> Self {
        if let Some(byte) = self.0.get_mut(OFFER) {
            *byte = tag;
        }
        let mac = secret.prove(LABEL, &[answered, self.0.get(..MAC).unwrap_or_default()]);
        for (byte, mac) in self.0.iter_mut().skip(MAC).zip(mac) {
            *byte = mac;
        }
        self
    }

    fn signed_tag(&self, secret: &Secret, answered: &[u8]) -> Option<u8> {
        let (said, mac) = self.0.split_at_checked(MAC)?;
        secret.verify_beginning(LABEL, &[answered, said], mac).then_some(*said.last()?)
    }

    /// Returns the kind of TLS credential that the sender will present, if the nonce contains an
    /// encryption offer whose MAC is valid for `secret` and `answered`.
    pub(super) fn offer(&self, secret: &Secret, answered: &[u8]) -> Option<CredentialKind> {
        secret.cipher()?;
        let signed = self.signed_tag(secret, answered)?;
        SHOWN.iter().find(|(tag, _)| *tag == signed).map(|(_, shown)| *shown)
    }

    /// Returns the number that identifies the sender's process.
    pub(super) fn run(&self) -> u64 {
        self.0.first_chunk::<RUN_BYTES>().map_or(0, |run| u64::from_le_bytes(*run))
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    pub(super) fn read(reader: &mut WireReader) -> Result<Self, DecodeError> {
        let bytes = reader.take(BYTES)?;
        bytes.first_chunk().map(|bytes| Self(*bytes)).ok_or(DecodeError::Short)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use quorate_env::cipher::{Cipher, HandshakeFuture};
    use quorate_env::net::Stream;

    use super::*;

    /// A cipher for tests that only look at offers.
    pub(in crate::peers) struct NoCipher(pub(in crate::peers) CredentialKind);

    impl Cipher for NoCipher {
        fn shows(&self) -> CredentialKind {
            self.0
        }
        fn is_required(&self) -> bool {
            false
        }
        fn dialled(&self, _: Box<dyn Stream>, _: CredentialKind) -> HandshakeFuture {
            Box::pin(std::future::pending())
        }
        fn accepted(&self, _: Box<dyn Stream>) -> HandshakeFuture {
            Box::pin(std::future::pending())
        }
    }

    fn secret(text: &[u8]) -> Secret {
        Secret::new(text).encrypted_by(Arc::new(NoCipher(CredentialKind::Certificate)))
    }

    #[test]
    fn only_a_node_with_the_cluster_secret_recognizes_an_encryption_offer() {
        let (ours, nonce) = (secret(b"s3cret"), Nonce::of(7, [1, 2, 3, 4]));
        let hello = nonce.offering(&ours, b"");
        assert_eq!(hello.run(), 7);
        assert_eq!(hello.offer(&ours, b""), Some(CredentialKind::Certificate));
        assert_eq!(hello.offer(&ours, b"an answer"), None, "our own HELLO was reflected");
        assert_eq!(hello.offer(&secret(b"other"), b""), None);
        assert_eq!(hello.offer(&Secret::new(b"s3cret"), b""), None, "a node that can't encrypt");
        assert_eq!(nonce.offer(&ours, b""), None);
        for at in 0..BYTES {
            let mut changed = hello;
            changed.0[at] ^= 1;
            assert_eq!(changed.offer(&ours, b""), None, "byte {at}");
        }
    }

    #[test]
    fn a_node_without_a_secret_or_a_cipher_does_not_offer_encryption() {
        let nonce = Nonce::of(0, [1, 2, 3, 4]);
        assert_eq!((nonce.run(), nonce.offering(&Secret::new(b"s3cret"), b"")), (1, nonce));
        assert_eq!(nonce.offering(&secret(b" \n"), b""), nonce);
    }
}
