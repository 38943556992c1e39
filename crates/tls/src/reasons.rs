//! Why a TLS connection has failed, in words for operators. Those of `rustls` are names from its
//! source code. "It" is always the other side of the connection.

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

/// The keys that `ring` supports.
pub(crate) const KEYS: &str = "ECDSA on P-256 or P-384, Ed25519, or RSA of 2048 to 4096 bits";
pub(crate) const UNSUPPORTED_SIGNATURE: &str = "its certificate has a kind of key or signature \
    that is not supported, such as P-521 or SHA-1; use P-256, P-384, Ed25519 or RSA, with SHA-256";
pub(crate) const NEEDS_VERSION_3: &str = "its certificate is of version 1 or is marked as a CA, \
    which is not accepted with intermediate CAs or name constraints; make it with the extension \
    basicConstraints=CA:FALSE";

/// A reason that `rustls` has no error for.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refusal(String);

/// The error that refuses a certificate for this reason.
pub(crate) fn refusal(reason: impl Into<String>) -> Error {
    CertificateError::Other(OtherError(Arc::new(Refusal(reason.into())))).into()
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
        Error::NoCertificatesPresented => "it has shown no certificate, and one is required",
        Error::InvalidMessage(_) => NO_TLS,
        Error::PeerIncompatible(PeerIncompatible::NoSignatureSchemesInCommon) => {
            "it does not support the kind of key in the certificate that it is shown"
        }
        Error::PeerIncompatible(_) => NOTHING_IN_COMMON,
        Error::DecryptError => "what it has sent can't be decrypted: it was changed on the way",
        Error::FailedToGetCurrentTime => "the clock of this machine can't be read",
        Error::FailedToGetRandomBytes => "this machine gives no random numbers",
        _ => "it breaks the rules of TLS; the log level quorate_tls=debug shows how",
    };
    text.to_owned()
}

const NOTHING_IN_COMMON: &str = "the two sides have no version of TLS, cipher or kind of key in \
    common; use TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM or ChaCha20";

fn date(time: UnixTime) -> String {
    let (day, time) = calendar::utc(time.as_secs().saturating_mul(1000));
    format!("{day} {time} UTC")
}

fn of_certificate(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            return format!("its certificate expired on {}; renew it", date(*not_after));
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            let begin = date(*not_before);
            return format!("its certificate is not valid before {begin}; check the clocks");
        }
        CertificateError::Other(OtherError(error)) => {
            if let Some(Refusal(reason)) = error.downcast_ref() {
                return reason.clone();
            }
            of_chain(error.downcast_ref())
        }
        CertificateError::Expired => "its certificate has expired; renew it",
        CertificateError::Revoked => "its certificate was revoked",
        CertificateError::UnknownIssuer => UNKNOWN_AUTHORITY,
        CertificateError::BadSignature => {
            "its certificate has a wrong signature: another CA of the same name has signed it, or \
             a key is RSA of less than 2048 bits"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate is for another purpose: in extendedKeyUsage a node needs serverAuth, \
             a client clientAuth, and a member both"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            UNSUPPORTED_SIGNATURE
        }
        _ => MALFORMED,
    };
    text.to_owned()
}

const MALFORMED: &str = "its certificate is malformed; look at it with `openssl x509 -text`";

fn of_chain(error: Option<&webpki::Error>) -> &'static str {
    match error {
        Some(webpki::Error::EndEntityUsedAsCa | webpki::Error::UnsupportedCertVersion) => {
            "its certificate is signed by one that is no CA; an intermediate CA needs the \
             extension basicConstraints=CA:TRUE"
        }
        Some(webpki::Error::NameConstraintViolation) => {
            "its certificate has a name that its CA may not sign (nameConstraints)"
        }
        Some(
            webpki::Error::PathLenConstraintViolated
            | webpki::Error::MaximumPathDepthExceeded
            | webpki::Error::MaximumPathBuildCallsExceeded
            | webpki::Error::MaximumSignatureChecksExceeded,
        ) => "its certificate has too many intermediate CAs",
        Some(webpki::Error::UnsupportedCriticalExtension) => {
            "its certificate has a critical extension that is not supported; make it without"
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
        AlertDescription::UnknownCA => "it does not trust the CA that has signed it",
        AlertDescription::CertificateExpired => "that has expired, or is not valid yet",
        AlertDescription::CertificateRevoked => "that was revoked",
        AlertDescription::UnsupportedCertificate => "that is for another purpose",
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => "its own log or error message says why",
        other => {
            let number = u8::from(other);
            return format!("it has ended the connection with TLS alert {number}; see its log");
        }
    };
    format!("it refuses the certificate that it was shown: {why}")
}
