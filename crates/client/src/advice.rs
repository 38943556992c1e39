//! Extends connection and TLS errors with advice that names the command-line flag to use.

use std::io;

use quorate_tls::reasons;

/// The message for an address without a node.
const NOBODY: &str = "no server is listening";

/// Why a connection failed.
pub fn unreachable(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => format!("{NOBODY} ({error})"),
        _ => error.to_string(),
    }
}

/// Adds the way out to the reason why no node has answered.
pub fn on_asking(text: String) -> String {
    if text.contains(NOBODY) {
        return text
            + "; use --addr to connect to another node, or start a node with `quorate serve`";
    }
    on_tls(text)
}

/// Adds the flag to a failure of TLS.
pub fn on_tls(text: String) -> String {
    let advice = [
        ("takes TLS only", "; pass --tls to enable TLS for this command"),
        ("takes HTTPS only", "; pass --tls to enable TLS for this command"),
        (
            reasons::UNKNOWN_AUTHORITY,
            "; give the CA certificate (or the server's certificate, if self-signed) with --tls-ca",
        ),
        (
            reasons::CERTIFICATE_REQUIRED,
            "; give a client certificate and its private key with --tls-cert and --tls-key",
        ),
        (
            reasons::NO_TLS,
            "; to connect without TLS, omit --tls and --tls-ca, or set QUORATE_TLS=off",
        ),
        (reasons::OTHER_NAME, "; give a host name from the server's certificate with --tls-name"),
    ];
    let found = advice.iter().find(|(said, _)| text.contains(said));
    text + found.map_or("", |(_, advice)| advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_that_a_flag_fixes_names_it() {
        let refused = unreachable(&io::ErrorKind::ConnectionRefused.into());
        assert!(on_asking(refused).contains("--addr"));
        let stranger = on_asking(format!("h:1: {}", reasons::UNKNOWN_AUTHORITY));
        assert!(stranger.ends_with("--tls-ca"), "{stranger}");
    }
}
