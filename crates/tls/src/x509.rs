//! Parses X.509 certificates (RFC 5280) to obtain the fields that `rustls` does not expose or
//! cannot read.
//!
//! ```text
//! signed       30 { 30 body, 30 algorithm, 03 signature }
//! certificate  [a0 version] 02 serial, 30 algorithm, 30 issuer, 30 validity, 30 subject, 30 key,
//!              [81] [82] [a3 { 30 extensions }]
//! extension    30 { 06 name, [01 critical], 04 value }
//! key          30 { 30 algorithm, 03 bytes }
//! ```

use rustls::pki_types::SignatureVerificationAlgorithm;
use rustls::{CertificateError, Error};

use crate::der::{
    BOOLEAN, INTEGER, OCTET_STRING, OID, SEQUENCE, after_optional, bits, element, elements, whole,
};
use crate::reasons::{UNSUPPORTED_SIGNATURE, refusal};
use crate::validity;

const VERSION: u8 = 0xa0;
const UNIQUE_IDS: [u8; 2] = [0x81, 0x82];
const EXTENSIONS: u8 = 0xa3;

/// The object identifier (OID) of an extension.
pub(crate) type ExtensionId = [u8; 3];
pub(crate) const ALTERNATIVE_NAMES: ExtensionId = [0x55, 0x1d, 17];
const BASIC_CONSTRAINTS: ExtensionId = [0x55, 0x1d, 19];
pub(crate) const CERTIFICATE_ISSUER: ExtensionId = [0x55, 0x1d, 29];
pub(crate) const NAME_CONSTRAINTS: ExtensionId = [0x55, 0x1d, 30];
pub(crate) const EXTENDED_KEY_USAGE: ExtensionId = [0x55, 0x1d, 37];

/// The supported signature verification algorithms.
pub(crate) type Algorithms<'a> = &'a [&'static dyn SignatureVerificationAlgorithm];

/// A certificate or a revocation list, with its signature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SignedData<'a> {
    /// The fields that are signed.
    pub(crate) body: &'a [u8],
    /// The signed fields, including their DER tag and length.
    message: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> SignedData<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let (all, []) = element(der, SEQUENCE)? else { return None };
        let (message, rest) = whole(all, SEQUENCE)?;
        let (algorithm, rest) = element(rest, SEQUENCE)?;
        let (signature, []) = bits(rest)? else { return None };
        Some(Self { body: element(message, SEQUENCE)?.0, message, algorithm, signature })
    }

    /// Checks that the signature was made with one of `keys`. There can be several, because CAs may
    /// share a name. If `keys` is empty, the issuer is reported as unknown.
    pub(crate) fn verify(
        &self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        algorithms: Algorithms<'_>,
    ) -> Result<(), Error> {
        let fitting = algorithms.iter().filter(|it| *it.signature_alg_id() == *self.algorithm);
        let fitting: Vec<_> = fitting.copied().collect();
        let mut outcome = Err(CertificateError::UnknownIssuer.into());
        for key in keys {
            outcome =
                outcome.or_else(|_| verify(key.as_ref(), &fitting, self.message, self.signature));
        }
        outcome
    }
}

/// Checks a signature with the one of `algorithms` that is for this kind of `key`.
pub(crate) fn verify(
    key: &[u8],
    algorithms: Algorithms<'_>,
    message: &[u8],
    signature: &[u8],
) -> Result<(), Error> {
    let (kind, rest) = element(key, SEQUENCE).ok_or(CertificateError::BadEncoding)?;
    let (key, _) = bits(rest).ok_or(CertificateError::BadEncoding)?;
    let algorithm = algorithms.iter().find(|it| *it.public_key_alg_id() == *kind);
    let algorithm = algorithm.ok_or_else(|| refusal(UNSUPPORTED_SIGNATURE))?;
    let checked = algorithm.verify_signature(key, message, signature);
    checked.map_err(|_| CertificateError::BadSignature.into())
}

/// Names and values of extensions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extensions<'a>(Vec<(&'a [u8], &'a [u8])>);

impl<'a> Extensions<'a> {
    /// `der` is a sequence of extensions, or empty.
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        if der.is_empty() {
            return Some(Self::default());
        }
        let one = |extension| {
            let (name, rest) = element(extension, OID)?;
            Some((name, element(after_optional(rest, BOOLEAN), OCTET_STRING)?.0))
        };
        let all = elements(element(der, SEQUENCE)?.0, SEQUENCE)?;
        all.into_iter().map(one).collect::<Option<_>>().map(Self)
    }

    pub(crate) fn get(&self, name: ExtensionId) -> Option<&'a [u8]> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
    }
}

/// A certificate. Nothing in it is verified.
#[derive(Clone, Debug)]
pub(crate) struct CertFields<'a> {
    pub(crate) signed: SignedData<'a>,
    /// True for a version 1 certificate, which has no extensions. `openssl x509 -req` creates these
    /// unless extensions are specified.
    pub(crate) is_version_1: bool,
    pub(crate) serial: &'a [u8],
    pub(crate) issuer: &'a [u8],
    /// The start of the validity period, in Unix seconds.
    pub(crate) begins_s: i64,
    pub(crate) expires_s: i64,
    pub(crate) subject: &'a [u8],
    /// The public key and its algorithm.
    pub(crate) key: &'a [u8],
    /// The same bytes as `key`, including their DER tag and length.
    pub(crate) whole_key: &'a [u8],
    pub(crate) extensions: Extensions<'a>,
}

impl<'a> CertFields<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let signed = SignedData::parse(der)?;
        let is_version_1 = element(signed.body, VERSION).is_none();
        let (serial, rest) = element(after_optional(signed.body, VERSION), INTEGER)?;
        let (algorithm, rest) = element(rest, SEQUENCE)?;
        let (issuer, rest) = element(rest, SEQUENCE)?;
        let (period, rest) = element(rest, SEQUENCE)?;
        let (subject, rest) = element(rest, SEQUENCE)?;
        let (whole_key, rest) = whole(rest, SEQUENCE)?;
        if algorithm != signed.algorithm || is_version_1 && !rest.is_empty() {
            return None;
        }
        let extensions = match UNIQUE_IDS.into_iter().fold(rest, after_optional) {
            [] => Extensions::default(),
            rest => Extensions::parse(element(rest, EXTENSIONS)?.0)?,
        };
        let (begins_s, end) = validity::time(period)?;
        Some(Self {
            signed,
            is_version_1,
            serial,
            issuer,
            begins_s,
            expires_s: validity::time(end)?.0,
            subject,
            key: element(whole_key, SEQUENCE)?.0,
            whole_key,
            extensions,
        })
    }

    /// The fields of `der` if it is of version 1, which `rustls` does not read.
    pub(crate) fn of_version_1(der: &'a [u8]) -> Option<Self> {
        Self::parse(der).filter(|fields| fields.is_version_1)
    }

    /// Returns true if the certificate may sign others. `openssl req -x509` sets this on every
    /// certificate.
    pub(crate) fn is_ca(&self) -> bool {
        let constraints = self.extensions.get(BASIC_CONSTRAINTS);
        let flag = constraints.and_then(|value| element(element(value, SEQUENCE)?.0, BOOLEAN));
        flag.is_some_and(|(flag, _)| flag != [0])
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;

    use super::*;
    use crate::files::provider;

    #[test]
    fn a_certificate_that_was_changed_is_unreadable_or_has_a_wrong_signature() {
        let pem = include_bytes!("../tests/data/self-signed.pem");
        let good = CertificateDer::from_pem_slice(pem).unwrap().to_vec();
        let key = CertFields::parse(&good).unwrap().key;
        let algorithms = provider().signature_verification_algorithms.all;
        let passes = |der: &[u8]| {
            CertFields::parse(der).is_some_and(|it| it.signed.verify([key], algorithms).is_ok())
        };
        assert!(passes(&good));
        for at in 0..good.len() {
            assert!(!passes(&good[..at]), "cut at {at}");
            let mut changed = good.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(!passes(&changed), "changed at {at}");
        }
    }
}
