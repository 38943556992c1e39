//! Appends the relevant command-line flag to a startup error. The library's errors don't mention
//! flags, because applications that embed a node receive the same errors.

use quorate::{IdentityError, ServeError, StartError};
use quorate_env::net::UNIX_SCHEME;

/// Describes a startup error, and names the flag that can fix it.
pub(crate) fn on(error: &ServeError) -> String {
    let text = text(error);
    match flag(error) {
        Some(flag) => format!("{text} (--{flag})"),
        None => text,
    }
}

/// Describes a startup error with the binary's commands. `Display` names the library's methods.
pub(crate) fn text(error: &ServeError) -> String {
    match error {
        ServeError::Node(error) => error.to_string(),
        ServeError::Listen { .. } => error.to_string(),
    }
}

fn flag(error: &ServeError) -> Option<&'static str> {
    match error {
        ServeError::Listen { addr, .. } if addr.starts_with(UNIX_SCHEME) => Some("unix-socket"),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::SERVE;

    #[test]
    fn a_startup_error_names_the_flag_that_fixes_it() {
        let dir = || "d".to_owned();
        let (found, asked) = ("n1".to_owned(), "n2".to_owned());
        let source = || std::io::Error::other("x");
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
        let taken = ServeError::Listen { addr: "h:1".to_owned(), source: source() };
        assert!(on(&taken).ends_with("Choose another address (--listen)"), "{}", on(&taken));
    }
}
