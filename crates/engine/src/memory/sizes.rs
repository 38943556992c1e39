//! Defines the node size constants that several parts of the B+tree share.

/// The maximum number of records in a leaf. Copying a leaf that a view holds touches the reference
/// count of every value, at one cache miss each. Larger leaves would slow down writes while a view
/// is open, and speed up nothing.
pub(super) const LEAF_MAX: usize = 32;
/// Values up to this length are stored beside their keys, which saves an allocation and a cache
/// miss. Longer ones would make insertions and copies of a leaf slow.
pub(super) const CELL_VALUE_BYTES_MAX: usize = 96;
/// The maximum number of children of an inner node.
pub(super) const INNER_MAX: usize = 128;
/// What the allocator adds to a small allocation on average.
pub(super) const ALLOCATION_BYTES: u64 = 16;

/// Returns the memory that the binary's allocator uses for an allocation of `bytes`. It has four
/// size classes per power of two, and rounds large allocations to whole pages.
#[inline]
pub(super) fn allocated(bytes: usize) -> usize {
    let step = (bytes.next_power_of_two() / 8).clamp(16, 4096);
    (bytes + step - 1) & !(step - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocations_are_rounded_up_to_the_sizes_of_jemalloc() {
        let sizes = [1, 128, 129, 257, 1024, 1025, 4097, 14_337, 16_385, 1_000_000].map(allocated);
        assert_eq!(sizes, [16, 128, 160, 320, 1024, 1280, 5120, 16_384, 20_480, 1_003_520]);
    }
}
