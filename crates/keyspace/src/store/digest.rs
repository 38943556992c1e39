//! Computes the state digest, a rolling hash over every put and delete of every batch, in order.
//!
//! Replicas compare their digests at the same log index. Equal digests show that the replicas wrote
//! the same data. They do not show that the data is still readable, which only a full read can
//! verify.

use quorate_engine::Patch;
use xxhash_rust::xxh3::xxh3_64;

/// Numbers of the operations. They are part of the digest, and so of the format.
const PUT: u64 = 1;
const DELETE: u64 = 2;
const ENTRY: u64 = 3;
const PATCH: u64 = 4;
const RENAME: u64 = 5;

/// The hash so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest(u64);

impl Digest {
    /// Continues from a stored value.
    pub(crate) fn new(value: u64) -> Self {
        Self(value)
    }

    pub(crate) fn value(self) -> u64 {
        self.0
    }

    /// Adds a record that was put.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.put_hashed(key, xxh3_64(value));
    }

    /// Adds a record that was put; only the hash of its value is known.
    pub(crate) fn put_hashed(&mut self, key: &[u8], value: u64) {
        self.chain(PUT, xxh3_64(key), value);
    }

    /// Adds bytes that were written into a record.
    pub(crate) fn patch(&mut self, key: &[u8], patch: &Patch<'_>) {
        self.chain(PATCH, xxh3_64(key), patch.offset as u64);
        self.chain(PATCH, xxh3_64(patch.bytes), 0);
    }

    /// Adds a record that was moved to another key.
    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8]) {
        self.chain(RENAME, xxh3_64(from), xxh3_64(to));
    }

    /// Adds a record that was deleted.
    pub(crate) fn delete(&mut self, key: &[u8]) {
        self.chain(DELETE, xxh3_64(key), 0);
    }

    /// Adds the end of an entry.
    pub(crate) fn entry(&mut self, index: u64, timestamp_ms: u64) {
        self.chain(ENTRY, index, timestamp_ms);
    }

    /// Hashes one block of fixed size per operation. Seeding the hash of a long value with the
    /// digest would be slower, because XXH3 has to prepare its secret for each seed.
    fn chain(&mut self, operation: u64, first: u64, second: u64) {
        let block = [
            self.0.to_le_bytes(),
            operation.to_le_bytes(),
            first.to_le_bytes(),
            second.to_le_bytes(),
        ];
        self.0 = xxh3_64(block.as_flattened());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key and its value; `None` if it is deleted.
    type Step = (&'static [u8], Option<&'static [u8]>);

    fn digest_of(steps: &[Step]) -> u64 {
        let mut digest = Digest::default();
        for (key, value) in steps {
            match value {
                Some(value) => digest.put(key, value),
                None => digest.delete(key),
            }
        }
        digest.value()
    }

    #[test]
    fn the_digest_has_its_documented_value() {
        let mut digest = Digest::default();
        digest.put(b"k", b"v");
        digest.delete(b"k");
        digest.entry(1, 1_000);
        assert_eq!(digest.value(), 0x86ac_b14e_bdd8_7747);
    }

    #[test]
    fn the_digest_depends_on_order_keys_values_and_operations() {
        let reference = digest_of(&[(b"a", Some(b"1")), (b"b", Some(b"2"))]);
        let others: [&[Step]; 5] = [
            &[(b"b", Some(b"2")), (b"a", Some(b"1"))],
            &[(b"a", Some(b"1")), (b"b", Some(b"3"))],
            &[(b"a", Some(b"1")), (b"c", Some(b"2"))],
            &[(b"a", Some(b"1")), (b"b", None)],
            &[(b"a", Some(b"1"))],
        ];
        for other in others {
            assert_ne!(digest_of(other), reference, "{other:?}");
        }
    }
}
