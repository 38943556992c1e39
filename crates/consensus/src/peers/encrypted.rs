//! Completes the handshake over TLS when both members support encryption.
//!
//! At this point both encryption offers are valid, so either both sides know the cluster secret or
//! an attacker is replaying a member's messages. The authentication proofs therefore also cover the
//! TLS channel binding. A man in the middle has a separate TLS connection to each side, with
//! different bindings, so verification fails. The connecting side sends its proof first, which
//! saves a round trip.

use std::io;

use quorate_env::Stream;
use quorate_env::cipher::{CredentialKind, EncryptedStream};

use super::Secret;
use super::dial::{DialError, put_message, take_message};
use super::secret::{ENCRYPTED_ACCEPTOR, ENCRYPTED_DIALLER};

/// The exact bytes of the HELLO and WELCOME messages, which the authentication proofs cover.
pub(super) type HandshakeTranscript<'a> = [&'a [u8]; 2];

fn no_cipher() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "encryption between members is not configured on this node",
    )
}

/// Encrypts a connection that we opened. `shown` is the kind of credential that the acceptor
/// offered.
pub(super) async fn dialled(
    secret: &Secret,
    stream: Box<dyn Stream>,
    shown: CredentialKind,
    [hello, welcome]: HandshakeTranscript<'_>,
) -> Result<Box<dyn Stream>, DialError> {
    let handshake = async {
        let cipher = secret.cipher().ok_or_else(no_cipher)?;
        let EncryptedStream { mut stream, binding } = cipher.dialled(stream, shown).await?;
        let covered = [hello, welcome, &binding];
        put_message(&mut stream, &secret.prove(ENCRYPTED_DIALLER, &covered)).await?;
        let proof = take_message(&mut stream).await?;
        Ok::<_, io::Error>((secret.verify(ENCRYPTED_ACCEPTOR, &covered, &proof), stream))
    };
    match handshake.await {
        Ok((true, stream)) => Ok(stream),
        Ok((false, _)) => Err(DialError::Stranger(
            "a third party intercepts the connection between the two nodes: the peer's \
             authentication proof belongs to a different TLS connection"
                .to_owned(),
        )),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(DialError::Stranger(format!("the connection can't be encrypted: {error}")))
        }
        Err(error) => Err(DialError::Io(error)),
    }
}

/// Encrypts a connection that we have accepted. Returns `None` if the connecting node fails to
/// prove that it knows the cluster secret.
pub(super) async fn accepted(
    secret: &Secret,
    stream: Box<dyn Stream>,
    [hello, welcome]: HandshakeTranscript<'_>,
) -> io::Result<Option<Box<dyn Stream>>> {
    let cipher = secret.cipher().ok_or_else(no_cipher)?;
    let EncryptedStream { mut stream, binding } = cipher.accepted(stream).await?;
    let covered = [hello, welcome, &binding];
    let proof = take_message(&mut stream).await?;
    if !secret.verify(ENCRYPTED_DIALLER, &covered, &proof) {
        put_message(&mut stream, b"").await?;
        return Ok(None);
    }
    put_message(&mut stream, &secret.prove(ENCRYPTED_ACCEPTOR, &covered)).await?;
    Ok(Some(stream))
}
