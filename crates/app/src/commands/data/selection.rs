//! Determines which keys a data command selects. If no key matches, this module checks whether the
//! user meant the other key space (Redis keys or versioned keys), and returns a hint.

use std::io::{self, IsTerminal as _};

use quorate_api::glob;
use quorate_api::versioned::{KeyRange, RangeRequest};
use quorate_client::redis::Cluster;
use quorate_client::redis::connection::items;
use quorate_resp::Value;

use super::versioned;
use crate::failure::Failure;
use crate::flags::table::REST_SEPARATOR;
use crate::settings::layers::{Layers, Source};

/// The maximum number of keys or pages to check for a hint, which does not justify a full scan.
const LOOKS_MAX: usize = 10;

/// Returns the values of the positional argument `name`.
///
/// # Errors
/// `--quoted-input` is set and a value is quoted incorrectly.
pub(super) fn words(layers: &Layers, name: &str) -> Result<Vec<Vec<u8>>, Failure> {
    let Some(given) = layers.get(name) else { return Ok(Vec::new()) };
    let is_quoted = layers.is_on("quoted-input")?;
    let word = |text: &str| {
        if !is_quoted || !text.starts_with('"') {
            return Ok(Vec::from(text));
        }
        let one = quorate_resp::words_of(text.as_bytes()).filter(|words| words.len() == 1);
        one.and_then(|mut words| words.pop()).ok_or_else(|| {
            Failure::usage(format!(
                "{} is {text:?}: a value that starts with a quote must end with the closing quote",
                given.place
            ))
        })
    };
    given.text.split(REST_SEPARATOR).map(word).collect()
}

/// Whether the command is about versioned keys.
///
/// # Errors
/// A flag was given that applies only to the other key space.
pub(super) fn is_versioned(layers: &Layers) -> Result<bool, Failure> {
    let is_versioned = layers.is_on("versioned")?;
    let (names, advice) = if is_versioned {
        (&["db", "largest", "hottest"][..], "Redis keys: remove either this flag or --versioned")
    } else {
        (&["revision", "history", "prefix", "lease"][..], "versioned keys: add --versioned")
    };
    // Check only flags, because a variable or a file may set a database for all commands.
    match names.iter().filter_map(|name| layers.get(name)).find(|it| *it.source == Source::Flag) {
        Some(given) => Err(Failure::usage(format!("{} applies only to {advice}", given.place))),
        None => Ok(is_versioned),
    }
}

/// Returns whether to check the other key space for a hint. A named user may lack permission, and
/// each denial adds an audit log record, so a script would flood that log.
pub(crate) fn wants_hint(layers: &Layers) -> bool {
    layers.get("user").is_none() || io::stderr().is_terminal()
}

/// A set of keys, expressed both as a versioned key range and as a Redis glob pattern.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Selection {
    /// A range that contains all selected keys, and possibly others.
    pub(super) range: KeyRange,
    /// A pattern that matches exactly the selected keys.
    pub(super) pattern: Vec<u8>,
}

impl Selection {
    /// The key `word`; or, with `is_prefix`, all that begin with it.
    pub(super) fn of_key(word: Vec<u8>, is_prefix: bool) -> Self {
        let mut pattern = glob::escaped(&word);
        pattern.extend(is_prefix.then_some(b'*'));
        Self {
            range: if is_prefix { KeyRange::prefix(word) } else { KeyRange::key(word) },
            pattern,
        }
    }

    /// Selects the keys that match `pattern`. The range is kept narrow, because the user needs
    /// permission for the entire range.
    pub(super) fn of_pattern(pattern: Vec<u8>) -> Self {
        let start = glob::literal_prefix(&pattern).to_vec();
        let is_prefix = start != pattern;
        Self { pattern, ..Self::of_key(start, is_prefix) }
    }

    fn is_in_versioned(&self, nodes: &mut Cluster) -> bool {
        let request = RangeRequest { limit: 1000, ..versioned::names(self.range.clone()) };
        let Ok(Ok(page)) = versioned::read(nodes, &request) else { return false };
        page.kvs.iter().any(|kv| glob::matches(&self.pattern, &kv.key))
    }

    fn is_in_redis(&self, nodes: &mut Cluster) -> bool {
        if self.range.is_single() {
            return nodes.read(&[b"EXISTS", &self.range.key]) == Ok(Value::Int(1));
        }
        let mut cursor = b"0".to_vec();
        for _ in 0..LOOKS_MAX {
            let scan: [&[u8]; 6] = [b"SCAN", &cursor, b"MATCH", &self.pattern, b"COUNT", b"1000"];
            let page = nodes.read(&scan).unwrap_or(Value::Nil);
            let [Value::Bulk(next), keys] = items(&page) else { break };
            if !items(keys).is_empty() || next == "0" {
                return !items(keys).is_empty();
            }
            cursor = next.to_vec();
        }
        false
    }
}

/// Returns a hint if the other key space contains any of the `missed` keys. The command already has
/// its result, so a failure here only suppresses the hint.
pub(super) fn hint(
    layers: &Layers,
    nodes: &mut Cluster,
    missed: &[Selection],
) -> Option<&'static str> {
    let mut missed = missed.iter().take(if wants_hint(layers) { LOOKS_MAX } else { 0 });
    if is_versioned(layers).ok()? {
        let text = "a matching Redis key exists: run the command without --versioned";
        missed.any(|keys| keys.is_in_redis(nodes)).then_some(text)
    } else {
        let text = "a matching versioned key exists: add --versioned";
        missed.any(|keys| keys.is_in_versioned(nodes)).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_and_pattern_select_the_same_keys() {
        let prefix = Selection::of_key(b"a*[".to_vec(), true);
        assert!(glob::matches(&prefix.pattern, b"a*[x") && !glob::matches(&prefix.pattern, b"ab["));
        let range = |pattern: &str| Selection::of_pattern(pattern.into()).range;
        assert_eq!(range("*"), KeyRange::all());
        assert_eq!(range("app/*/size"), KeyRange::prefix("app/"));
        assert_eq!(range("app"), KeyRange::key("app"));
    }
}
