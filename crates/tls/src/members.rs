//! Encrypts connections between members. By default, TLS does not authenticate the members: each
//! member proves that it knows the cluster secret, and the proof covers the TLS channel binding.
//! Any key is therefore accepted, and certificates are optional. An operator can additionally
//! require certificates signed by a certificate authority (CA).
//!
//! Without configured certificates, members present raw public keys. Self-signed certificates from
//! `rcgen` would add seven crates, although only the key matters.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_env::cipher::{Cipher, CredentialKind, EncryptedStream, HandshakeFuture};
use quorate_env::net::Certificate;
use quorate_env::{Env, Stream};
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ClientConnection, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{AlwaysResolvesServerRawPublicKeys, ServerConnection, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use crate::error::TlsError;
use crate::files::{certificate, provider, read_trust};
use crate::handshake::{
    ArcMutex, HandshakePhase, HandshakeWorker, TlsSession, locked, shake, shared,
};
use crate::pair::Pair;
use crate::reasons::{explain, failed};
use crate::stream::TlsStream;
use crate::verifier::{ClientVerifier, MemberVerifier};
use crate::watched::{FileContents, Renewal, WatchedFiles};

/// The label of the standard channel binding `tls-exporter`.
const BINDING: &[u8] = b"EXPORTER-Channel-Binding";
/// `rustls` wants a name for each server. This one is neither sent nor checked.
const NAME: &str = "member";

/// The certificate files for TLS between cluster members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberFiles {
    /// The certificate that this member presents on outgoing and incoming connections.
    pub pair: Pair,
    /// The CAs that must have signed the other members' certificates. With `None`, no certificate
    /// is required, which lets you deploy certificates to all members before enforcing them.
    pub authorities: Option<PathBuf>,
}

impl MemberFiles {
    /// Creates a configuration that presents `pair` and does not require certificates from other
    /// members.
    pub fn new(pair: Pair) -> Self {
        Self { pair, authorities: None }
    }

    /// Encrypts connections with these files. A task in `env` watches them.
    ///
    /// # Errors
    /// Returns a [`TlsError`] if a certificate or key file is unreadable or invalid.
    pub fn cipher(self, env: &Env, renewal: Renewal) -> Result<Arc<dyn Cipher>, TlsError> {
        let (members, watched) = MemberCipher::with_files(env, self)?;
        env.tasks.spawn(Box::pin(watched.renew(env.clone(), renewal)));
        Ok(Arc::new(members))
    }
}

/// The configurations for both sides of a handshake.
struct PeerConfigs {
    shows: CredentialKind,
    requires_certificates: bool,
    server: Arc<ServerConfig>,
    /// The client configuration for members that present a raw public key.
    to_key: Arc<ClientConfig>,
    /// The client configuration for members that present a certificate.
    to_certificate: Arc<ClientConfig>,
    certificates: Vec<Certificate>,
}

/// Encrypts the links between members. Clones share the same key or certificate.
#[derive(Clone)]
pub struct MemberCipher {
    roles: ArcMutex<Arc<PeerConfigs>>,
    /// A separate worker from the one for client handshakes, where thousands may be queued.
    handshakes: HandshakeWorker,
}

impl std::fmt::Debug for MemberCipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemberCipher")
    }
}

impl MemberCipher {
    /// Generates a new key to present to other members. The key exists only in memory.
    ///
    /// # Errors
    /// Fails if the system's random number generator is unavailable.
    pub fn new(env: &Env) -> io::Result<Self> {
        let roles = Arc::new(with_new_key().map_err(failed)?);
        Ok(Self::with_roles(env, shared(roles)))
    }

    /// Loads the certificate to present to other members from `files`. Run [`WatchedFiles::renew`]
    /// to reload the files when they change.
    ///
    /// # Errors
    /// Fails if a certificate or key file is unreadable or invalid.
    pub fn with_files(env: &Env, files: MemberFiles) -> Result<(Self, WatchedFiles), TlsError> {
        let MemberFiles { pair: Pair { certificate, key }, authorities } = files.clone();
        let paths = [certificate, key].into_iter().chain(authorities).collect();
        let make = move |contents: &FileContents| with_certificate(&files, contents).map(Arc::new);
        let (roles, watched) = WatchedFiles::new(paths, make)?;
        Ok((Self::with_roles(env, roles), watched))
    }

    fn with_roles(env: &Env, roles: ArcMutex<Arc<PeerConfigs>>) -> Self {
        Self { roles, handshakes: HandshakeWorker::new(env.tasks.lane("tls-members")) }
    }

    fn roles(&self) -> Arc<PeerConfigs> {
        Arc::clone(&locked(&self.roles))
    }
}

impl Cipher for MemberCipher {
    fn shows(&self) -> CredentialKind {
        self.roles().shows
    }

    fn is_required(&self) -> bool {
        self.roles().requires_certificates
    }

    fn dialled(&self, stream: Box<dyn Stream>, shown: CredentialKind) -> HandshakeFuture {
        let (roles, handshakes) = (self.roles(), self.handshakes.clone());
        Box::pin(async move {
            let config = match shown {
                CredentialKind::Key if roles.requires_certificates => {
                    let text = "this node requires a certificate, but the other node has none";
                    return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                }
                CredentialKind::Key => Arc::clone(&roles.to_key),
                CredentialKind::Certificate => Arc::clone(&roles.to_certificate),
            };
            let name = ServerName::try_from(NAME).map_err(io::Error::other)?;
            // Creating the connection generates keys, so run it on the worker instead of the event
            // loop.
            let tls =
                handshakes.run(HandshakePhase::First, || ClientConnection::new(config, name)).await;
            encrypted(shake(&handshakes, stream, tls.map_err(failed)?).await?)
        })
    }

    fn accepted(&self, stream: Box<dyn Stream>) -> HandshakeFuture {
        let (config, handshakes) = (Arc::clone(&self.roles().server), self.handshakes.clone());
        Box::pin(async move {
            let tls = ServerConnection::new(config).map_err(failed)?;
            encrypted(shake(&handshakes, stream, tls).await?)
        })
    }

    fn certificates(&self) -> Vec<Certificate> {
        self.roles().certificates.clone()
    }
}

fn encrypted((tls, wire): TlsSession) -> io::Result<EncryptedStream> {
    let binding = tls.export_keying_material([0; 32], BINDING, None).map_err(failed)?;
    Ok(EncryptedStream { stream: Box::new(TlsStream::new(tls, wire)), binding })
}

fn with_new_key() -> Result<PeerConfigs, rustls::Error> {
    let provider = provider();
    let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new())
        .map_err(|_| rustls::Error::FailedToGetRandomBytes)?;
    let key = PrivatePkcs8KeyDer::from(pkcs8.as_ref().to_vec());
    let key = provider.key_provider.load_private_key(key.into())?;
    let public = key.public_key().ok_or(rustls::Error::FailedToGetRandomBytes)?;
    let shown = CertifiedKey::new(vec![CertificateDer::from(public.to_vec())], key);
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(Arc::new(shown))));
    Ok(PeerConfigs {
        shows: CredentialKind::Key,
        requires_certificates: false,
        server: Arc::new(without_sessions(server)),
        to_key: client(&provider, MemberVerifier::with_key(&provider), None)?,
        to_certificate: client(&provider, MemberVerifier::with_certificate(&provider, None), None)?,
        certificates: Vec::new(),
    })
}

fn with_certificate(files: &MemberFiles, contents: &FileContents) -> Result<PeerConfigs, TlsError> {
    let provider = provider();
    let mut contents = contents.0.iter().map(Vec::as_slice);
    let mut next = || contents.next().unwrap_or_default();
    let (pem, key) = (next(), next());
    let own = Arc::new(files.pair.load(pem, key, &provider)?);
    let required = match &files.authorities {
        Some(path) => Some(read_trust(path, next())?),
        None => None,
    };
    let certificates = certificate(&files.pair.certificate, pem)?.into_iter().collect();
    let unusable = |error| TlsError::unusable(&files.pair.certificate, explain(&error));
    let verifier = match &required {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(trust) => Arc::new(ClientVerifier::new(&provider, trust.clone())?),
    };
    let server = server(&provider, Arc::clone(&own), verifier).map_err(unusable)?;
    let to = |member| client(&provider, member, Some(Arc::clone(&own))).map_err(unusable);
    Ok(PeerConfigs {
        shows: CredentialKind::Certificate,
        requires_certificates: required.is_some(),
        server,
        to_key: to(MemberVerifier::with_key(&provider))?,
        to_certificate: to(MemberVerifier::with_certificate(&provider, required))?,
        certificates,
    })
}

fn server(
    provider: &Arc<CryptoProvider>,
    own: Arc<CertifiedKey>,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let config = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    Ok(Arc::new(without_sessions(config)))
}

/// Disables session tickets. Links between members last for days, so resumption gains nothing.
fn without_sessions(mut config: ServerConfig) -> ServerConfig {
    config.send_tls13_tickets = 0;
    config
}

fn client(
    provider: &Arc<CryptoProvider>,
    member: MemberVerifier,
    own: Option<Arc<CertifiedKey>>,
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let member: Arc<dyn ServerCertVerifier> = Arc::new(member);
    let config = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(member);
    let mut config = match own {
        None => config.with_no_client_auth(),
        Some(own) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
    };
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(Arc::new(config))
}
