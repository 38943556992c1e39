//! Loads a certificate chain and its private key, and checks that they match.

use std::path::PathBuf;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;

use crate::error::TlsError;
use crate::pem;
use crate::reasons::{KEYS, explain};
use crate::x509::CertFields;

/// A certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pair {
    /// The file with the certificate, followed by the intermediate certificates up to the CA.
    pub certificate: PathBuf,
    /// The file with the certificate's private key.
    pub key: PathBuf,
}

impl Pair {
    /// A certificate and its key from these files, both in PEM form.
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { certificate: certificate.into(), key: key.into() }
    }

    /// Makes the pair from the contents of its two files.
    pub(crate) fn load(
        &self,
        certificate: &[u8],
        key: &[u8],
        provider: &CryptoProvider,
    ) -> Result<CertifiedKey, TlsError> {
        let chain: Vec<CertificateDer<'_>> =
            pem::all(&self.certificate, certificate, "certificate")?;
        let key = pem::all::<PrivateKeyDer<'_>>(&self.key, key, pem::KEY)?.swap_remove(0);
        let key = provider.key_provider.load_private_key(key).map_err(|_| {
            let reason = format!("the key type is not supported; generate a key with {KEYS}");
            TlsError::unusable(&self.key, reason)
        })?;
        let mut place = None;
        for (at, der) in chain.iter().enumerate() {
            let public = match (CertFields::of_version_1(der), ParsedCertificate::try_from(der)) {
                (Some(fields), _) => fields.whole_key.to_vec(),
                (None, Ok(parsed)) => parsed.subject_public_key_info().to_vec(),
                // Ignore an unparsable intermediate certificate, because only clients read those.
                (None, Err(_)) if at > 0 => continue,
                (None, Err(error)) => {
                    return Err(TlsError::unusable(&self.certificate, explain(&error)));
                }
            };
            if key.public_key().is_some_and(|own| *own == *public) {
                place = Some(at);
                break;
            }
        }
        match place {
            Some(0) => Ok(CertifiedKey::new(chain, key)),
            Some(_) => Err(TlsError::unusable(
                &self.certificate,
                "the certificate that matches the private key must come first, followed by the CA \
                 certificates",
            )),
            None => {
                let Self { certificate, key } = self.clone();
                Err(TlsError::Mismatch { certificate, key })
            }
        }
    }
}
