//! Chooses a key's *label*: the key prefix under which the key's traffic is counted.
//!
//! Invariant: a key's label is the longest of all possible labels that the key starts with. A
//! namespace made of labels therefore contains a key exactly if it contains the key's label.

use quorate_api::namespace::Namespaces;
use quorate_api::prefix::{PrefixMap, PrefixSet};

/// A database and a key prefix.
pub(super) type KeyPrefix = (u8, Vec<u8>);

/// The maximum length of a colon-terminated segment of a label. A longer segment is unlikely to
/// name an application, and two segments must fit into a prefix.
const SEGMENT_BYTES_MAX: usize = quorate_api::limits::PREFIX_BYTES_MAX / 2;
/// A segment with more digits is considered an ID.
const DIGITS_MAX: usize = 4;

/// The prefixes that the operator has configured, each with its length.
#[derive(Clone, Debug, Default)]
pub(super) struct PrefixTable {
    namespaces: PrefixMap<usize>,
    caches: PrefixMap<usize>,
}

fn lengths<T: Copy + PartialEq>(map: &PrefixMap<T>) -> PrefixMap<usize> {
    PrefixMap::new(map.iter().map(|(prefix, _)| (prefix.clone(), prefix.bytes().len())))
        .expect("the number of prefixes is unchanged")
}

/// Returns the length of the first segment of `key` including its colon, such as `user:`, or 0 if
/// `key` has no such segment or the segment looks like an ID. A leading colon belongs to the
/// segment, because Django's keys start with `:1:`.
fn name_length(key: &[u8]) -> usize {
    let colon = key.iter().take(SEGMENT_BYTES_MAX).skip(1).position(|byte| *byte == b':');
    let Some(name) = colon.and_then(|at| key.get(..=at)) else { return 0 };
    let digits = name.iter().filter(|byte| byte.is_ascii_digit()).count();
    let is_id = digits == name.len() || digits > DIGITS_MAX;
    if is_id || !name.iter().all(u8::is_ascii_graphic) { 0 } else { name.len() + 1 }
}

/// Returns true if all keys of `inner` also start with `outer`.
pub(super) fn covers(outer: &KeyPrefix, inner: &KeyPrefix) -> bool {
    outer.0 == inner.0 && inner.1.starts_with(&outer.1)
}

impl PrefixTable {
    pub(super) fn new(namespaces: &Namespaces, caches: &PrefixSet) -> Self {
        Self { namespaces: lengths(namespaces.prefixes()), caches: lengths(caches) }
    }

    /// Returns the prefix under which the traffic of `key` is counted. A cache or a database other
    /// than 0 counts as one application, so its keys are not divided by their segments.
    pub(super) fn of_key(&self, db: u8, key: &[u8]) -> KeyPrefix {
        let mut length = self.configured_length(db, key);
        if db == 0 && !self.caches.contains(db, key) {
            let first = name_length(key);
            length = length.max(first + name_length(key.split_at(first).1));
        }
        (db, key.split_at(length).0.to_vec())
    }

    /// Returns the next shorter label, or `None` for a database or a configured prefix.
    pub(super) fn parent(&self, (db, bytes): &KeyPrefix) -> Option<KeyPrefix> {
        let (_, shorter) = bytes.split_last()?;
        (self.configured_length(*db, bytes) < bytes.len()).then(|| self.of_key(*db, shorter))
    }

    pub(super) fn is_cache(&self, (db, bytes): &KeyPrefix) -> bool {
        self.caches.contains(*db, bytes)
    }

    fn configured_length(&self, db: u8, key: &[u8]) -> usize {
        self.namespaces.get(db, key).max(self.caches.get(db, key)).unwrap_or(0)
    }
}
