//! How the side that accepts a connection checks the certificate of a client or a member.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::error::TlsError;
use crate::revoked::Revoked;
use crate::trust::{Chain, Side, Trust, check_tls12_signature, check_tls13_signature};

/// See the top of this file.
#[derive(Debug)]
pub(crate) struct Client {
    usual: Arc<dyn ClientCertVerifier>,
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
    pub(crate) revoked: Revoked,
    /// Clients without a certificate are accepted, too.
    pub(crate) is_optional: bool,
}

impl Client {
    /// Requires a certificate that an authority in `trust` has signed.
    pub(crate) fn new(provider: &Arc<CryptoProvider>, trust: Trust) -> Result<Self, TlsError> {
        let roots = Arc::clone(&trust.roots);
        let usual = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider));
        // Without revocation lists, this fails only if there is no authority.
        let usual = usual.build().map_err(|_| TlsError::NoAuthorities)?;
        let algorithms = provider.signature_verification_algorithms;
        Ok(Self { usual, trust, algorithms, revoked: Revoked::default(), is_optional: false })
    }
}

impl ClientCertVerifier for Client {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.usual.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let chain = Chain { own, intermediates, now };
        let usual = || self.usual.verify_client_cert(own, intermediates, now).map(|_| ());
        self.trust.check(chain, Side::Client, usual)?;
        self.revoked.check(chain)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_tls12_signature(message, shown, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_tls13_signature(message, shown, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
