//! Recognizes the causes of connection failures for which a command can advise a remedy.
//!
//! A failure reaches a command as text, which may come from a node of another release, so the
//! phrases in this table must never change. Other modules name a [`ConnectionFailure`], and never
//! inspect the text themselves.

use quorate_api::reply::TOO_MANY_CLIENTS;
use quorate_tls::reasons;

pub(crate) const NO_SERVER: &str = "no server is listening";

/// The cause of a failed connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionFailure {
    /// No server listens at the address.
    NoServer,
    /// The node has reached its connection limit.
    TooManyClients,
    /// The server requires TLS, but the client did not use it.
    TlsRequired,
    /// No trusted CA has signed the server's certificate.
    UnknownAuthority,
    /// The server requires a client certificate.
    CertificateRequired,
    /// The client used TLS, but the server did not.
    TlsUnsupported,
    /// The server's certificate does not contain the expected host name.
    HostNameMismatch,
}

const PHRASES: [(&str, ConnectionFailure); 8] = [
    (NO_SERVER, ConnectionFailure::NoServer),
    (TOO_MANY_CLIENTS, ConnectionFailure::TooManyClients),
    (reasons::TLS_ONLY, ConnectionFailure::TlsRequired),
    (reasons::HTTPS_ONLY, ConnectionFailure::TlsRequired),
    (reasons::UNKNOWN_AUTHORITY, ConnectionFailure::UnknownAuthority),
    (reasons::CERTIFICATE_REQUIRED, ConnectionFailure::CertificateRequired),
    (reasons::NO_TLS, ConnectionFailure::TlsUnsupported),
    (reasons::OTHER_NAME, ConnectionFailure::HostNameMismatch),
];

impl ConnectionFailure {
    /// Returns the causes that `text` reports. A text about several nodes can report several.
    pub fn all_in(text: &str) -> impl Iterator<Item = Self> {
        PHRASES.into_iter().filter(|(phrase, _)| text.contains(phrase)).map(|(_, cause)| cause)
    }

    /// Returns true if `text` reports this cause.
    pub fn is_in(self, text: &str) -> bool {
        Self::all_in(text).any(|cause| cause == self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_error_messages_of_earlier_releases_each_identify_one_cause() {
        use ConnectionFailure as Cause;
        for (text, cause) in [
            ("h:1: no server is listening (Connection refused)", Cause::NoServer),
            ("ERR max number of clients reached", Cause::TooManyClients),
            ("ERR this port takes TLS only: turn it on in the client", Cause::TlsRequired),
            ("This port takes HTTPS only: ask it with https://...", Cause::TlsRequired),
            ("its certificate is not signed by a trusted CA", Cause::UnknownAuthority),
            ("it requires a certificate, and none was shown", Cause::CertificateRequired),
            ("it does not speak TLS", Cause::TlsUnsupported),
            ("its certificate is not for the name h", Cause::HostNameMismatch),
        ] {
            assert_eq!(Vec::from_iter(Cause::all_in(text)), [cause], "{text}");
        }
        assert_eq!(Cause::all_in("timed out").next(), None);
    }
}
