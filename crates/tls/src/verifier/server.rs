//! Verifies a server's certificate and host name when a client, such as a CLI command, connects.

use quorate_env::net::is_named;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use crate::names;
use crate::reasons::{OTHER_NAME, refusal};
use crate::trust::{Chain, TrustStore, check_tls12_signature, check_tls13_signature};
use crate::x509::CertFields;

/// How many names of a certificate an error lists.
const NAMES_SHOWN: usize = 5;

#[derive(Clone, Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trust: TrustStore,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    /// An alternative name that is accepted in place of the name that the handshake requests.
    pub(crate) second_name: Option<ServerName<'static>>,
}

impl ServerVerifier {
    fn has_name(&self, certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
        // A common name would bypass a CA's name constraints. So accept one only if a trusted CA
        // signed the certificate directly, and neither of the two has name constraints.
        let is_common = |fields: CertFields<'_>| {
            names::common(&fields).is_some_and(|common| is_named(common, &name.to_str()))
                && self.trust.check_signed_directly(&fields).is_ok()
        };
        names::is_alternative(certificate, name)
            || CertFields::parse(certificate).is_some_and(is_common)
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.check_server(Chain { own, intermediates, now })?;
        if std::iter::once(name).chain(&self.second_name).any(|name| self.has_name(own, name)) {
            return Ok(ServerCertVerified::assertion());
        }
        let (name, mut hosts) = (name.to_str(), names::hosts(own));
        hosts.truncate(NAMES_SHOWN);
        let has = if hosts.is_empty() || hosts.iter().any(|host| is_named(host, &name)) {
            ": the certificate has no host name in subjectAltName".to_owned()
        } else {
            format!(", but for {}", hosts.join(", ").escape_debug())
        };
        Err(refusal(format!("{OTHER_NAME} {name}{has}")))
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
