//! Verifies the certificate of a client or a member on an incoming connection.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::error::TlsError;
use crate::revoked::RevokedCerts;
use crate::trust::{Chain, Side, TrustStore, check_tls12_signature, check_tls13_signature};

#[derive(Debug)]
pub(crate) struct ClientVerifier {
    usual: Arc<dyn ClientCertVerifier>,
    trust: TrustStore,
    algorithms: WebPkiSupportedAlgorithms,
    pub(crate) revoked: RevokedCerts,
    /// Clients without a certificate are accepted, too.
    pub(crate) is_optional: bool,
}

impl ClientVerifier {
    /// Requires a certificate that a CA in `trust` has signed.
    pub(crate) fn new(provider: &Arc<CryptoProvider>, trust: TrustStore) -> Result<Self, TlsError> {
        let roots = Arc::clone(&trust.roots);
        let usual = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider));
        // Without revocation lists, this fails only if there is no CA.
        let usual = usual.build().map_err(|_| TlsError::NoAuthorities)?;
        let algorithms = provider.signature_verification_algorithms;
        Ok(Self { usual, trust, algorithms, revoked: RevokedCerts::default(), is_optional: false })
    }
}

impl ClientCertVerifier for ClientVerifier {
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

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::version::{TLS12, TLS13};
    use rustls::{ClientConfig, ClientConnection, Connection, ServerConnection};

    use super::*;
    use crate::files::{Clients, Files, provider, read_trust};
    use crate::pair::Pair;
    use crate::pem::read;
    use crate::watched::FileContents;

    fn data(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(name)
    }

    fn pair(name: &str) -> Pair {
        Pair::new(data(&format!("{name}.pem")), data(&format!("{name}.key")))
    }

    fn loaded(name: &str) -> CertifiedKey {
        let pair = pair(name);
        let (certificate, key) = (read(&pair.certificate).unwrap(), read(&pair.key).unwrap());
        pair.load(&certificate, &key, &provider()).unwrap()
    }

    fn shake(client: ClientConfig) -> Result<(), Error> {
        let mut files = Files::new([pair("server")]);
        files.clients = Some(Clients::new(data("plain.pem")));
        let contents = FileContents(files.paths().iter().map(|path| read(path).unwrap()).collect());
        let client = ClientConnection::new(Arc::new(client), "localhost".try_into().unwrap())?;
        let server = ServerConnection::new(files.server(&contents).unwrap())?;
        let (mut from, mut to) = (Connection::from(client), Connection::from(server));
        while from.is_handshaking() || to.is_handshaking() {
            let mut sent = Vec::new();
            assert!(from.write_tls(&mut sent).unwrap() > 0, "both sides wait");
            to.read_tls(&mut sent.as_slice()).unwrap();
            to.process_new_packets()?;
            std::mem::swap(&mut from, &mut to);
        }
        Ok(())
    }

    #[test]
    fn an_x509_v1_client_certificate_is_rejected_with_the_wrong_private_key() {
        let ca = data("authority.pem");
        let roots = read_trust(&ca, &read(&ca).unwrap()).unwrap().roots;
        let wrong = Err(rustls::CertificateError::BadSignature.into());
        for version in [&TLS12, &TLS13] {
            for (owner, expected) in [("version-1", &Ok(())), ("intruder", &wrong)] {
                let shown = CertifiedKey::new(loaded("version-1").cert, loaded(owner).key);
                let client = ClientConfig::builder_with_provider(provider())
                    .with_protocol_versions(&[version])
                    .unwrap()
                    .with_root_certificates(Arc::clone(&roots))
                    .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(shown)));
                assert_eq!(&shake(client), expected, "{version:?} with the key of {owner}");
            }
        }
    }
}
