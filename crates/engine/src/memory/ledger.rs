//! Maintains the live tree's statistics incrementally, so that reporting them needs no traversal.

use super::inner::INNER_BYTES;
use super::key::Key;
use super::leaf::LEAF_BYTES;
use super::sizes::ALLOCATION_BYTES;
use super::value::Value;

/// Returns the resident bytes of a key, excluding its slot in the node.
pub(super) fn key_bytes(key: &Key) -> u64 {
    key.heap_len().map_or(0, |len| len as u64 + ALLOCATION_BYTES)
}

/// The statistics of one tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TreeCounters {
    /// Records in the tree.
    pub(super) records: u64,
    /// Lengths of all keys and values.
    pub(super) payload_bytes: u64,
    /// The number of leaves.
    pub(super) leaves: u64,
    /// The number of inner nodes.
    pub(super) inners: u64,
    /// The allocated bytes of the leaves' keys and inline values, plus the [`key_bytes`] of
    /// separators.
    pub(super) key_bytes: u64,
    /// The sum of [`Value::resident_bytes`] over all separately allocated values.
    pub(super) value_bytes: u64,
}

impl TreeCounters {
    /// Counts new content of a leaf. `bytes` is the size of the key and any inline value, and
    /// `apart` is a separately allocated value.
    #[inline]
    pub(super) fn added(&mut self, bytes: usize, apart: Option<&Value>) {
        self.payload_bytes += (bytes + apart.map_or(0, Value::len)) as u64;
        self.value_bytes += apart.map_or(0, Value::resident_bytes);
    }

    /// The reverse of [`TreeCounters::added`].
    #[inline]
    pub(super) fn removed(&mut self, bytes: usize, apart: Option<&Value>) {
        self.payload_bytes -= (bytes + apart.map_or(0, Value::len)) as u64;
        self.value_bytes -= apart.map_or(0, Value::resident_bytes);
    }

    /// Counts a change in the capacity of a leaf's buffer for keys and inline values.
    #[inline]
    pub(super) fn cells_resized(&mut self, old_bytes: usize, new_bytes: usize) {
        self.key_bytes = self.key_bytes + new_bytes as u64 - old_bytes as u64;
    }

    /// The number of nodes in the tree.
    pub(super) fn nodes(&self) -> u64 {
        self.leaves + self.inners
    }

    /// Resident bytes of nodes and keys.
    pub(super) fn node_bytes(&self) -> u64 {
        self.leaves * LEAF_BYTES + self.inners * INNER_BYTES + self.key_bytes
    }

    /// Resident bytes, overhead included.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.node_bytes() + self.value_bytes
    }
}
