//! Computes a key's position in SCAN order, which sorts keys by hash slot and then by a hash of the
//! key name.

pub use quorate_api::slot::{SLOTS, slot};
use xxhash_rust::xxh3::xxh3_64;

/// The number of hash bits below the slot in a position.
pub(crate) const HASH_BITS: u32 = 48;
/// The total number of bits in a position.
pub(crate) const POSITION_BITS: u32 = HASH_BITS + SLOTS.ilog2();

/// The position of `key` in SCAN order: `slot << 48 | low 48 bits of XXH3(key)`. It depends only on
/// the key, so a cursor is valid on any node and after a failover.
pub(crate) fn position(key: &[u8]) -> u64 {
    let hash = xxh3_64(key) & ((1 << HASH_BITS) - 1);
    (u64::from(slot(key)) << HASH_BITS) | hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_one_hash_tag_share_a_slot_but_not_a_scan_position() {
        assert_eq!(slot(b"{a}1"), slot(b"{a}2"));
        assert_ne!(position(b"{a}1"), position(b"{a}2"));
        let slots = [b"{a}1", b"{a}2"].map(|key| position(key) >> HASH_BITS);
        assert_eq!(slots, [u64::from(slot(b"a")); 2]);
    }

    #[test]
    fn scan_positions_and_the_following_cursor_fit_in_a_signed_64_bit_integer() {
        assert!(position(b"x") < u64::from(SLOTS) << HASH_BITS);
        assert!((u64::from(SLOTS) << HASH_BITS) < i64::MAX.cast_unsigned());
    }
}
