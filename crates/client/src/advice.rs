//! Extends connection and TLS errors with advice that names the command-line flag to use.

use std::io;

use crate::cause::{ConnectionFailure, NO_SERVER};

/// Describes why a connection attempt failed.
pub fn unreachable(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => format!("{NO_SERVER} ({error})"),
        _ => error.to_string(),
    }
}

/// Appends advice to `text`, the reason why no node responded.
pub fn on_asking(text: String) -> String {
    if ConnectionFailure::NoServer.is_in(&text) {
        return text
            + "; use --addr to connect to another node, or start a node with `quorate serve`";
    }
    on_tls(text)
}

/// Adds the flag that fixes a TLS failure.
pub fn on_tls(text: String) -> String {
    let advice = ConnectionFailure::all_in(&text).find_map(|cause| match cause {
        ConnectionFailure::TlsRequired => Some("pass --tls to enable TLS for this command".into()),
        ConnectionFailure::TlsUnsupported => {
            Some("to connect without TLS, omit --tls and --tls-ca, or set QUORATE_TLS=off".into())
        }
        cause => on_certificate(cause, "--"),
    });
    match advice {
        Some(advice) => format!("{text}; {advice}"),
        None => text,
    }
}

/// Returns the advice for a failure that is caused by a certificate. `flags` is the prefix of the
/// connection's flags, such as `--source-`.
pub fn on_certificate(cause: ConnectionFailure, flags: &str) -> Option<String> {
    match cause {
        ConnectionFailure::UnknownAuthority => Some(format!(
            "give the CA certificate (or the server's certificate, if self-signed) with \
             {flags}tls-ca"
        )),
        ConnectionFailure::CertificateRequired => Some(format!(
            "give a client certificate and its private key with {flags}tls-cert and {flags}tls-key"
        )),
        ConnectionFailure::HostNameMismatch => {
            Some(format!("give a host name from the server's certificate with {flags}tls-name"))
        }
        ConnectionFailure::NoServer
        | ConnectionFailure::TooManyClients
        | ConnectionFailure::TlsRequired
        | ConnectionFailure::TlsUnsupported => None,
    }
}

#[cfg(test)]
mod tests {
    use quorate_tls::reasons;

    use super::*;

    #[test]
    fn a_connection_error_names_the_flag_that_fixes_it() {
        let refused = unreachable(&io::ErrorKind::ConnectionRefused.into());
        assert!(on_asking(refused).contains("--addr"));
        let stranger = on_asking(format!("h:1: {}", reasons::UNKNOWN_AUTHORITY));
        assert!(stranger.ends_with("--tls-ca"), "{stranger}");
    }
}
