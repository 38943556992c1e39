//! Verifies the key or certificate of another member on an outgoing connection.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{DigitallySignedStruct, Error, PeerIncompatible, SignatureScheme};

use crate::trust::{Chain, Trust, check_tls13_signature};

#[derive(Debug)]
enum Shows {
    /// Any raw public key.
    Key,
    /// Any certificate, or one that these CAs have signed. Its names are ignored, because
    /// members may move to other addresses.
    Certificate(Option<Trust>),
}

/// A verifier for another member's credential. The member must always own the matching private key.
#[derive(Debug)]
pub(crate) struct Member {
    shows: Shows,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Member {
    pub(crate) fn with_key(provider: &CryptoProvider) -> Self {
        Self { shows: Shows::Key, algorithms: provider.signature_verification_algorithms }
    }

    pub(crate) fn with_certificate(provider: &CryptoProvider, signed_by: Option<Trust>) -> Self {
        let algorithms = provider.signature_verification_algorithms;
        Self { shows: Shows::Certificate(signed_by), algorithms }
    }
}

impl ServerCertVerifier for Member {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Shows::Certificate(Some(trust)) = &self.shows {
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
            Shows::Key => {
                let key = SubjectPublicKeyInfoDer::from(shown.as_ref());
                verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
            }
            Shows::Certificate(_) => {
                check_tls13_signature(message, shown, signature, &self.algorithms)
            }
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        matches!(self.shows, Shows::Key)
    }
}
