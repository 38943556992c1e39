//! Selects the source keys to copy, and determines each key's database and name in the cluster.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate_api::glob;
use quorate_api::prefix::Prefix;
use quorate_client::shown;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

/// Defines the import's destination: the databases and key names that it writes in the cluster. The
/// import never counts, modifies or removes a key outside its destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mapping {
    /// Maps source databases to cluster databases. If empty, all databases keep their numbers.
    pub databases: BTreeMap<u64, u64>,
    /// Patterns for the source's keys. Empty: all keys.
    pub matches: Vec<String>,
    /// The prefix that is added to each key.
    pub prefix: String,
}

impl Mapping {
    /// True if the destination is the whole cluster.
    pub fn is_whole(&self) -> bool {
        self.databases.is_empty() && self.has_whole_databases()
    }

    /// True if the destination consists of whole databases, with no key pattern or prefix.
    pub(crate) fn has_whole_databases(&self) -> bool {
        self.matches.is_empty() && self.prefix.is_empty()
    }

    /// The cluster's database for the source's `db`, if that is copied.
    pub(crate) fn database(&self, db: u64) -> Option<u64> {
        if self.databases.is_empty() { Some(db) } else { self.databases.get(&db).copied() }
    }

    /// The reverse of [`Mapping::database`].
    pub(crate) fn source_database(&self, db: u64) -> Option<u64> {
        let found = self.databases.iter().find(|(_, to)| **to == db).map(|(from, _)| *from);
        found.or(self.databases.is_empty().then_some(db))
    }

    /// The cluster's name for the source's `key`.
    pub(crate) fn name(&self, key: &[u8]) -> Vec<u8> {
        [self.prefix.as_bytes(), key].concat()
    }

    /// The reverse of [`Mapping::name`]; `None` if no key of the source gets this name.
    pub(crate) fn source_name<'a>(&self, name: &'a [u8]) -> Option<&'a [u8]> {
        name.strip_prefix(self.prefix.as_bytes()).filter(|key| self.is_matched(key))
    }

    fn is_matched(&self, key: &[u8]) -> bool {
        self.matches.is_empty() || matches_any(&self.matches, key)
    }

    /// Returns the prefix, escaped for use in a glob pattern.
    pub(crate) fn prefix_pattern(&self) -> String {
        String::from_utf8_lossy(&glob::escaped(self.prefix.as_bytes())).into_owned()
    }

    /// Returns the command-line flags that specify this mapping.
    pub(crate) fn flags(&self) -> Vec<String> {
        let databases = self.databases.iter().map(|(from, to)| format!("--db {from}:{to}"));
        let matches = self.matches.iter().map(|pattern| ("--match", pattern));
        let prefix = (!self.prefix.is_empty()).then_some(("--add-prefix", &self.prefix));
        let flag =
            |(flag, text): (&str, &String)| format!("{flag} {}", shown::plain(text.as_bytes()));
        databases.chain(matches.chain(prefix).map(flag)).collect()
    }

    pub(crate) fn encode(&self) -> Value {
        let databases = Vec::from_iter(self.databases.iter().map(|(from, to)| [from, to]));
        json!([databases, self.matches, self.prefix])
    }

    pub(crate) fn decode(value: &Value) -> Option<Self> {
        let (databases, matches, prefix): (Vec<(u64, u64)>, _, _) =
            serde_json::from_value(value.clone()).ok()?;
        Some(Self { databases: databases.into_iter().collect(), matches, prefix })
    }
}

fn matches_any(patterns: &[String], key: &[u8]) -> bool {
    patterns.iter().any(|pattern| glob::matches(pattern.as_bytes(), key))
}

/// Decides which keys are copied, and counts the omissions that must be reported.
#[derive(Debug, Default)]
pub struct KeyFilter {
    pub(crate) mapping: Mapping,
    /// The `--skip` patterns, which exclude keys.
    pub(crate) skipped: Vec<String>,
    /// The percentage of the keys that is left out at random, because the source is a cache that
    /// does not fit into the cluster's memory.
    pub(crate) evicted_percent: u64,
    /// True if the import's destination may already contain other keys (`--merge`).
    pub(crate) merges: bool,
    /// The number of keys that a pattern has excluded in the current pass.
    pub(crate) count: AtomicU64,
    /// True if a source command has used XADD IDMP, or has concerned a stream's idempotency
    /// records.
    pub(crate) has_producers: AtomicBool,
}

impl KeyFilter {
    /// Selects the keys of `mapping`, except the keys that match a pattern in `skipped`.
    pub fn new(mapping: Mapping, skipped: Vec<String>, merges: bool) -> Self {
        Self { mapping, skipped, merges, ..Self::default() }
    }

    /// Selects about `percent` of all keys by the hashes of their names, so that every pass and
    /// every command treats a key alike. Only for a new cluster whose import is never resumed.
    pub fn sample(percent: u64) -> Self {
        Self { evicted_percent: 100_u64.saturating_sub(percent), ..Self::default() }
    }

    pub(crate) fn is_sample(&self) -> bool {
        self.evicted_percent > 0
    }

    /// True if some keys of a selected database may be excluded.
    pub(crate) fn has_patterns(&self) -> bool {
        !self.skipped.is_empty() || !self.mapping.matches.is_empty() || self.is_sample()
    }

    pub(crate) fn leaves_out(&self, (db, key): (u64, &[u8])) -> bool {
        self.mapping.database(db).is_none()
            || !self.mapping.is_matched(key)
            || matches_any(&self.skipped, key)
            || (self.is_sample() && xxh3_64(key) % 100 < self.evicted_percent)
    }

    /// Like [`KeyFilter::leaves_out`], but also counts the excluded key. Keys in unselected
    /// databases are not counted, because a scan never sees them.
    pub(crate) fn passes_over(&self, (db, key): (u64, &[u8])) -> bool {
        let is_left_out = self.leaves_out((db, key));
        if is_left_out && self.mapping.database(db).is_some() {
            self.count.fetch_add(1, SeqCst);
        }
        is_left_out
    }

    /// Returns false if no imported key can have the prefix `other` in the cluster.
    pub(crate) fn may_write_under(&self, other: &Prefix) -> bool {
        let Self { mapping, skipped, .. } = self;
        if mapping.source_database(other.db().into()).is_none() {
            return false;
        }
        let added = mapping.prefix.as_bytes();
        // A source key gets the prefix `other` in the cluster if the key starts with `start`.
        let start = match other.bytes().strip_prefix(added) {
            Some(start) => start,
            None if added.starts_with(other.bytes()) => b"",
            None => return false,
        };
        let may_match = |pattern: &String| {
            let literal = glob::literal_prefix(pattern.as_bytes());
            literal.starts_with(start) || start.starts_with(literal)
        };
        let skips_all = |pattern: &String| {
            glob::covered_prefix(pattern.as_bytes()).is_some_and(|it| start.starts_with(&it))
        };
        (mapping.matches.is_empty() || mapping.matches.iter().any(may_match))
            && !skipped.iter().any(skips_all)
    }

    /// Returns the selection flags that a resumed import must repeat, or an empty string if none.
    pub(crate) fn identity(&self) -> String {
        let mut flags = self.mapping.flags();
        flags.extend(
            (!self.skipped.is_empty()).then(|| format!("--skip {}", self.skipped.join(","))),
        );
        if flags.is_empty() { String::new() } else { format!(", with {}", flags.join(" ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_flags_determine_whether_keys_can_be_written_under_a_cache_prefix() {
        let cache = Prefix::new(0, "cache:").unwrap();
        let list = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        // The first four columns are the destination of database 0, --add-prefix, --match and
        // --skip.
        for (database, prefix, matches, skipped, expected) in [
            (None, "", "", "", true),
            (Some(0), "", "", "", true),
            (Some(5), "", "", "", false),
            (None, "shop:", "", "", false),
            (None, "ca", "", "", true),
            (None, "cache:old:", "job:*", "", true),
            (None, "", "job:* user:*", "", false),
            (None, "", "job:* c*", "", true),
            (None, "", "cache:a?", "", true),
            (None, "ca", "job:*", "", false),
            (None, "", "", "cache:*", false),
            (None, "ca", "", "che*", false),
            (None, "", "", "cache:a*", true),
        ] {
            let databases = BTreeMap::from_iter(database.map(|to| (0, to)));
            let mapping = Mapping { databases, matches: list(matches), prefix: prefix.to_owned() };
            let selection = KeyFilter::new(mapping, list(skipped), false);
            assert_eq!(selection.may_write_under(&cache), expected, "{selection:?}");
        }
    }

    #[test]
    fn glob_characters_in_a_prefix_are_matched_literally() {
        let mapping = Mapping { prefix: r"[a]*\?".to_owned(), ..Mapping::default() };
        let pattern = mapping.prefix_pattern() + "*";
        assert!(glob::matches(pattern.as_bytes(), &mapping.name(b"k")));
        assert!(!glob::matches(pattern.as_bytes(), b"ax?k"));
    }
}
