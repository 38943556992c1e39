//! Defines key prefixes, and a map that finds the longest prefix of a key. Namespaces and the list
//! of caches are both sets of prefixes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::limits::{DATABASES, PREFIX_BYTES_MAX, PREFIXES_MAX};

/// The keys of one database that begin with the same bytes. The empty prefix stands for the entire
/// database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefix {
    db: u8,
    bytes: Vec<u8>,
}

impl Prefix {
    /// Creates the prefix `bytes` in the database `db`.
    ///
    /// # Errors
    /// The database does not exist, or the prefix is too long.
    pub fn new(db: u8, bytes: impl Into<Vec<u8>>) -> Result<Self, String> {
        let bytes = bytes.into();
        if db >= DATABASES {
            return Err(format!("database {db} does not exist: use 0 to {}", DATABASES - 1));
        }
        if bytes.len() > PREFIX_BYTES_MAX {
            return Err(format!(
                "the prefix has {} bytes, but the limit is {PREFIX_BYTES_MAX}: shorten the prefix",
                bytes.len()
            ));
        }
        Ok(Self { db, bytes })
    }

    /// Returns the database that contains the keys.
    pub fn db(&self) -> u8 {
        self.db
    }

    /// Returns the bytes with which the keys begin.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns true if `key` in the database `db` has this prefix.
    pub fn matches(&self, db: u8, key: &[u8]) -> bool {
        self.db == db && key.starts_with(&self.bytes)
    }

    /// Returns the lowest key that sorts after all keys with this prefix, if there is such a key.
    fn end(&self) -> Option<Vec<u8>> {
        let last = self.bytes.iter().rposition(|byte| *byte < u8::MAX)?;
        let mut end = self.bytes.get(..=last)?.to_vec();
        *end.last_mut()? += 1;
        Some(end)
    }

    /// Appends the database, the length and the bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let length = u8::try_from(self.bytes.len()).expect("the constructor limits the length");
        out.extend([self.db, length]);
        out.extend_from_slice(&self.bytes);
    }

    /// Reads what [`Prefix::encode`] wrote, and advances `input`.
    pub fn decode(input: &mut &[u8]) -> Option<Self> {
        let (&[db, length], rest) = input.split_first_chunk()?;
        let (bytes, rest) = rest.split_at_checked(length.into())?;
        *input = rest;
        Self::new(db, bytes).ok()
    }

    /// Encodes a list of prefixes. An empty list has no bytes.
    pub fn encode_all(prefixes: &[Self]) -> Vec<u8> {
        let mut out = Vec::new();
        for prefix in prefixes {
            prefix.encode(&mut out);
        }
        out
    }

    /// Reads what [`Prefix::encode_all`] wrote. Returns `None` above [`PREFIXES_MAX`] prefixes.
    pub fn decode_all(mut input: &[u8]) -> Option<Vec<Self>> {
        let mut prefixes = Vec::new();
        while !input.is_empty() && prefixes.len() < PREFIXES_MAX {
            prefixes.push(Self::decode(&mut input)?);
        }
        input.is_empty().then_some(prefixes)
    }

    /// Returns the command line that applies `subcommand` to `prefixes`, quoted for a POSIX shell.
    ///
    /// # Errors
    /// A command line cannot express these prefixes.
    pub fn command(subcommand: &str, prefixes: &[Self]) -> Result<String, String> {
        Ok(format!("quorate {subcommand} --{}", Self::flags(prefixes)?.join(" --")))
    }

    /// Returns the flags that select `prefixes`, without their dashes.
    fn flags(prefixes: &[Self]) -> Result<Vec<String>, String> {
        let databases = BTreeSet::from_iter(prefixes.iter().map(Self::db));
        let mut flags = Vec::from_iter(databases.iter().map(|db| format!("database {db}")));
        if prefixes.iter().all(|prefix| prefix.bytes().is_empty()) {
            return Ok(flags);
        }
        if databases.len() > 1 {
            return Err("one command can't name prefixes in several databases".to_owned());
        }
        if databases.contains(&0) {
            flags.clear();
        }
        for prefix in prefixes {
            if !prefix.bytes().iter().all(|byte| (b' '..=b'~').contains(byte)) {
                return Err(format!("{prefix} is not printable ASCII: write the command yourself"));
            }
            let text = String::from_utf8_lossy(prefix.bytes());
            let separator = if text.starts_with('-') { '=' } else { ' ' };
            if text.chars().all(|it| it.is_ascii_alphanumeric() || ":_-./".contains(it)) {
                flags.push(format!("prefix{separator}{text}"));
            } else {
                flags.push(format!("prefix{separator}'{}'", text.replace('\'', r"'\''")));
            }
        }
        Ok(flags)
    }

    /// Formats the first few `prefixes` for a message.
    pub fn describe_all(prefixes: &[Self]) -> String {
        const SHOWN_MAX: usize = 3;
        let shown = Vec::from_iter(prefixes.iter().take(SHOWN_MAX).map(ToString::to_string));
        match prefixes.len() - shown.len() {
            0 => shown.join(", "),
            more => format!("{} and {more} more", shown.join(", ")),
        }
    }
}

/// Formats the prefix as printable ASCII, such as `database 3` or `prefix "cache:"`.
impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.bytes.escape_ascii();
        match self.db {
            db if self.bytes.is_empty() => write!(f, "database {db}"),
            0 => write!(f, "prefix \"{text}\""),
            db => write!(f, "prefix \"{text}\" in database {db}"),
        }
    }
}

/// A range of keys in one database that all have the same value in a [`PrefixMap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRange<'a, T> {
    /// The first key of the range.
    pub start: &'a [u8],
    /// The first key after the range, or `None` for the last range of the database.
    pub end: Option<&'a [u8]>,
    /// The value of the keys' longest prefix, or `None` if no prefix matches.
    pub value: Option<T>,
}

/// The first key of a range, and the value of all keys up to the next boundary.
#[derive(Clone, PartialEq, Eq)]
struct Boundary<T> {
    /// The [`head`] of `start`.
    head: u128,
    start: Vec<u8>,
    value: Option<T>,
}

/// Returns the first 16 bytes of `key` as a number, padded with zeros. Keys with different heads
/// sort like their heads, so most steps of a search compare only two numbers.
#[inline]
fn head(key: &[u8]) -> u128 {
    let mut padded = [0; size_of::<u128>()];
    for (target, byte) in padded.iter_mut().zip(key) {
        *target = *byte;
    }
    u128::from_be_bytes(padded)
}

/// Maps each key to the value of its longest prefix. Nested prefixes are flattened into disjoint
/// key ranges, so a lookup is one binary search.
#[derive(Clone, PartialEq, Eq)]
pub struct PrefixMap<T> {
    values: BTreeMap<Prefix, T>,
    /// The sorted boundaries of each database. Keys before the first boundary have no value.
    boundaries: Vec<Vec<Boundary<T>>>,
}

/// A set of prefixes, such as the list of caches.
pub type PrefixSet = PrefixMap<()>;

impl<T> PrefixMap<T> {
    /// The map without prefixes.
    pub const EMPTY: Self = Self { values: BTreeMap::new(), boundaries: Vec::new() };
}

impl<T> Default for PrefixMap<T> {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl<T: fmt::Debug> fmt::Debug for PrefixMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.values.iter().map(|(prefix, value)| (prefix.to_string(), value));
        f.debug_map().entries(entries).finish()
    }
}

impl<T: Copy + PartialEq> PrefixMap<T> {
    /// Creates a map in which the last value of a repeated prefix wins. Returns `None` if there are
    /// more than [`PREFIXES_MAX`] distinct prefixes.
    pub fn new(entries: impl IntoIterator<Item = (Prefix, T)>) -> Option<Self> {
        let mut values = BTreeMap::new();
        values.extend(entries);
        if values.len() > PREFIXES_MAX {
            return None;
        }
        let databases = values.last_key_value().map_or(0, |(prefix, _)| prefix.db + 1);
        let boundaries = (0..databases).map(|db| flatten(&values, db)).collect();
        Some(Self { values, boundaries })
    }

    /// Returns true if the map has no prefixes.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the prefixes and their values, sorted by database and prefix.
    pub fn iter(&self) -> impl Iterator<Item = (&Prefix, T)> {
        self.values.iter().map(|(prefix, value)| (prefix, *value))
    }

    /// Returns the value of the longest prefix of `key` in the database `db`.
    #[inline]
    pub fn get(&self, db: u8, key: &[u8]) -> Option<T> {
        let boundaries = self.boundaries.get(usize::from(db))?;
        let head = head(key);
        let after = boundaries.partition_point(|it| {
            if it.head == head { it.start.as_slice() <= key } else { it.head < head }
        });
        boundaries.get(after.checked_sub(1)?)?.value
    }

    /// Returns true if any prefix matches `key` in the database `db`.
    #[inline]
    pub fn contains(&self, db: u8, key: &[u8]) -> bool {
        self.get(db, key).is_some()
    }

    /// Divides all keys of the database `db` into ranges, in ascending order. Adjacent ranges have
    /// different values.
    pub fn ranges(&self, db: u8) -> Vec<KeyRange<'_, T>> {
        let mut ranges = Vec::new();
        let mut open = KeyRange { start: &[], end: None, value: None };
        for Boundary { start, value, .. } in
            self.boundaries.get(usize::from(db)).into_iter().flatten()
        {
            if !start.is_empty() {
                ranges.push(KeyRange { end: Some(start.as_slice()), ..open });
            }
            open = KeyRange { start, end: None, value: *value };
        }
        ranges.push(open);
        ranges
    }
}

fn flatten<T: Copy + PartialEq>(values: &BTreeMap<Prefix, T>, db: u8) -> Vec<Boundary<T>> {
    let mut starts = Vec::new();
    for prefix in values.keys().filter(|prefix| prefix.db == db) {
        starts.push(prefix.bytes.clone());
        starts.extend(prefix.end());
    }
    starts.sort_unstable();
    let mut boundaries = Vec::<Boundary<T>>::new();
    for start in starts {
        // The prefixes of one key sort by their length, so the last match is the longest.
        let longest = values.iter().rfind(|(prefix, _)| prefix.matches(db, &start));
        let value = longest.map(|(_, value)| *value);
        if value != boundaries.last().and_then(|previous| previous.value) {
            boundaries.push(Boundary { head: head(&start), start, value });
        }
    }
    boundaries
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all keys of up to `length` bytes over an alphabet with adjacent and extreme bytes.
    fn keys(length: usize) -> Vec<Vec<u8>> {
        let mut all = vec![Vec::new()];
        if length > 0 {
            for rest in keys(length - 1) {
                all.extend([0, 254, 255].map(|first| [&[first][..], &rest].concat()));
            }
        }
        all
    }

    #[test]
    fn every_set_of_short_prefixes_maps_each_key_to_its_longest_prefix() {
        let prefixes = keys(2);
        let keys = keys(3);
        for subset in (0..1_u32 << prefixes.len()).filter(|bits| bits.count_ones() <= 4) {
            let chosen = || prefixes.iter().zip(0_u32..).filter(|(_, bit)| subset >> bit & 1 == 1);
            let entries = chosen().map(|(bytes, bit)| (Prefix::new(1, &bytes[..]).unwrap(), bit));
            let map = PrefixMap::new(entries).unwrap();
            let ranges = map.ranges(1);
            for key in keys.iter().map(Vec::as_slice) {
                let matching = chosen().filter(|(bytes, _)| key.starts_with(bytes));
                let longest = matching.max_by_key(|(bytes, _)| bytes.len()).map(|(_, bit)| bit);
                assert_eq!([0, 1, 2].map(|db| map.get(db, key)), [None, longest, None], "{map:?}");
                let around = ranges
                    .iter()
                    .filter(|it| it.start <= key && it.end.is_none_or(|end| key < end));
                assert_eq!(Vec::from_iter(around.map(|range| range.value)), [longest], "{map:?}");
            }
        }
    }

    #[test]
    fn prefixes_are_accepted_up_to_their_limits_and_no_further() {
        let longest = |number| Prefix::new(15, format!("{number:PREFIX_BYTES_MAX$}")).unwrap();
        for (count, fits) in [(PREFIXES_MAX, true), (PREFIXES_MAX + 1, false)] {
            let all = Vec::from_iter((0..count).map(longest));
            assert_eq!(Prefix::decode_all(&Prefix::encode_all(&all)), fits.then(|| all.clone()));
            assert_eq!(PrefixSet::new(all.into_iter().map(|it| (it, ()))).is_some(), fits);
        }
        assert!(Prefix::new(0, [0; PREFIX_BYTES_MAX + 1]).unwrap_err().contains("129 bytes"));
        assert!(Prefix::new(16, "").unwrap_err().contains("0 to 15"));
    }
}
