//! Opens connections to other members, and performs the connecting side of the handshake.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use quorate_env::cipher::CredentialKind;
use quorate_env::mux::PEER_MAGIC;
use quorate_env::{Env, Stream, timeout};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::nonce::Nonce;
use super::passwords::{Credential, UNKNOWN_ACCEPTOR, UNKNOWN_DIALLER, is_expected};
use super::secret::{ACCEPTOR, DIALLER};
use super::{ConnectionPurpose, HandshakeAcceptance, Hello, Passwords, Secret, encrypted};

/// The maximum size of a handshake message.
pub(super) const HANDSHAKE_BYTES_MAX: usize = 4096;
/// The timeout for a handshake.
pub(super) const HANDSHAKE_TIME: Duration = Duration::from_secs(3);
/// The timeout per address when a host name resolves to several addresses.
const ONE_OF_SEVERAL_TIME: Duration = Duration::from_secs(1);
/// The timeout for a join request, which is longer because an entry must be committed.
const JOIN_TIME: Duration = Duration::from_secs(30);

/// Why a connection failed.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The network failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The other side has another secret, or is not a Quorate node.
    #[error("{0}")]
    Stranger(String),
    /// The peer has rejected the connection for this reason.
    #[error("refused: {0}")]
    Refused(String),
    /// The connection attempt timed out.
    #[error("timed out")]
    Slow,
}

/// An outgoing connection whose handshake the peer has accepted.
pub struct DialledConnection {
    /// The accepting node's information about itself.
    pub welcome: HandshakeAcceptance,
    /// The stream to the peer, ready for the data that follows the handshake.
    pub stream: Box<dyn Stream>,
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
}

impl std::fmt::Debug for DialledConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Dialled({:?})", self.welcome)
    }
}

pub(super) async fn put_message(stream: &mut Box<dyn Stream>, bytes: &[u8]) -> io::Result<()> {
    let len = u32::try_from(bytes.len()).map_err(|_| io::ErrorKind::InvalidData)?;
    stream.write_all(&[&len.to_le_bytes()[..], bytes].concat()).await?;
    stream.flush().await
}

pub(super) async fn take_message(stream: &mut Box<dyn Stream>) -> io::Result<Bytes> {
    let len = stream.read_u32_le().await? as usize;
    if len > HANDSHAKE_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; len];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes.into())
}

/// Connects to `addr` and does the handshake.
///
/// # Errors
/// [`DialError`].
pub async fn dial(
    env: &Env,
    secret: &Secret,
    addr: &str,
    hello: Hello,
) -> Result<DialledConnection, DialError> {
    let limit = if hello.purpose == ConnectionPurpose::Join { JOIN_TIME } else { HANDSHAKE_TIME };
    timeout(env, limit, dial_any(env, secret, addr, &hello)).await.unwrap_or(Err(DialError::Slow))
}

/// Connects to the first address of `addr` that accepts us. A host name may resolve to one node or
/// to many, and is resolved on each attempt because its addresses may change.
async fn dial_any(
    env: &Env,
    secret: &Secret,
    addr: &str,
    hello: &Hello,
) -> Result<DialledConnection, DialError> {
    let addrs = env.net.resolve(addr).await?;
    if let [addr] = &addrs[..] {
        return dial_one(env, secret, addr, hello).await;
    }
    let mut failure = DialError::Io(io::Error::new(
        io::ErrorKind::NotFound,
        "the host name does not resolve to any address",
    ));
    for addr in &addrs {
        // Limit each attempt, so that an unresponsive address leaves time for the other addresses.
        let one = timeout(env, ONE_OF_SEVERAL_TIME, dial_one(env, secret, addr, hello)).await;
        match one.unwrap_or(Err(DialError::Slow)) {
            Ok(dialled) => return Ok(dialled),
            // Keep an earlier rejection, which is more informative than another address's error.
            Err(error) if matches!(failure, DialError::Refused(_)) => drop(error),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn dial_one(
    env: &Env,
    secret: &Secret,
    addr: &str,
    hello: &Hello,
) -> Result<DialledConnection, DialError> {
    let (mut first_failure, was_loading) = (None, secret.is_loading());
    for credential in Credential::for_dialler(secret, hello) {
        let stream = env.net.connect(addr).await?;
        match shake(env, secret, &credential, stream, hello).await {
            Err(DialError::Stranger(why)) => drop(first_failure.get_or_insert(why)),
            result => return result,
        }
    }
    if was_loading {
        return Err(io::Error::other("this node is still loading its data").into());
    }
    Err(DialError::Stranger(first_failure.unwrap_or_else(|| UNKNOWN_DIALLER.to_owned())))
}

/// Resolves `addrs` to a list of addresses, in order and without duplicates. A name that can't be
/// resolved is returned unchanged.
pub async fn all_addrs(env: &Env, addrs: &[String]) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    for addr in addrs {
        let resolved = timeout(env, HANDSHAKE_TIME, env.net.resolve(addr)).await;
        let found = match resolved {
            Some(Ok(found)) => found,
            Some(Err(_)) | None => vec![addr.clone()],
        };
        for one in found {
            if !all.contains(&one) {
                all.push(one);
            }
        }
    }
    all
}

async fn shake(
    env: &Env,
    secret: &Secret,
    credential: &Credential,
    mut stream: Box<dyn Stream>,
    hello: &Hello,
) -> Result<DialledConnection, DialError> {
    let key = credential.key(secret);
    let nonce = Nonce::draw(env, hello.info.run);
    let nonce = if secret.is_empty() { nonce.announcing(key) } else { nonce.offering(secret, b"") };
    let mut masked = hello.clone();
    credential.mask(&nonce, [&mut masked.info.instance, &mut masked.to_instance]);
    let said = masked.encode(&nonce);
    stream.write_all(&PEER_MAGIC).await?;
    put_message(&mut stream, &said).await?;
    let HelloResponse { welcome: heard, offer, proof } =
        hear_welcome(env, secret, &mut stream, &said).await?;
    let welcome = HandshakeAcceptance::decode(heard.clone()).map(|(mut welcome, nonce)| {
        credential.mask(&nonce, [&mut welcome.info.instance]);
        welcome
    });
    let unknown = || DialError::Stranger(UNKNOWN_ACCEPTOR.to_owned());
    let is_key = matches!(credential, Credential::Key(_));
    if is_key && !heard.is_empty() && !key.verify(ACCEPTOR, &[&said, &heard], &proof) {
        return Err(unknown());
    }
    if let Some(why) = welcome.iter().find_map(|it| hello.info.mismatch(&it.info)) {
        return Err(DialError::Refused(why));
    }
    let is_unexpected = secret.passwords().is_some_and(Passwords::is_required)
        && welcome.iter().any(|it| !is_expected(hello, &it.info, credential));
    let mut stream = if let Some(shown) = offer {
        let talk = encrypted::dialled(secret, stream, shown, [&said, &heard]);
        timeout(env, HANDSHAKE_TIME, talk).await.unwrap_or(Err(DialError::Slow))?
    } else {
        let proof_of_ours = answer(key, [&said, &heard], &proof)?;
        // Do not complete a join request with an acceptor that has not proven that it knows a
        // password or a data directory ID.
        if is_unexpected && hello.to.0 == 0 {
            return Err(unknown());
        }
        put_message(&mut stream, &proof_of_ours).await?;
        stream
    };
    let welcome = welcome.map_err(|error| DialError::Stranger(error.to_string()))?;
    let verdict = take_message(&mut stream).await?;
    match verdict.split_first() {
        Some((1, _)) if is_unexpected => Err(unknown()),
        Some((1, _)) => Ok(DialledConnection { welcome, stream, is_encrypted: offer.is_some() }),
        Some((_, reason)) => Err(DialError::Refused(String::from_utf8_lossy(reason).into_owned())),
        None => Err(DialError::Stranger(
            "the peer neither accepted nor rejected the handshake".to_owned(),
        )),
    }
}

/// Verifies the authentication proof of an acceptor that does not encrypt, and returns our proof.
/// The acceptor's proof covers our encryption offer, which rules out a downgrade attack that
/// removes the offer.
fn answer(
    secret: &Secret,
    said: encrypted::HandshakeTranscript<'_>,
    proof: &[u8],
) -> Result<Vec<u8>, DialError> {
    if let [_, []] = said {
        return Err(DialError::Stranger(String::from_utf8_lossy(proof).into_owned()));
    }
    // Use the secret that matches the acceptor's proof, because the acceptor expects that secret.
    let shared =
        secret.accepted().find(|it| it.verify(ACCEPTOR, &said, proof)).ok_or_else(|| {
            let text =
                "the peer has another cluster secret: compare the secret files of the two nodes";
            DialError::Stranger(text.to_owned())
        })?;
    if secret.cipher().is_some_and(|cipher| cipher.is_required()) {
        let text = "the peer presented no certificate, but this node requires certificates from \
            other members: upgrade the peer";
        return Err(DialError::Stranger(text.to_owned()));
    }
    Ok(shared.prove(DIALLER, &said))
}

/// The accepting node's response to HELLO, the first message of the handshake.
struct HelloResponse {
    welcome: Bytes,
    /// The kind of TLS credential that the acceptor will present, if it offers encryption.
    offer: Option<CredentialKind>,
    /// The acceptor's authentication proof; empty if it offers encryption.
    proof: Bytes,
}

/// Reads the acceptor's response to HELLO. The response is immediate for every kind of connection,
/// so the timeout is short. Otherwise a joining node that has reached another program's port would
/// wait for the whole join timeout.
async fn hear_welcome(
    env: &Env,
    secret: &Secret,
    stream: &mut Box<dyn Stream>,
    said: &[u8],
) -> Result<HelloResponse, DialError> {
    let heard = async {
        let welcome = take_message(stream).await?;
        let nonce = HandshakeAcceptance::decode(welcome.clone()).map(|(_, nonce)| nonce);
        let offer = nonce.ok().and_then(|nonce| nonce.offer(secret, said));
        let proof = if offer.is_some() { Bytes::new() } else { take_message(stream).await? };
        Ok::<_, io::Error>(HelloResponse { welcome, offer, proof })
    };
    match timeout(env, HANDSHAKE_TIME, heard).await {
        Some(Err(error)) if error.kind() != io::ErrorKind::InvalidData => Err(DialError::Io(error)),
        Some(Ok(heard)) => Ok(heard),
        Some(Err(_)) => {
            Err(DialError::Stranger("the server at this address is not a Quorate node".to_owned()))
        }
        None => Err(DialError::Stranger(
            "the server at this address accepts connections but does not respond: is a Quorate \
             node there?"
                .to_owned(),
        )),
    }
}
