//! Checks certificates against revocation lists (CRLs). A certificate is revoked if any list
//! contains it. `rustls` would consult only the first list of each CA, and cannot read version 1
//! lists, which openssl creates by default.
//!
//! ```text
//! list   [02 version] 30 algorithm, 30 issuer, time, [time], [30 entries], [a0 extensions]
//! entry  30 { 02 serial, time, [30 extensions] }
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use rustls::{CertificateError, Error};

use crate::der::{INTEGER, SEQUENCE, after_optional, element, elements};
use crate::error::TlsError;
use crate::pem;
use crate::trust::{Chain, TrustStore};
use crate::validity;
use crate::x509::{Algorithms, CERTIFICATE_ISSUER, CertFields, Extensions, SignedData};

/// The tag of the extensions of a list.
const EXTENSIONS: u8 = 0xa0;

/// The certificates that the revocation lists revoke.
#[derive(Debug, Default)]
pub(crate) struct RevokedCerts {
    /// The serial numbers of revoked certificates, by the name of their CA.
    serials: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
    /// The names and keys of trusted CAs that are revoked themselves.
    revoked_cas: BTreeSet<(Vec<u8>, Vec<u8>)>,
    algorithms: Algorithms<'static>,
}

impl RevokedCerts {
    /// Reads all lists in the file. A list from a CA in `trust` must have that CA's signature.
    /// Lists from intermediate CAs can't be verified here, and are accepted because the operator
    /// has supplied them.
    pub(crate) fn read(path: &Path, text: &[u8], trust: &TrustStore) -> Result<Self, TlsError> {
        let mut revoked = Self::default();
        let lists = pem::all::<CertificateRevocationListDer<'_>>(path, text, "revocation list")?;
        for (der, nth) in lists.iter().zip(1..) {
            let unusable = |why| TlsError::unusable(path, format!("revocation list {nth} {why}"));
            let list = RevocationList::parse(der)
                .ok_or_else(|| unusable("is damaged; obtain a new copy"))?;
            list.check(trust).map_err(unusable)?;
            let serials = list.entries.iter().map(|(serial, _)| serial.to_vec());
            revoked.serials.entry(list.issuer.to_vec()).or_default().extend(serials);
        }
        Ok(revoked)
    }

    /// Records which of the `trusted` CAs are revoked. The CA file often contains intermediate CAs,
    /// which a client need not present.
    pub(crate) fn distrust(&mut self, trusted: &[CertificateDer<'_>], trust: &TrustStore) {
        self.algorithms = trust.algorithms;
        let all = trusted.iter().filter_map(|der| CertFields::parse(der));
        // Skip root CAs, because a root CA may have the same serial number as a revoked certificate
        // that it has signed.
        let mut left: Vec<_> = all.filter(|it| it.subject != it.issuer).collect();
        while let Some(at) = left.iter().position(|it| self.has(it)) {
            let CertFields { subject, key, .. } = left.swap_remove(at);
            self.revoked_cas.insert((subject.to_vec(), key.to_vec()));
        }
    }

    /// Returns true if a list contains the certificate, or a revoked CA has signed it. Matching the
    /// CA's name is not enough, because the CA's successor may have the same name.
    fn has(&self, fields: &CertFields<'_>) -> bool {
        let namesakes = self.revoked_cas.iter().filter(|(name, _)| name == fields.issuer);
        self.serials.get(fields.issuer).is_some_and(|serials| serials.contains(fields.serial))
            || fields.signed.verify(namesakes.map(|(_, key)| key), self.algorithms).is_ok()
    }

    /// Refuses a chain with a revoked certificate.
    pub(crate) fn check(&self, chain: Chain<'_>) -> Result<(), Error> {
        if self.serials.is_empty() {
            return Ok(());
        }
        for der in std::iter::once(chain.own).chain(chain.intermediates) {
            let fields = CertFields::parse(der).ok_or(CertificateError::BadEncoding)?;
            if self.has(&fields) {
                return Err(CertificateError::Revoked.into());
            }
        }
        Ok(())
    }
}

struct RevocationList<'a> {
    signed: SignedData<'a>,
    issuer: &'a [u8],
    entries: Vec<(&'a [u8], Extensions<'a>)>,
}

impl<'a> RevocationList<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let signed = SignedData::parse(der)?;
        let (_algorithm, rest) = element(after_optional(signed.body, INTEGER), SEQUENCE)?;
        let (issuer, rest) = element(rest, SEQUENCE)?;
        let (_issued, rest) = validity::time(rest)?;
        // An expired list still applies. Otherwise, its revoked certificates would be valid again.
        let rest = validity::time(rest).map_or(rest, |(_next, rest)| rest);
        let (entries, rest) = element(rest, SEQUENCE).unwrap_or((&[], rest));
        let entry = |entry| {
            let (serial, rest) = element(entry, INTEGER)?;
            Some((serial, Extensions::parse(validity::time(rest)?.1)?))
        };
        let entries = elements(entries, SEQUENCE)?.into_iter().map(entry).collect::<Option<_>>()?;
        after_optional(rest, EXTENSIONS).is_empty().then_some(Self { signed, issuer, entries })
    }

    /// Checks that the list is usable, and returns the reason if it is not.
    fn check(&self, trust: &TrustStore) -> Result<(), &'static str> {
        if self.entries.iter().any(|(_, more)| more.get(CERTIFICATE_ISSUER).is_some()) {
            return Err(
                "includes certificates of other CAs (an indirect CRL); provide a separate list \
                 from each CA",
            );
        }
        let issuers = trust.roots.roots.iter().filter(|root| *root.subject == *self.issuer);
        let keys = issuers.map(|root| &*root.subject_public_key_info);
        match self.signed.verify(keys, trust.algorithms) {
            Ok(()) | Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => Ok(()),
            Err(Error::InvalidCertificate(CertificateError::BadSignature)) => {
                Err("names a trusted CA as its issuer, but was not signed by that CA; obtain the \
                     list from the trusted CA")
            }
            Err(_) => {
                Err("uses a signature algorithm that is unsupported or does not match the CA's \
                     key; have the CA sign the list again with SHA-256")
            }
        }
    }
}
