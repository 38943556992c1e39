//! The certificates that a server sends and accepts, from PEM files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_env::net::Certificate;
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, RootCertStore, ServerConfig};

use crate::error::TlsError;
use crate::user::UserField;
use crate::validity;
use crate::watched::Contents;

/// A certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pair {
    /// The certificate, followed by the intermediate ones up to the authority.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl Pair {
    /// A certificate and its key from these files, both in PEM form.
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { certificate: certificate.into(), key: key.into() }
    }
}

/// The certificates that clients need.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Clients {
    /// The authorities that sign their certificates.
    pub authorities: PathBuf,
    /// Whether clients without a certificate are accepted, too.
    pub optional: bool,
    /// Lists of certificates that were revoked.
    pub revoked: Option<PathBuf>,
    /// The field whose name logs a client in as that user; `None`: certificates log nobody in.
    pub user: Option<UserField>,
}

impl Clients {
    /// Clients need a certificate from one of the authorities in this file.
    pub fn new(authorities: impl Into<PathBuf>) -> Self {
        Self { authorities: authorities.into(), optional: false, revoked: None, user: None }
    }
}

/// The files of a server. While it runs, it checks them and uses their new contents.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Files {
    /// The certificates of the server. It uses the one with the name that the client asks for, or
    /// the first one if none matches.
    pub pairs: Vec<Pair>,
    /// `None`: clients need no certificate.
    pub clients: Option<Clients>,
}

impl Files {
    /// These certificates, for clients that need none themselves.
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
    pub(crate) fn certificates(&self, contents: &Contents) -> Result<Vec<Certificate>, TlsError> {
        // Each certificate is followed by its key.
        let each = self.pairs.iter().zip(contents.0.iter().step_by(2));
        each.filter_map(|(pair, pem)| certificate(&pair.certificate, pem).transpose()).collect()
    }

    /// The server's configuration from `contents`.
    pub(crate) fn server(&self, contents: &Contents) -> Result<Arc<ServerConfig>, TlsError> {
        if self.pairs.is_empty() {
            return Err(TlsError::NoCertificate);
        }
        let provider = provider();
        let mut contents = contents.0.iter().map(Vec::as_slice);
        let mut next = || contents.next().unwrap_or_default();
        let mut keys = Vec::new();
        for pair in &self.pairs {
            keys.push(Arc::new(certified_key(pair, next(), next(), &provider)?));
        }
        let verifier = match &self.clients {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(clients) => {
                let unusable = |path: &Path, reason: String| TlsError::Unusable {
                    path: path.to_owned(),
                    reason,
                };
                let roots = Arc::new(authorities(&clients.authorities, next())?);
                let mut builder =
                    WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
                if let Some(path) = &clients.revoked {
                    let lists = CertificateRevocationListDer::pem_slice_iter(next());
                    let lists: Result<Vec<_>, _> = lists.collect();
                    let lists = lists.map_err(|error| unusable(path, error.to_string()))?;
                    if lists.is_empty() {
                        let what = "revocation list";
                        return Err(TlsError::Missing { path: path.clone(), what });
                    }
                    // If an authority has no list, its certificates count as not revoked.
                    builder = builder.with_crls(lists).allow_unknown_revocation_status();
                }
                if clients.optional {
                    builder = builder.allow_unauthenticated();
                }
                builder
                    .build()
                    .map_err(|error| unusable(&clients.authorities, error.to_string()))?
            }
        };
        let config = ServerConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions();
        let config = config.map_err(|error| TlsError::Unusable {
            path: self.paths().into_iter().next().unwrap_or_default(),
            reason: error.to_string(),
        })?;
        let config = config.with_client_cert_verifier(verifier);
        Ok(Arc::new(config.with_cert_resolver(Arc::new(ByName(keys)))))
    }
}

/// The encryption algorithms. Every build of Quorate has to compile their C code, and that of
/// `ring` compiles by far the fastest.
#[expect(deprecated, reason = "it has no post-quantum key exchange: docs/decisions/0024")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Reads a text file as editors save it: with a byte-order mark, spaces, or the line ends of
/// another system.
#[expect(clippy::disallowed_methods, reason = "it is the operator's file, and no node's data")]
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let bytes =
        std::fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })?;
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes);
    let lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect();
    Ok(lines.join(&b'\n'))
}

/// The certificates in a file. There must be at least one.
fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(TlsError::Missing { path: path.to_owned(), what: "certificate" }),
        Err(error) => Err(TlsError::Unusable { path: path.to_owned(), reason: error.to_string() }),
    }
}

/// Says when the first of the certificates in a file expires. `None` if none of them has a readable
/// date; `rustls` may still accept them.
pub(crate) fn certificate(path: &Path, pem: &[u8]) -> Result<Option<Certificate>, TlsError> {
    let ends = certificates(path, pem)?.iter().filter_map(|one| validity::end(one)).min();
    Ok(ends.map(|expires_s| Certificate { file: path.display().to_string(), expires_s }))
}

/// The authorities in a file.
pub(crate) fn authorities(path: &Path, pem: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path, pem)? {
        roots.add(certificate).map_err(|error| TlsError::Unusable {
            path: path.to_owned(),
            reason: error.to_string(),
        })?;
    }
    Ok(roots)
}

/// A certificate with its key.
pub(crate) fn certified_key(
    pair: &Pair,
    certificate: &[u8],
    key: &[u8],
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let chain = certificates(&pair.certificate, certificate)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| TlsError::Missing {
        path: pair.key.clone(),
        what: "private key without a password",
    })?;
    CertifiedKey::from_der(chain, key, provider).map_err(|error| match error {
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            TlsError::Mismatch { certificate: pair.certificate.clone(), key: pair.key.clone() }
        }
        rustls::Error::InvalidCertificate(error) => {
            let path = pair.certificate.clone();
            TlsError::Unusable { path, reason: format!("{error:?}; it must be of version 3") }
        }
        error => TlsError::Unusable { path: pair.key.clone(), reason: error.to_string() },
    })
}

/// Chooses a certificate by the name that the client asks for.
#[derive(Debug)]
struct ByName(Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        let fits = |key: &&Arc<CertifiedKey>| name.as_ref().is_some_and(|name| is_for(key, name));
        self.0.iter().find(fits).or(self.0.first()).cloned()
    }
}

fn is_for(key: &CertifiedKey, name: &ServerName<'_>) -> bool {
    let certificate = key.end_entity_cert().ok().map(ParsedCertificate::try_from);
    matches!(certificate, Some(Ok(certificate)) if verify_server_name(&certificate, name).is_ok())
}
