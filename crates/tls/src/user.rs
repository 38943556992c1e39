//! Reads the name of a user from a client's certificate.
//!
//! ```text
//! subject  31 { 30 { 06 attribute, string } .. } ..
//! ```

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

use crate::der::{OID, SEQUENCE, element};
use crate::x509::CertFields;

const SET: u8 = 0x31;
const COMMON_NAME: [u8; 3] = [0x55, 0x04, 0x03];
/// UTF8String, PrintableString and IA5String. Other string types are not UTF-8.
const STRINGS: [u8; 3] = [0x0c, 0x13, 0x16];
/// The maximum number of names read from a certificate. Further names are ignored.
const NAMES_MAX: usize = 16;

/// The field of a client's certificate that names its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UserField {
    /// The common name (CN) of the subject.
    CommonName,
    /// A DNS name among the subject's alternative names.
    Dns,
    /// A URI among the subject's alternative names, such as a SPIFFE ID.
    Uri,
}

impl UserField {
    /// The names in this field, in their order. The certificate must be verified already.
    pub(crate) fn names(self, certificate: &CertificateDer<'_>) -> Vec<String> {
        let parsed = EndEntityCert::try_from(certificate);
        let names: Vec<&str> = match (self, &parsed) {
            (Self::CommonName, _) => {
                let fields = CertFields::parse(certificate);
                fields.and_then(|fields| common_name(fields.subject)).into_iter().collect()
            }
            (Self::Dns, Ok(certificate)) => certificate.valid_dns_names().collect(),
            (Self::Uri, Ok(certificate)) => certificate.valid_uri_names().collect(),
            // Version 1 has no alternative names.
            (Self::Dns | Self::Uri, Err(_)) => Vec::new(),
        };
        names.into_iter().take(NAMES_MAX).map(str::to_owned).collect()
    }
}

/// Returns the subject's common name if there is exactly one. With several, the CA may have
/// verified a different name than the one used here.
pub(crate) fn common_name(mut subject: &[u8]) -> Option<&str> {
    let mut found = None;
    while !subject.is_empty() {
        let (mut attributes, rest) = element(subject, SET)?;
        subject = rest;
        while !attributes.is_empty() {
            let (attribute, rest) = element(attributes, SEQUENCE)?;
            attributes = rest;
            let (oid, value) = element(attribute, OID)?;
            if oid == COMMON_NAME && found.replace(value).is_some() {
                return None;
            }
        }
    }
    let (name, _) = STRINGS.into_iter().find_map(|tag| element(found?, tag))?;
    str::from_utf8(name).ok()
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    fn attribute(oid: [u8; 3], tag: u8, text: &str) -> Vec<u8> {
        let wrap = |tag, bytes: &[u8]| [&[tag, u8::try_from(bytes.len()).unwrap()], bytes].concat();
        wrap(SET, &wrap(SEQUENCE, &[wrap(OID, &oid), wrap(tag, text.as_bytes())].concat()))
    }

    fn subject() -> Vec<u8> {
        [attribute([0x55, 0x04, 0x0a], 0x13, "CN=admin"), attribute(COMMON_NAME, 0x0c, "ann")]
            .concat()
    }

    #[test]
    fn user_names_are_read_from_a_certificates_common_name_dns_or_uri_field() {
        let pem = include_bytes!("../tests/data/named.pem");
        let certificate = CertificateDer::from_pem_slice(pem).unwrap();
        assert_eq!(UserField::CommonName.names(&certificate), ["shop"]);
        assert_eq!(UserField::Dns.names(&certificate), ["a.example", "b.example"]);
        assert_eq!(UserField::Uri.names(&certificate), ["spiffe://example/shop"]);
    }

    #[test]
    fn a_common_name_is_never_truncated_and_is_ignored_if_repeated_or_in_utf16() {
        assert_eq!(common_name(&subject()), Some("ann"));
        assert_eq!(common_name(&[subject(), attribute(COMMON_NAME, 0x0c, "bob")].concat()), None);
        assert_eq!(common_name(&attribute(COMMON_NAME, 0x0c, "ann\0x")), Some("ann\0x"));
        // In UTF-16 these bytes are other letters.
        assert_eq!(common_name(&attribute(COMMON_NAME, 0x1e, "anna")), None);
    }

    #[test]
    fn broken_subjects_never_cause_a_panic() {
        let whole = subject();
        for at in 0..whole.len() {
            assert_eq!(common_name(&whole[..at]), None);
            for value in 0..=u8::MAX {
                let mut changed = whole.clone();
                changed[at] = value;
                assert!(common_name(&changed).is_none_or(|name| !name.contains("admin")));
            }
        }
    }
}
