//! Verifies that a certificate was signed by a trusted CA.
//!
//! `rustls` follows the rules of the public web PKI, and rejects two kinds of certificates that
//! openssl creates by default and that Redis and its clients accept: version 1 certificates, and
//! certificates marked as a CA, as self-signed certificates are. This module verifies those two
//! kinds. A trusted CA must have signed them directly, so there is no chain to build. `rustls`
//! verifies all other certificates.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore};

use crate::der::{OID, SEQUENCE, element, elements};
use crate::reasons::{NEEDS_VERSION_3, UNSUPPORTED_SIGNATURE, refusal};
use crate::x509::{self, Algorithms, CertFields, EXTENDED_KEY_USAGE, NAME_CONSTRAINTS};

/// The side of a connection that shows a certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Server,
    Client,
}

impl Side {
    /// `serverAuth` or `clientAuth`.
    fn purpose(self) -> [u8; 8] {
        let last = match self {
            Self::Server => 1,
            Self::Client => 2,
        };
        [0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, last]
    }
}

/// CAs that are trusted.
#[derive(Clone, Debug)]
pub(crate) struct TrustStore {
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) algorithms: Algorithms<'static>,
}

/// The certificates that the peer has presented, and the time at which to verify them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chain<'a> {
    pub(crate) own: &'a CertificateDer<'a>,
    pub(crate) intermediates: &'a [CertificateDer<'a>],
    pub(crate) now: UnixTime,
}

impl TrustStore {
    /// Checks the certificate of a server, without its names.
    pub(crate) fn check_server(&self, chain: Chain<'_>) -> Result<(), Error> {
        self.check(chain, Side::Server, || {
            verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(chain.own)?,
                &self.roots,
                chain.intermediates,
                chain.now,
                self.algorithms,
            )
        })
    }

    /// Checks certificates of version 1 and those marked as a CA; `usual` checks all others.
    pub(crate) fn check(
        &self,
        chain: Chain<'_>,
        side: Side,
        usual: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let fields = CertFields::parse(chain.own);
        let Some(fields) = fields.filter(|it| it.is_version_1 || it.is_ca()) else {
            return usual();
        };
        if !fields.is_version_1 {
            // This refuses extensions that are repeated, or are critical and unknown.
            ParsedCertificate::try_from(chain.own)?;
        }
        let has_issuer = |der| CertFields::parse(der).is_some_and(|it| it.subject == fields.issuer);
        match self.check_signed_directly(&fields) {
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer))
                if chain.intermediates.iter().map(AsRef::as_ref).any(has_issuer) =>
            {
                return Err(refusal(NEEDS_VERSION_3));
            }
            outcome => outcome?,
        }
        check_time(&fields, chain.now)?;
        check_purpose(&fields, side)
    }

    /// Checks that one of the CAs has signed the certificate itself, and that neither of
    /// the two is limited to certain names: only `rustls` checks such limits.
    pub(crate) fn check_signed_directly(&self, fields: &CertFields<'_>) -> Result<(), Error> {
        let issuers = || self.roots.roots.iter().filter(|root| *root.subject == *fields.issuer);
        let is_limited = fields.extensions.get(NAME_CONSTRAINTS).is_some()
            || issuers().any(|root| root.name_constraints.is_some());
        if is_limited {
            return Err(refusal(NEEDS_VERSION_3));
        }
        fields.signed.verify(issuers().map(|root| &*root.subject_public_key_info), self.algorithms)
    }
}

fn check_time(fields: &CertFields<'_>, time: UnixTime) -> Result<(), Error> {
    let at = |seconds: i64| {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
    };
    let (not_before, not_after) = (at(fields.begins_s), at(fields.expires_s));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }
    Ok(())
}

/// Checks the extended key usage. A certificate without that extension is valid for any purpose.
fn check_purpose(fields: &CertFields<'_>, side: Side) -> Result<(), Error> {
    let Some(value) = fields.extensions.get(EXTENDED_KEY_USAGE) else { return Ok(()) };
    let purposes = element(value, SEQUENCE).and_then(|(all, _)| elements(all, OID));
    if purposes.is_some_and(|all| all.contains(&side.purpose().as_slice())) {
        return Ok(());
    }
    Err(CertificateError::InvalidPurpose.into())
}

/// Checks that the peer in a TLS 1.2 handshake owns the key of its certificate.
pub(crate) fn check_tls12_signature(
    message: &[u8],
    shown: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(fields) = CertFields::of_version_1(shown) else {
        return verify_tls12_signature(message, shown, signature, algorithms);
    };
    let fitting = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signature.scheme);
    let (_, fitting) = fitting.ok_or_else(|| refusal(UNSUPPORTED_SIGNATURE))?;
    x509::verify(fields.key, fitting, message, signature.signature())?;
    Ok(HandshakeSignatureValid::assertion())
}

/// Checks that the peer in a TLS 1.3 handshake owns the key of its certificate.
pub(crate) fn check_tls13_signature(
    message: &[u8],
    shown: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    match CertFields::of_version_1(shown) {
        None => verify_tls13_signature(message, shown, signature, algorithms),
        Some(CertFields { whole_key, .. }) => {
            verify_tls13_signature_with_raw_key(message, &whole_key.into(), signature, algorithms)
        }
    }
}
