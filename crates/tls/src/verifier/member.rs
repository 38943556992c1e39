//! Verifies the key or certificate of another member on an outgoing connection.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{DigitallySignedStruct, Error, PeerIncompatible, SignatureScheme};

use crate::trust::{Chain, TrustStore, check_tls13_signature};

#[derive(Debug)]
enum Credential {
    /// Any raw public key.
    Key,
    /// Any certificate, or one that these CAs have signed. Its names are ignored, because
    /// members may move to other addresses.
    Certificate(Option<TrustStore>),
}

/// A verifier for another member's credential. The member must always own the matching private key.
#[derive(Debug)]
pub(crate) struct MemberVerifier {
    shows: Credential,
    algorithms: WebPkiSupportedAlgorithms,
}

impl MemberVerifier {
    pub(crate) fn with_key(provider: &CryptoProvider) -> Self {
        Self { shows: Credential::Key, algorithms: provider.signature_verification_algorithms }
    }

    pub(crate) fn with_certificate(
        provider: &CryptoProvider,
        signed_by: Option<TrustStore>,
    ) -> Self {
        let algorithms = provider.signature_verification_algorithms;
        Self { shows: Credential::Certificate(signed_by), algorithms }
    }
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Credential::Certificate(Some(trust)) = &self.shows {
            trust.check_server(Chain { own: shown, intermediates, now })?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.shows {
            Credential::Key => {
                let key = SubjectPublicKeyInfoDer::from(shown.as_ref());
                verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
            }
            Credential::Certificate(_) => {
                check_tls13_signature(message, shown, signature, &self.algorithms)
            }
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        matches!(self.shows, Credential::Key)
    }
}
