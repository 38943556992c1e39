//! Interprets the setting `http-host`. An entry that is not a host name is ignored with a warning.

use std::net::IpAddr;

use crate::settings::layers::{Layers, items};

/// Returns the host names that HTTP clients may use.
pub(crate) fn names(layers: &Layers) -> Vec<String> {
    let entries = layers.get("http-host").into_iter().flat_map(|given| items(given.text));
    entries.filter_map(host_name).map(str::to_owned).collect()
}

/// Returns a warning for each entry that is ignored.
pub(crate) fn warnings(layers: &Layers) -> Vec<String> {
    let Some(given) = layers.get("http-host") else { return Vec::new() };
    let warning = |entry| {
        format!(
            "{} contains {entry:?}, which is not a host name and is ignored. Patterns are not \
             supported: list each name, as in kv.example.com,kv, or use * to accept all names",
            given.place
        )
    };
    items(given.text).filter(|entry| host_name(entry).is_none()).map(warning).collect()
}

/// Extracts the host and the optional port from `entry`, which may be a URL. Returns `None` unless
/// the entry identifies exactly one host or is `*`.
fn host_name(entry: &str) -> Option<&str> {
    if entry == "*" || entry.parse::<IpAddr>().is_ok() {
        return Some(entry);
    }
    if entry.contains(char::is_whitespace) || entry.contains(';') {
        return None;
    }
    let is_scheme = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    let url = entry.split_once("://").filter(|(scheme, _)| is_scheme(scheme));
    let authority = match url {
        Some((_, rest)) => rest.split(['/', '?', '#']).next()?.rsplit('@').next()?,
        // A colon before the slash indicates a mistyped scheme, as in `http:/kv`.
        None if entry.contains(":/") => return None,
        None => entry.split('/').next()?,
    };
    (!authority.starts_with('.') && quorate_http::is_valid_host(authority)).then_some(authority)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_http_host_entry_is_left_unchanged() {
        for entry in ["*", "KV.example.", "kv_1:8080", "kv:", "17", "10.0.0.1", "::1", "[::1]:80"] {
            assert_eq!(host_name(entry), Some(entry));
        }
    }

    #[test]
    fn the_host_is_extracted_from_a_url_or_a_path() {
        for entry in ["https://kv", "kv/", "kv/ui", "http://ann:secret@kv/a@b", "http://kv?a=/"] {
            assert_eq!(host_name(entry), Some("kv"), "{entry}");
        }
    }

    #[test]
    fn a_wildcard_or_malformed_http_host_entry_yields_no_host_name() {
        let patterns = ["*.example", ".example", "http://*", "*/", "*:80"];
        let malformed = ["a b", "a/;b/", "a:x", "/ui", "http://", "http:/kv"];
        for entry in patterns.into_iter().chain(malformed) {
            assert_eq!(host_name(entry), None, "{entry}");
        }
    }
}
