//! Extracts and matches the host names in a server certificate.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use webpki::EndEntityCert;

use crate::user::common_name;
use crate::x509::{ALTERNATIVE_NAMES, CertFields};

/// True if `name` is among the alternative names of the certificate.
pub(crate) fn is_alternative(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    ParsedCertificate::try_from(certificate).is_ok_and(|it| verify_server_name(&it, name).is_ok())
}

/// The common name of a certificate without alternative names. OpenSSL's clients take it as the
/// name of the server.
pub(crate) fn common<'a>(fields: &CertFields<'a>) -> Option<&'a str> {
    common_name(fields.subject).filter(|_| fields.extensions.get(ALTERNATIVE_NAMES).is_none())
}

/// The host names of a certificate. They may begin with `*.`.
pub(crate) fn hosts(certificate: &CertificateDer<'_>) -> Vec<String> {
    if let Some(name) = CertFields::parse(certificate).and_then(|fields| common(&fields)) {
        return vec![name.to_owned()];
    }
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return Vec::new() };
    certificate.valid_dns_names().map(str::to_owned).collect()
}
