//! Defines the tombstone value, which marks a deleted record when a memory engine is an overlay on
//! another state.
//!
//! In a leaf it is a flag, so that deleting allocates nothing. Outside of a leaf, its address
//! distinguishes it from any other value.

use bytes::Bytes;

static BYTE: [u8; 1] = [0];
/// The tombstone as readers get it. It is a `Bytes`, because a clone of that keeps the address.
pub(super) static GONE: Bytes = Bytes::from_static(&BYTE);

/// True for the value that [`super::MemoryEngine::put_tombstone`] writes.
#[inline]
pub(crate) fn is_gone(value: &[u8]) -> bool {
    std::ptr::eq(value, BYTE.as_slice())
}
