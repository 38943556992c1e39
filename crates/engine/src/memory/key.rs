//! Defines the separator keys of inner nodes, which are stored inline if they are short, and the
//! search key that is compared with them.
//!
//! With every key in a box of its own, each comparison of a binary search would follow a pointer
//! into cold memory. 30 bytes plus a length and a tag fill half a cache line, so a search touches
//! the node and nothing else.

use std::cmp::Ordering;

use super::fingerprint::{fingerprint_of, hash_of};

/// The longest key that needs no allocation.
pub(super) const INLINE_BYTES_MAX: usize = 30;

const _: () = assert!(size_of::<Key>() == 32, "two keys fill a cache line");

/// A key inside a node. Aligned, so that none is split between two cache lines.
#[derive(Clone, Debug)]
#[repr(align(32))]
pub(super) enum Key {
    /// Up to [`INLINE_BYTES_MAX`] bytes. Invariant: `bytes` is zero from `len` on, so that padded
    /// keys can be compared as a whole.
    Inline { len: u8, bytes: [u8; INLINE_BYTES_MAX] },
    /// Longer keys. The beginning is stored here a second time: it decides most comparisons without
    /// following the pointer.
    Heap { beginning: [u8; BEGINNING_BYTES], bytes: Box<[u8]> },
}

/// How many leading bytes of a long key are stored inline: as many as fit beside the pointer.
const BEGINNING_BYTES: usize = 15;

impl Key {
    /// Copies `bytes`.
    pub(super) fn new(bytes: &[u8]) -> Self {
        match u8::try_from(bytes.len()) {
            Ok(len) if bytes.len() <= INLINE_BYTES_MAX => Self::Inline { len, bytes: pad(bytes) },
            _ => {
                let beginning = bytes.first_chunk().copied().unwrap_or_default();
                Self::Heap { beginning, bytes: bytes.into() }
            }
        }
    }

    /// The shortest key that is above `low` and not above `high`, to separate two neighbours. Short
    /// separators stay inline in the upper levels, even when the keys are long.
    pub(super) fn between(low: &[u8], high: &[u8]) -> Self {
        debug_assert!(low < high, "a separator parts two different keys in order");
        let common = low.iter().zip(high).take_while(|(a, b)| a == b).count();
        Self::new(high.get(..=common).unwrap_or(high))
    }

    /// The key's bytes.
    pub(super) fn as_slice(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => bytes.get(..usize::from(*len)).unwrap_or_default(),
            Self::Heap { bytes, .. } => bytes,
        }
    }

    /// Length of the key's own allocation in bytes; `None` when the key is stored inline.
    pub(super) fn heap_len(&self) -> Option<usize> {
        match self {
            Self::Inline { .. } => None,
            Self::Heap { bytes, .. } => Some(bytes.len()),
        }
    }
}

/// A zero-padded key as integers with the same sort order.
pub(super) type KeyWords = [u64; 4];

/// Compares word by word. The loop is written out, because whether `zip` is inlined depends on how
/// the compiler divides the crate.
#[inline]
pub(super) fn compare_words(one: KeyWords, other: KeyWords) -> Ordering {
    if one[0] != other[0] {
        one[0].cmp(&other[0])
    } else if one[1] != other[1] {
        one[1].cmp(&other[1])
    } else if one[2] != other[2] {
        one[2].cmp(&other[2])
    } else {
        one[3].cmp(&other[3])
    }
}

/// A search key, prepared once per operation for the comparisons during the descent.
#[derive(Debug, Default)]
pub(super) struct SearchKey<'a> {
    bytes: &'a [u8],
    /// The key's first bytes, packed eight to an integer.
    eights: [u64; 4],
    /// The first bytes again, as numbers that compare like a padded key.
    words: KeyWords,
    hash: u64,
}

impl<'a> SearchKey<'a> {
    /// Prepares `bytes`.
    #[inline]
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self::hashed(bytes, hash_of(bytes))
    }

    /// Prepares `bytes`, whose [`hash_of`] is known.
    #[inline]
    pub(super) fn hashed(bytes: &'a [u8], hash: u64) -> Self {
        let eights = eights(bytes);
        let words = words_of(&eights);
        Self { bytes, eights, words, hash }
    }

    /// The bytes looked for.
    pub(super) fn as_slice(&self) -> &'a [u8] {
        self.bytes
    }

    /// The first [`INLINE_BYTES_MAX`] bytes of the key looked for.
    pub(super) fn words(&self) -> &KeyWords {
        &self.words
    }

    /// Returns eight bytes of the key from `at` on, padded with zeros, as an integer with the same
    /// sort order.
    #[inline]
    pub(super) fn head(&self, at: usize) -> u64 {
        // Shift the result out of `eights`. A load of eight bytes that span two recent stores would
        // have to wait for both stores.
        match self.eights.get(at / 8..) {
            Some([high, low, ..]) if at <= INLINE_BYTES_MAX - 8 => {
                let bits = at % 8 * 8;
                (high << bits) | (low >> 1 >> (63 - bits))
            }
            _ => head(self.bytes, at),
        }
    }

    /// The fingerprint of the key looked for.
    pub(super) fn fingerprint(&self) -> u8 {
        fingerprint_of(self.hash)
    }

    /// The hash of the key looked for.
    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    /// Compares the probe with `key` in byte order.
    ///
    /// Padding with zeros preserves the order. Where one key ends and the other continues, the zero
    /// is compared with a byte that is not smaller. If everything is equal, the lengths decide
    /// (`"a" < "a\0"`). This also holds for a probe longer than the padding, since only inline keys
    /// are compared that way.
    #[inline]
    pub(super) fn compare(&self, key: &Key) -> Ordering {
        match key {
            Key::Inline { len, bytes } => {
                let by_length = || self.bytes.len().cmp(&usize::from(*len));
                compare_words(self.words, words(bytes)).then_with(by_length)
            }
            Key::Heap { beginning, bytes } => {
                // Compare the 15 inline bytes as two overlapping 8-byte integers, as in `words`.
                let last = BEGINNING_BYTES - 8;
                let ours = [self.head(0), self.head(last)];
                let theirs = [head(beginning, 0), head(beginning, last)];
                ours.cmp(&theirs).then_with(|| self.bytes.cmp(bytes))
            }
        }
    }
}

/// The eight bytes of `key` from `at` on, as a number that sorts as they do.
#[inline]
pub(super) fn head(key: &[u8], at: usize) -> u64 {
    let rest = key.get(at..).unwrap_or_default();
    if let Some(bytes) = rest.first_chunk() {
        return u64::from_be_bytes(*bytes);
    }
    if let (Some(last), false) = (key.last_chunk(), rest.is_empty()) {
        return u64::from_be_bytes(*last) << (8 * (8 - rest.len()));
    }
    let mut bytes = [0; 8];
    for (to, from) in bytes.iter_mut().zip(rest) {
        *to = *from;
    }
    u64::from_be_bytes(bytes)
}

/// The first bytes of `bytes`, filled up with zeros.
#[inline]
pub(super) fn pad(bytes: &[u8]) -> [u8; INLINE_BYTES_MAX] {
    let mut padded = [0; INLINE_BYTES_MAX];
    let head = bytes.get(..INLINE_BYTES_MAX).unwrap_or(bytes);
    if let Some(target) = padded.get_mut(..head.len()) {
        target.copy_from_slice(head);
    }
    padded
}

/// The first [`INLINE_BYTES_MAX`] bytes of `bytes`, eight to a number, filled up with zeros. Does
/// not copy them first: copying a few bytes would cost a function call.
#[inline]
fn eights(bytes: &[u8]) -> [u64; 4] {
    let bytes = bytes.get(..INLINE_BYTES_MAX).unwrap_or(bytes);
    let (chunks, rest) = bytes.as_chunks::<8>();
    let eight = |nth: usize| chunks.get(nth).map_or(0, |chunk| u64::from_be_bytes(*chunk));
    let mut eights = [eight(0), eight(1), eight(2), eight(3)];
    if let (Some(eight), false) = (eights.get_mut(chunks.len()), rest.is_empty()) {
        // Load the key's last eight bytes. The shift then drops the bytes that the previous integer
        // already holds.
        let last = match bytes.last_chunk() {
            Some(last) => u64::from_be_bytes(*last),
            None => rest.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)),
        };
        *eight = last << (8 * (8 - rest.len()));
    }
    eights
}

/// A padded key as big-endian numbers: comparing four of them is much cheaper than calling `memcmp`
/// for 30 bytes. The last two overlap. That does not change the order, because the shared bytes
/// have already compared equal.
#[inline]
pub(super) fn words(padded: &[u8; INLINE_BYTES_MAX]) -> KeyWords {
    let word = |at: usize| {
        padded.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |bytes| u64::from_be_bytes(*bytes))
    };
    [word(0), word(8), word(16), word(INLINE_BYTES_MAX - 8)]
}

/// The [`words`] of a key whose first bytes are `eights`.
#[inline]
fn words_of(eights: &[u64; 4]) -> KeyWords {
    let [first, second, third, rest] = *eights;
    [first, second, third, third << 48 | rest >> 16]
}

/// The [`words`] of the first bytes of `key`.
#[inline]
pub(super) fn words_padded(key: &[u8]) -> KeyWords {
    words_of(&eights(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples() -> Vec<Vec<u8>> {
        let mut samples = vec![vec![], vec![0], vec![0, 0], b"a".to_vec(), b"a\0".to_vec()];
        for len in [1, 7, 8, 9, 29, 30, 31, 32, 255, 256, 300] {
            samples.push(vec![b'x'; len]);
            samples.push(vec![0; len]);
            samples.push(vec![255; len]);
            let mut last_differs = vec![b'x'; len];
            *last_differs.last_mut().unwrap() = 0;
            samples.push(last_differs);
        }
        // Keys that differ right before and after the place where the stored beginning of a long
        // key ends.
        for at in [0, 7, BEGINNING_BYTES - 1, BEGINNING_BYTES, 35] {
            let mut differs = vec![b'x'; 40];
            differs[at] = b'y';
            samples.push(differs);
        }
        samples
    }

    #[test]
    fn a_search_key_compares_with_stored_keys_in_byte_order() {
        for a in samples() {
            for b in samples() {
                let (probe, key) = (SearchKey::new(&a), Key::new(&b));
                assert_eq!(probe.compare(&key), a.cmp(&b), "{a:?} {b:?}");
            }
        }
    }

    #[test]
    fn a_search_key_yields_the_same_integers_as_the_zero_padded_key() {
        for len in 0..40 {
            let key: Vec<u8> = (1..).take(len).collect();
            assert_eq!(*SearchKey::new(&key).words(), words(&pad(&key)), "{len} bytes");
            assert_eq!(words_padded(&key), words(&pad(&key)), "{len} bytes");
            for at in 0..40 {
                assert_eq!(
                    SearchKey::new(&key).head(at),
                    head(&key, at),
                    "{len} bytes, from {at} on"
                );
            }
        }
    }

    #[test]
    fn a_key_round_trips_and_uses_the_heap_only_above_the_inline_limit() {
        for a in samples() {
            assert_eq!(Key::new(&a).as_slice(), a);
            assert_eq!(Key::new(&a).heap_len().is_some(), a.len() > INLINE_BYTES_MAX);
        }
    }

    #[test]
    fn a_separator_sorts_after_the_left_key_and_at_or_before_the_right_key() {
        for a in samples() {
            for b in samples().into_iter().filter(|b| a < *b) {
                let separator = Key::between(&a, &b);
                assert!(separator.as_slice() > a.as_slice(), "{a:?} {b:?}");
                assert!(separator.as_slice() <= b.as_slice(), "{a:?} {b:?}");
            }
        }
    }
}
