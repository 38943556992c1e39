//! Resolves paths in settings. A leading `~` or `$HOME` expands to the home directory even where no
//! shell expands it: in a configuration file, in a systemd unit's environment, and after
//! `--data-dir=`.

use std::path::{Path, PathBuf};

/// Names for the home directory at the beginning of a path.
const HOMES: [&str; 3] = ["~", "$HOME", "${HOME}"];

/// Expands a leading reference to the home directory in `text`.
///
/// # Errors
/// The path is empty, or contains something that only a shell would expand.
pub(crate) fn resolve(text: &str) -> Result<String, String> {
    let home = std::env::var("HOME").ok().filter(|home| !home.is_empty());
    meant(text, home.as_deref(), |path| Path::new(path).exists())
}

fn meant(
    text: &str,
    home: Option<&str>,
    is_there: impl Fn(&str) -> bool,
) -> Result<String, String> {
    if text.is_empty() {
        return Err("it must not be empty".to_owned());
    }
    let is_for_a_shell = text.starts_with('~') || names_a_variable(text);
    // Order matters: older versions that did not know `~` have created directories with that name,
    // and a node must find its data there.
    if !is_for_a_shell || is_there(text) {
        return Ok(text.to_owned());
    }
    let below = HOMES.iter().find_map(|name| {
        text.strip_prefix(name).filter(|rest| rest.is_empty() || rest.starts_with('/'))
    });
    match below {
        Some(rest) if !names_a_variable(rest) => {
            let home = home.ok_or(
                "HOME is not set, so the home directory is unknown: write the path in full",
            )?;
            Ok(match rest.trim_start_matches('/') {
                "" => home.to_owned(),
                rest => Path::new(home).join(rest).display().to_string(),
            })
        }
        _ => Err("only a leading ~/ or $HOME/ is expanded: write the path in full".to_owned()),
    }
}

/// True if `$NAME`, `${NAME}` or `$(NAME)` is anywhere in the text.
fn names_a_variable(text: &str) -> bool {
    let begins = |next: char| next.is_ascii_alphabetic() || "_{(".contains(next);
    text.split('$').skip(1).any(|rest| rest.starts_with(begins))
}

/// Returns true if `text` looks like a remote location in another program's syntax: `nas:/srv`,
/// `me@nas:backups`, `arn:aws:s3:::bucket`, `\\nas\share`. Treating it as a relative path would
/// keep data on this host that was meant to leave it.
pub(crate) fn looks_remote(text: &str) -> bool {
    let first = text.split('/').next().unwrap_or_default();
    let digits =
        |chars: &mut dyn Iterator<Item = char>| chars.take_while(char::is_ascii_digit).count();
    // Colons in a file name are often part of a time of day.
    let is_in_time = |(at, _): (usize, &str)| {
        let (before, after) = first.split_at(at);
        digits(&mut before.chars().rev()) >= 2 && digits(&mut after.chars().skip(1)) == 2
    };
    let is_remote = !first.match_indices(':').all(is_in_time)
        || first.starts_with("\\\\")
        || first.ends_with(".amazonaws.com");
    is_remote && !Path::new(text).is_file()
}

/// The absolute form of `path`, to be shown: a relative one means something else in another
/// directory.
pub(crate) fn in_full(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leading_tilde_or_home_variable_expands_to_the_home_directory() {
        for (text, path) in [
            ("~", "/home/a"),
            ("~/q", "/home/a/q"),
            ("$HOME/q", "/home/a/q"),
            ("${HOME}/q/r", "/home/a/q/r"),
            ("~//q", "/home/a/q"),
            ("q", "q"),
            ("./~/q", "./~/q"),
            ("a~b", "a~b"),
            ("cash$", "cash$"),
            ("/data/5$5", "/data/5$5"),
        ] {
            assert_eq!(meant(text, Some("/home/a"), |_| false).as_deref(), Ok(path), "{text}");
        }
        assert_eq!(meant("~/q", Some("/"), |_| false).as_deref(), Ok("/q"));
        assert!(meant("~/q", None, |_| false).unwrap_err().contains("HOME is not set"));
    }

    #[test]
    fn a_path_that_needs_shell_expansion_is_rejected() {
        for text in ["~bob/q", "$DATA/q", "${DATA}", "/data/$(POD_NAME)", "$HOMES/q", "~/$DATA"] {
            let why = meant(text, Some("/home/a"), |_| false).unwrap_err();
            assert!(why.contains("write the path in full"), "{text}: {why}");
        }
        assert!(meant("", Some("/home/a"), |_| false).is_err());
    }

    #[test]
    fn remote_locations_are_distinguished_from_paths_with_a_colon() {
        let remote = "nas:/srv backup@nas:/srv nas: remote:bucket arn:aws:s3:::bucket s3:/b \
                      10.0.0.15:9000/b [::1]:/srv C:\\b \\\\nas\\share b.s3.amazonaws.com/q";
        remote.split(' ').for_each(|text| assert!(looks_remote(text), "{text}"));
        let local = "- b ./nas:/srv /srv/a:b b/a:b ~/a:b me@b q-2026-01-02T03:04:05+00:00.qbk";
        local.split(' ').for_each(|text| assert!(!looks_remote(text), "{text}"));
    }

    #[test]
    fn an_existing_path_is_not_expanded() {
        for text in ["~/q", "$HOME/q", "$DATA"] {
            assert_eq!(meant(text, Some("/home/a"), |path| path == text).as_deref(), Ok(text));
        }
    }
}
