//! The sizes of nodes, on which several parts of the tree depend.

/// Records of a full leaf. Copying a leaf that a view holds touches the reference count of every
/// value, which costs a cache miss each. Larger leaves would make writes beside a view slower, and
/// nothing else faster.
pub(super) const LEAF_MAX: usize = 32;
/// Values up to this length are stored beside their keys, which saves an allocation and a cache
/// miss. Longer ones would make insertions and copies of a leaf slow.
pub(super) const CELL_VALUE_BYTES_MAX: usize = 96;
/// Children of a full inner node.
pub(super) const INNER_MAX: usize = 128;
/// What the allocator adds to an allocation on average: a header, and rounding up to 16 bytes.
pub(super) const ALLOCATION_BYTES: u64 = 16;
