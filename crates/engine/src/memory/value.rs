//! Represents a value that is too long to be stored inline in a leaf. A smaller value shares one
//! allocation with its reference count, and a large value keeps the caller's buffer.

use bytes::{Bytes, BytesMut};
use triomphe::Arc;

use super::prefetch::Region;
use super::sizes::{ALLOCATION_BYTES, CELL_VALUE_BYTES_MAX, allocated};
use crate::engine::FoundValue;

/// The size limit for copied values. Longer values keep the caller's buffer. Up to this size,
/// copying costs less than sharing through `Bytes`, which takes one more allocation that is in a
/// separate cache line and must be read before every change.
pub(super) const SMALL_BYTES_MAX: usize = 1280;

/// The size limit for defragmenting a value. Longer values have their own pages, so moving them
/// would free none.
pub(super) const MOVED_BYTES_MAX: usize = 16 * 1024;

/// The size of a value's slot in a leaf.
const PLACE_BYTES: u64 = size_of::<Value>() as u64;
/// The size of the reference count in front of a small value.
const COUNT_BYTES: usize = size_of::<usize>();
/// Bytes that a large value takes besides its own: the box, and what `bytes` allocates once it is
/// shared.
const LARGE_BYTES: u64 =
    size_of::<Bytes>() as u64 + 3 * size_of::<usize>() as u64 + 2 * ALLOCATION_BYTES;

const _: () = assert!(size_of::<Value>() == 16, "four values fill a cache line");

/// A value in a leaf.
#[derive(Clone, Debug)]
pub(super) enum Value {
    /// At most [`SMALL_BYTES_MAX`] bytes.
    Small(Arc<[u8]>),
    /// Longer values.
    Large(Box<Bytes>),
}

/// A value that is put into the tree.
#[derive(Debug)]
pub(super) enum NewValue<'a> {
    /// A value that the tree copies.
    Copied(&'a [u8]),
    /// A value whose buffer the tree keeps without copying.
    Given(Bytes),
}

impl<'a> NewValue<'a> {
    /// Returns the bytes to store inline in the cell, and the value to store separately. One of the
    /// two is empty.
    #[inline]
    pub(super) fn into_parts(self) -> (&'a [u8], Option<Value>) {
        match self {
            Self::Copied(bytes) if bytes.len() <= CELL_VALUE_BYTES_MAX => (bytes, None),
            Self::Copied(bytes) => (&[], Some(Value::copy_of(bytes))),
            Self::Given(bytes) => (&[], Some(Value::as_given(bytes))),
        }
    }
}

impl Value {
    /// Wraps `value` without copying it.
    pub(super) fn as_given(value: Bytes) -> Self {
        Self::Large(Box::new(value))
    }

    /// Copies `value`.
    pub(super) fn copy_of(value: &[u8]) -> Self {
        match value.len() {
            0..=SMALL_BYTES_MAX => Self::Small(Arc::from(value)),
            _ => Self::as_given(Bytes::copy_from_slice(value)),
        }
    }

    /// Returns a copy of the value in new allocations.
    pub(super) fn moved(&self) -> Self {
        match self {
            Self::Small(bytes) => Self::copy_of(bytes),
            Self::Large(bytes) if bytes.len() > MOVED_BYTES_MAX => {
                Self::as_given(Bytes::clone(bytes))
            }
            Self::Large(bytes) => Self::as_given(Bytes::copy_from_slice(bytes)),
        }
    }

    /// The bytes.
    #[inline]
    pub(super) fn as_slice(&self) -> &[u8] {
        match self {
            Self::Small(bytes) => bytes,
            Self::Large(bytes) => bytes,
        }
    }

    /// The memory that a read or write of the value touches first.
    #[inline]
    pub(super) fn lines(&self) -> Region {
        match self {
            Self::Small(bytes) => Region::counted::<[u8]>(bytes),
            Self::Large(bytes) => Region::of::<Bytes>(bytes),
        }
    }

    /// Returns the value's length in bytes.
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Small(bytes) => bytes.len(),
            Self::Large(bytes) => bytes.len(),
        }
    }

    /// The value, for a reader.
    pub(super) fn lend(&self) -> FoundValue<'_> {
        match self {
            Self::Small(bytes) => FoundValue::Small(bytes),
            Self::Large(bytes) => FoundValue::Lent(bytes),
        }
    }

    /// Returns true if the value is not shared.
    pub(super) fn is_unique(&self) -> bool {
        match self {
            Self::Small(bytes) => bytes.is_unique(),
            Self::Large(bytes) => bytes.is_unique(),
        }
    }

    /// Overwrites this value in place with `value`. Returns false unless the value is small, not
    /// shared, and of the same length.
    pub(super) fn overwrite(&mut self, value: &[u8]) -> bool {
        let Self::Small(bytes) = self else { return false };
        if bytes.len() != value.len() {
            return false;
        }
        let Some(place) = Arc::get_mut(bytes) else { return false };
        place.copy_from_slice(value);
        true
    }

    /// Converts a large, unshared value to a mutable buffer. Returns any other value unchanged as
    /// the error.
    pub(super) fn into_sole(self) -> Result<BytesMut, Self> {
        match self {
            Self::Large(bytes) => bytes.try_into_mut().map_err(Self::as_given),
            Self::Small(_) => Err(self),
        }
    }

    /// Returns the value's resident bytes, including its slot in a leaf.
    ///
    /// The spare capacity of a growing value is left out: most of that was never touched. A large
    /// value that is a slice of a bigger buffer keeps all of that buffer in memory, which this
    /// can't see. So callers of `put` should pass values with a buffer of their own.
    pub(super) fn resident_bytes(&self) -> u64 {
        match self {
            Self::Small(bytes) => allocated(bytes.len() + COUNT_BYTES) as u64 + PLACE_BYTES,
            Self::Large(bytes) => allocated(bytes.len()) as u64 + LARGE_BYTES + PLACE_BYTES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_all_lengths_give_their_bytes_back() {
        for len in [0, 1, 16, 256, SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1, 100_000] {
            let bytes = Bytes::from(vec![7; len]);
            for value in [Value::copy_of(&bytes), Value::as_given(bytes.clone())] {
                assert_eq!((value.as_slice(), value.len()), (&bytes[..], len));
                assert_eq!(value.lend().into_bytes(), bytes);
            }
        }
    }

    #[test]
    fn only_small_unshared_values_of_the_same_length_are_overwritten_in_place() {
        let mut value = Value::copy_of(b"one");
        assert!(!value.overwrite(b"four"), "another length");
        let held = value.clone();
        assert!(!value.overwrite(b"two"), "somebody holds it");
        assert_eq!(held.as_slice(), b"one");
        drop(held);
        assert!(value.overwrite(b"two"));
        assert_eq!(value.as_slice(), b"two");
        assert!(!Value::as_given(Bytes::from_static(b"one")).overwrite(b"two"), "not in one piece");
    }

    #[test]
    fn large_values_are_shared_and_keep_their_address() {
        let bytes = Bytes::from(vec![1; SMALL_BYTES_MAX + 1]);
        assert_eq!(Value::as_given(bytes.clone()).as_slice().as_ptr(), bytes.as_ptr());
        let short = Bytes::from_static(b"short");
        assert_eq!(Value::as_given(short.clone()).as_slice().as_ptr(), short.as_ptr());
    }
}
