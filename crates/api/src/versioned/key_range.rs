//! One key or a range of keys, by etcd's rules for `key` and `range_end`.

use bytes::Bytes;

/// One key or a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    /// The first key. No key is empty, so a zero byte is the lowest one.
    pub key: Bytes,
    /// Empty: only `key`. A zero byte: all keys from `key` on. Otherwise the first key after the
    /// range.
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

    /// True if it names one key and no range.
    pub fn is_single(&self) -> bool {
        self.range_end.is_empty()
    }

    /// True if no key can be in it.
    pub fn is_empty(&self) -> bool {
        !self.contains(&self.key)
    }

    /// The first key after it, or `None` if it has no end.
    pub fn end(&self) -> Option<Bytes> {
        match &*self.range_end {
            b"" => Some([&*self.key, b"\0"].concat().into()),
            b"\0" => None,
            _ => Some(self.range_end.clone()),
        }
    }

    /// True if `key` is in it.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &*self.range_end {
            b"" => self.key == key,
            b"\0" => *self.key <= *key,
            end => *self.key <= *key && key < end,
        }
    }

    /// True if only keys that begin with `prefix` can be in it.
    pub fn is_within(&self, prefix: &[u8]) -> bool {
        let outer = Self::prefix(Bytes::copy_from_slice(prefix));
        self.key.starts_with(prefix)
            && outer.end().is_none_or(|limit| self.end().is_some_and(|end| end <= limit))
    }
}
