//! Adds the right flags to the errors of the library and of other nodes. These errors are also for
//! programs, which have no flags, so they do not name any.

use std::io;

use quorate::tls::reasons;
use quorate::{IdentityError, ServeError, StartError};

use crate::failure::Failure;

/// Why a node does not start, and which flag changes that.
pub(crate) fn on(error: &ServeError) -> String {
    match flag(error) {
        Some(flag) => format!("{error} (--{flag})"),
        None => error.to_string(),
    }
}

fn flag(error: &ServeError) -> Option<&'static str> {
    match error {
        ServeError::Listen { .. } => Some("listen"),
        ServeError::Node(StartError::Identity(error)) => match error {
            IdentityError::Locked { .. }
            | IdentityError::File { .. }
            | IdentityError::Foreign { .. }
            | IdentityError::Damaged { .. }
            | IdentityError::Removed { .. } => Some("data-dir"),
            IdentityError::OtherEngine { .. } => Some("engine"),
            IdentityError::OtherName { .. } => Some("id"),
            IdentityError::Io { .. } | IdentityError::Newer { .. } => None,
        },
        ServeError::Node(_) => None,
    }
}

/// The message for an address without a node.
const NOBODY: &str = "nobody listens there";

/// Why a connection failed.
pub(crate) fn unreachable(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => format!("{NOBODY} ({error})"),
        _ => error.to_string(),
    }
}

/// Why the node did not answer.
pub(crate) fn on_asking(text: String) -> Failure {
    if text.contains(NOBODY) {
        return Failure::Other(
            text + "; --addr names another node, and `quorate serve` starts one",
        );
    }
    Failure::Other(on_tls(text))
}

/// Adds the flag to a failure of TLS.
pub(crate) fn on_tls(text: String) -> String {
    let advice = [
        ("takes TLS only", "; here, that is --tls"),
        ("takes HTTPS only", "; here, that is --tls"),
        (
            reasons::UNKNOWN_AUTHORITY,
            "; give the certificate of its CA, or its own if it is self-signed, as --tls-ca",
        ),
        (reasons::CERTIFICATE_REQUIRED, "; give yours as --tls-cert and --tls-key"),
        (reasons::NO_TLS, "; leave out --tls and --tls-ca, or set QUORATE_TLS=off"),
        (reasons::OTHER_NAME, "; give the name that it has as --tls-name"),
    ];
    let found = advice.iter().find(|(said, _)| text.contains(said));
    text + found.map_or("", |(_, advice)| advice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::SERVE;

    #[test]
    fn what_a_flag_fixes_names_it() {
        let dir = || "d".to_owned();
        let (found, asked) = ("n1".to_owned(), "n2".to_owned());
        let source = || io::Error::other("x");
        for (error, named) in [
            (IdentityError::Locked { dir: dir() }, Some("data-dir")),
            (IdentityError::OtherName { dir: dir(), found, asked }, Some("id")),
            (IdentityError::Io { dir: dir(), source: source() }, None),
        ] {
            let error = ServeError::Node(StartError::Identity(error));
            assert_eq!(flag(&error), named, "{error}");
            assert!(named.is_none_or(|it| on(&error).ends_with(&format!(" (--{it})"))));
            assert!(named.is_none_or(|it| SERVE.flag(it).is_some()));
        }
        let refused = unreachable(&io::ErrorKind::ConnectionRefused.into());
        assert!(on_asking(refused).to_string().contains("--addr"));
        let stranger = on_asking(format!("h:1: {}", reasons::UNKNOWN_AUTHORITY));
        assert!(stranger.to_string().ends_with("--tls-ca"), "{stranger}");
        let taken = ServeError::Listen { addr: "h:1".to_owned(), source: source() };
        assert!(on(&taken).ends_with("Choose another address (--listen)"), "{}", on(&taken));
    }
}
