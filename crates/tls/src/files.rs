//! Builds a server's TLS configuration from PEM files: its own certificates, and the CAs and
//! revocation lists for client certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_env::net::{Certificate, is_named};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};

use crate::error::TlsError;
use crate::pair::Pair;
use crate::reasons::explain;
use crate::revoked::RevokedCerts;
use crate::trust::TrustStore;
use crate::user::UserField;
use crate::watched::FileContents;
use crate::x509::CertFields;
use crate::{names, pem, verifier};

/// The configuration for verifying client certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Clients {
    /// The file with the CAs that sign client certificates.
    pub authorities: PathBuf,
    /// Whether clients without a certificate are accepted, too.
    pub optional: bool,
    /// The file with certificate revocation lists (CRLs).
    pub revoked: Option<PathBuf>,
    /// The certificate field that contains the client's user name. With `None`, a certificate does
    /// not log the client in.
    pub user: Option<UserField>,
}

impl Clients {
    /// Clients need a certificate from one of the CAs in this file.
    pub fn new(authorities: impl Into<PathBuf>) -> Self {
        Self { authorities: authorities.into(), optional: false, revoked: None, user: None }
    }
}

/// A server's certificate files. A running server reloads the files when they change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Files {
    /// The certificates of the server. It uses the one with the name that the client asks for, or
    /// the first one if none matches.
    pub pairs: Vec<Pair>,
    /// How client certificates are verified, or `None` if clients need no certificate.
    pub clients: Option<Clients>,
}

impl Files {
    /// Creates a configuration with these server certificates that does not require client
    /// certificates.
    pub fn new(pairs: impl IntoIterator<Item = Pair>) -> Self {
        Self { pairs: pairs.into_iter().collect(), clients: None }
    }

    /// All files, in the order in which [`Files::server`] expects their contents.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        let pairs = self.pairs.iter().flat_map(|pair| [&pair.certificate, &pair.key]);
        let clients = self.clients.iter();
        let clients = clients.flat_map(|clients| {
            std::iter::once(&clients.authorities).chain(clients.revoked.as_ref())
        });
        pairs.chain(clients).cloned().collect()
    }

    /// The certificates in `contents`.
    pub(crate) fn certificates(
        &self,
        contents: &FileContents,
    ) -> Result<Vec<Certificate>, TlsError> {
        // Each certificate is followed by its key.
        let each = self.pairs.iter().zip(contents.0.iter().step_by(2));
        each.filter_map(|(pair, pem)| certificate(&pair.certificate, pem).transpose()).collect()
    }

    /// The server's configuration from `contents`.
    pub(crate) fn server(&self, contents: &FileContents) -> Result<Arc<ServerConfig>, TlsError> {
        if self.pairs.is_empty() {
            return Err(TlsError::NoCertificate);
        }
        let provider = provider();
        let mut contents = contents.0.iter().map(Vec::as_slice);
        let mut next = || contents.next().unwrap_or_default();
        let mut keys = Vec::new();
        for pair in &self.pairs {
            let key = pair.load(next(), next(), &provider)?;
            keys.push((key.cert.first().map(names::hosts).unwrap_or_default(), Arc::new(key)));
        }
        let verifier = match &self.clients {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(clients) => {
                let text = next();
                let trust = read_trust(&clients.authorities, text)?;
                let mut verifier = verifier::ClientVerifier::new(&provider, trust.clone())?;
                if let Some(path) = &clients.revoked {
                    verifier.revoked = RevokedCerts::read(path, next(), &trust)?;
                    verifier.revoked.distrust(&certificates(&clients.authorities, text)?, &trust);
                }
                verifier.is_optional = clients.optional;
                Arc::new(verifier)
            }
        };
        let config = ServerConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions();
        let config = config.map_err(|error| TlsError::Unusable {
            path: self.paths().into_iter().next().unwrap_or_default(),
            reason: explain(&error),
        })?;
        let config = config.with_client_cert_verifier(verifier);
        let mut config = config.with_cert_resolver(Arc::new(SniResolver(keys)));
        config.alpn_protocols = APPLICATION_PROTOCOLS.map(|name| name.as_bytes().to_vec()).into();
        Ok(Arc::new(config))
    }
}

/// The ALPN protocols, in order of preference. gRPC clients require `h2`. Browsers and curl offer
/// it too, but the HTTP API is served only over HTTP/1.
const APPLICATION_PROTOCOLS: [&str; 3] = ["http/1.1", "http/1.0", "h2"];

/// Returns the cryptography provider. Every build of Quorate must compile the provider's C code,
/// and `ring` compiles by far the fastest.
#[expect(deprecated, reason = "it has no post-quantum key exchange: docs/design/security.md")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The certificates in a file. There must be at least one.
fn certificates(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::all(path, text, "certificate")
}

/// Reads the host names of the certificate in a file, and the earliest expiry time in its chain.
/// Returns `None` if no certificate has a readable date, although `rustls` may still accept the
/// chain.
pub(crate) fn certificate(path: &Path, text: &[u8]) -> Result<Option<Certificate>, TlsError> {
    let chain = certificates(path, text)?;
    let names = chain.first().map(names::hosts).unwrap_or_default();
    let ends = chain.iter().filter_map(|one| Some(CertFields::parse(one)?.expires_s)).min();
    Ok(ends.map(|expires_s| Certificate { file: path.display().to_string(), expires_s, names }))
}

/// The CAs in a file.
pub(crate) fn read_trust(path: &Path, text: &[u8]) -> Result<TrustStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for (certificate, nth) in certificates(path, text)?.into_iter().zip(1..) {
        roots.add(certificate).map_err(|_| {
            TlsError::unusable(path, format!("certificate {nth} is damaged; obtain a new copy"))
        })?;
    }
    Ok(trusting(roots))
}

/// Trusts these CAs.
pub(crate) fn trusting(roots: RootCertStore) -> TrustStore {
    TrustStore {
        roots: Arc::new(roots),
        algorithms: provider().signature_verification_algorithms.all,
    }
}

/// Selects a certificate by the host name that the client requests. Each certificate is stored with
/// its names.
#[derive(Debug)]
struct SniResolver(Vec<(Vec<String>, Arc<CertifiedKey>)>);

impl ResolvesServerCert for SniResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let fits = |name: &String| hello.server_name().is_some_and(|host| is_named(name, host));
        let found = self.0.iter().find(|(names, _)| names.iter().any(fits));
        found.or(self.0.first()).map(|(_, key)| Arc::clone(key))
    }
}
