//! Represents a single key or a key range with etcd's `key` and `range_end` conventions.

use bytes::Bytes;

/// One key or a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    /// The first key of the range. Keys cannot be empty, so a single zero byte is the lowest
    /// possible key.
    pub key: Bytes,
    /// The exclusive end of the range. An empty value selects only `key`, and a single zero byte
    /// selects all keys from `key` onwards.
    pub range_end: Bytes,
}

const ZERO: Bytes = Bytes::from_static(b"\0");

impl KeyRange {
    /// One key.
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), range_end: Bytes::new() }
    }

    /// All keys.
    pub fn all() -> Self {
        Self { key: ZERO, range_end: ZERO }
    }

    /// The keys that begin with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let key: Bytes = prefix.into();
        if key.is_empty() {
            return Self::all();
        }
        let mut end = key.to_vec();
        while let Some(last) = end.pop() {
            if let Some(next) = last.checked_add(1) {
                end.push(next);
                return Self { key, range_end: end.into() };
            }
        }
        Self { key, range_end: ZERO }
    }

    /// Returns true if this value selects a single key instead of a range.
    pub fn is_single(&self) -> bool {
        self.range_end.is_empty()
    }

    /// Returns true if the range cannot contain any key.
    pub fn is_empty(&self) -> bool {
        !self.contains(&self.key)
    }

    /// Returns the exclusive end of the range, or `None` if the range is unbounded.
    pub fn end(&self) -> Option<Bytes> {
        match &*self.range_end {
            b"" => Some([&*self.key, b"\0"].concat().into()),
            b"\0" => None,
            _ => Some(self.range_end.clone()),
        }
    }

    /// Returns true if the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &*self.range_end {
            b"" => self.key == key,
            b"\0" => *self.key <= *key,
            end => *self.key <= *key && key < end,
        }
    }

    /// Returns true if every possible key in the range starts with `prefix`.
    pub fn is_within(&self, prefix: &[u8]) -> bool {
        let outer = Self::prefix(Bytes::copy_from_slice(prefix));
        self.key.starts_with(prefix)
            && outer.end().is_none_or(|limit| self.end().is_some_and(|end| end <= limit))
    }
}
