//! Translates TLS failures into messages for operators, because `rustls` errors only show
//! identifiers from its source code. "The peer", or "it" at the start of a message, is the remote
//! side of the connection.

use std::io;
use std::sync::Arc;

use quorate_env::calendar;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, OtherError, PeerIncompatible};

/// No trusted CA has signed the certificate of the other side.
pub const UNKNOWN_AUTHORITY: &str = "its certificate is not signed by a trusted CA";
/// The certificate of the server has other names than the expected one.
pub const OTHER_NAME: &str = "its certificate is not for the name";
/// The server refuses clients without a certificate.
pub const CERTIFICATE_REQUIRED: &str = "it requires a certificate, and none was shown";
/// The other side has sent something else than TLS.
pub const NO_TLS: &str = "it does not speak TLS";
/// The port has refused a Redis client that does not use TLS.
pub const TLS_ONLY: &str = "takes TLS only";
/// The port has refused an HTTP client that does not use TLS.
pub const HTTPS_ONLY: &str = "takes HTTPS only";

/// The keys that `ring` supports.
pub(crate) const KEYS: &str = "ECDSA on P-256 or P-384, Ed25519, or RSA of 2048 to 4096 bits";
pub(crate) const UNSUPPORTED_SIGNATURE: &str = "the peer's certificate uses an unsupported key \
                                                type or signature algorithm, such as P-521 or \
                                                SHA-1; use P-256, P-384, Ed25519 or RSA, with \
                                                SHA-256";
pub(crate) const NEEDS_VERSION_3: &str = "the peer's certificate is X.509 version 1 or is marked \
                                          as a CA, which is not accepted with intermediate CAs or \
                                          name constraints; reissue it with the extension \
                                          basicConstraints=CA:FALSE";

/// A reason that `rustls` has no error for.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct RejectReason(String);

/// The error that refuses a certificate for this reason.
pub(crate) fn refusal(reason: impl Into<String>) -> Error {
    CertificateError::Other(OtherError(Arc::new(RejectReason(reason.into())))).into()
}

/// The error of a connection on which TLS has failed.
#[expect(clippy::needless_pass_by_value, reason = "it is an argument of map_err")]
pub(crate) fn failed(error: Error) -> io::Error {
    tracing::debug!(cause = ?error, "TLS has failed");
    io::Error::new(io::ErrorKind::InvalidData, explain(&error))
}

pub(crate) fn explain(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => return of_certificate(error),
        Error::AlertReceived(alert) => return of_alert(*alert),
        Error::NoCertificatesPresented => "a certificate is required, but the peer presented none",
        Error::InvalidMessage(_) => NO_TLS,
        Error::PeerIncompatible(PeerIncompatible::NoSignatureSchemesInCommon) => {
            "the peer does not support the key type of the local certificate"
        }
        Error::PeerIncompatible(_) => NOTHING_IN_COMMON,
        Error::DecryptError => {
            "data from the peer can't be decrypted, because it was modified in transit"
        }
        Error::FailedToGetCurrentTime => "can't read the system clock",
        Error::FailedToGetRandomBytes => "the system's random number generator failed",
        _ => "the peer violated the TLS protocol; set the log level quorate_tls=debug for details",
    };
    text.to_owned()
}

const NOTHING_IN_COMMON: &str = "the client and the server have no TLS version, cipher suite or \
                                 key type in common; use TLS 1.3, or TLS 1.2 with ECDHE and \
                                 AES-GCM or ChaCha20";

fn date(time: UnixTime) -> String {
    let (day, time) = calendar::utc(time.as_secs().saturating_mul(1000));
    format!("{day} {time} UTC")
}

fn of_certificate(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            return format!("the peer's certificate expired on {}; renew it", date(*not_after));
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            let begin = date(*not_before);
            return format!(
                "the peer's certificate is not valid before {begin}; check the system clocks"
            );
        }
        CertificateError::Other(OtherError(error)) => {
            if let Some(RejectReason(reason)) = error.downcast_ref() {
                return reason.clone();
            }
            of_chain(error.downcast_ref())
        }
        CertificateError::Expired => "the peer's certificate has expired; renew it",
        CertificateError::Revoked => "the peer's certificate was revoked",
        CertificateError::UnknownIssuer => UNKNOWN_AUTHORITY,
        CertificateError::BadSignature => {
            "the peer's certificate has an invalid signature: it was signed by a different CA \
             with the same name, or an RSA key is shorter than 2048 bits"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the peer's certificate is not valid for this purpose: extendedKeyUsage must include \
             serverAuth for a server, clientAuth for a client, and both for connections between \
             members"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            UNSUPPORTED_SIGNATURE
        }
        _ => MALFORMED,
    };
    text.to_owned()
}

const MALFORMED: &str = "the certificate is malformed; inspect it with `openssl x509 -text`";

fn of_chain(error: Option<&webpki::Error>) -> &'static str {
    match error {
        Some(webpki::Error::EndEntityUsedAsCa | webpki::Error::UnsupportedCertVersion) => {
            "the issuer of the peer's certificate is not a CA; an intermediate CA needs the \
             extension basicConstraints=CA:TRUE"
        }
        Some(webpki::Error::NameConstraintViolation) => {
            "the peer's certificate contains a name that its CA is not allowed to sign \
             (nameConstraints)"
        }
        Some(
            webpki::Error::PathLenConstraintViolated
            | webpki::Error::MaximumPathDepthExceeded
            | webpki::Error::MaximumPathBuildCallsExceeded
            | webpki::Error::MaximumSignatureChecksExceeded,
        ) => "the peer's certificate chain has too many intermediate CAs",
        Some(webpki::Error::UnsupportedCriticalExtension) => {
            "the certificate has an unsupported critical extension; reissue it without that \
             extension"
        }
        _ => MALFORMED,
    }
}

fn of_alert(alert: AlertDescription) -> String {
    let why = match alert {
        AlertDescription::CertificateRequired => return CERTIFICATE_REQUIRED.to_owned(),
        AlertDescription::HandshakeFailure
        | AlertDescription::ProtocolVersion
        | AlertDescription::InsufficientSecurity => return NOTHING_IN_COMMON.to_owned(),
        AlertDescription::UnknownCA => "the peer does not trust the CA that signed the certificate",
        AlertDescription::CertificateExpired => "the certificate has expired, or is not valid yet",
        AlertDescription::CertificateRevoked => "the certificate was revoked",
        AlertDescription::UnsupportedCertificate => "the certificate is not valid for this purpose",
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => "see the peer's log or error message for the reason",
        other => {
            let number = u8::from(other);
            return format!(
                "the peer ended the connection with TLS alert {number}; see the peer's log"
            );
        }
    };
    format!("the peer rejected the local certificate: {why}")
}
