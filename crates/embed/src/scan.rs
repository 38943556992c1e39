//! Iterates over the keys that start with a prefix, fetching one page at a time with `SCAN`.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_api::{OwnedArgs, Reply};

use crate::error::Error;
use crate::kv::odd;
use crate::store::Store;

/// The `COUNT` argument of `SCAN`: about how many keys the node examines for one page.
const PAGE: &str = "1000";

/// A cursor over the keys that start with a prefix, created by [`Store::scan`].
///
/// A key that exists throughout the scan is returned exactly once. A key that is created or deleted
/// during the scan may or may not be returned. Nodes keep no state for a scan, so the cursor is
/// valid on every node and after any failure.
#[derive(Clone, Debug)]
pub struct Scan {
    store: Store,
    pattern: Vec<u8>,
    /// The `SCAN` cursor for the next page, or `None` after the last page.
    cursor: Option<Bytes>,
    page: VecDeque<Bytes>,
}

/// Returns a glob pattern that matches exactly the keys that start with `prefix`.
fn beginning(prefix: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::with_capacity(prefix.len() + 1);
    for byte in prefix {
        if matches!(byte, b'*' | b'?' | b'[' | b']' | b'\\' | b'^' | b'-') {
            pattern.push(b'\\');
        }
        pattern.push(*byte);
    }
    pattern.push(b'*');
    pattern
}

impl Scan {
    pub(crate) fn new(store: Store, prefix: &[u8]) -> Self {
        let cursor = Some(Bytes::from_static(b"0"));
        Self { store, pattern: beginning(prefix), cursor, page: VecDeque::new() }
    }

    /// Returns the next key, or `None` when the scan is complete. Keys are returned in no
    /// particular order.
    ///
    /// # Errors
    /// Returns an [`Error`] if the next page cannot be fetched. Call `next` again to resume at the
    /// same position.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(key) = self.page.pop_front() {
                return Ok(Some(key));
            }
            let Some(cursor) = &self.cursor else { return Ok(None) };
            let parts: [&[u8]; 6] =
                [b"SCAN", cursor, b"MATCH", &self.pattern, b"COUNT", PAGE.as_bytes()];
            let reply = self.store.call(OwnedArgs::new(parts)).await?;
            self.take(&reply)?;
        }
    }

    fn take(&mut self, reply: &Reply) -> Result<(), Error> {
        let Reply::Array(parts) = reply else { return Err(odd(reply)) };
        let [Reply::Bulk(cursor), Reply::Array(keys)] = parts.as_slice() else {
            return Err(odd(reply));
        };
        for key in keys {
            let Reply::Bulk(key) = key else { return Err(odd(key)) };
            self.page.push_back(key.clone());
        }
        self.cursor = Some(cursor.clone()).filter(|cursor| cursor.as_ref() != b"0");
        Ok(())
    }

    /// Collects all remaining keys into a vector. Use [`Scan::next`] instead if many keys may
    /// match.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn collect(mut self) -> Result<Vec<Bytes>, Error> {
        let mut keys = Vec::new();
        while let Some(key) = self.next().await? {
            keys.push(key);
        }
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glob_characters_in_a_prefix_are_escaped() {
        assert_eq!(beginning(b""), b"*");
        assert_eq!(beginning(b"a*[b]\\"), br"a\*\[b\]\\*");
    }
}
