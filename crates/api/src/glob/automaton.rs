//! Matches a pattern without backtracking, with the Shift-And algorithm.
//!
//! Bit `n` of the state is set if the text so far matches the first `n` elements of the pattern.
//! One byte of text costs a few operations per 64 elements, however long a class is.

use super::{ByteMatcher, element};

const WORD_BITS: usize = u64::BITS as usize;
/// Longer patterns are not compiled, because the table needs 32 bytes for each element.
pub(super) const ELEMENTS_MAX: usize = crate::limits::KEY_BYTES_MAX;

/// A 64-bit slice of each of the automaton's bit masks.
#[derive(Debug)]
struct MaskWord {
    /// For each byte, the elements that match it.
    takes: [u64; 256],
    /// The elements that match any byte.
    any: u64,
    /// The elements that a `*` follows.
    stars: u64,
}

/// A compiled pattern.
#[derive(Debug)]
pub(super) struct Automaton {
    words: Vec<MaskWord>,
    elements: usize,
}

impl Automaton {
    /// Compiles `pattern`. Returns `None` if the pattern has too many elements.
    pub(super) fn new(mut pattern: &[u8]) -> Option<Self> {
        let empty = || MaskWord { takes: [0; 256], any: 0, stars: 0 };
        let (mut words, mut elements) = (vec![empty()], 0);
        loop {
            while let [b'*', tail @ ..] = pattern {
                words.last_mut()?.stars |= 1 << (elements % WORD_BITS);
                pattern = tail;
            }
            let mut listed = [false; 256];
            let list = |low: u8, high: u8| {
                listed.get_mut(usize::from(low)..=usize::from(high)).unwrap_or_default().fill(true);
            };
            let Some((next, tail)) = element(pattern, list) else {
                return Some(Self { words, elements });
            };
            (pattern, elements) = (tail, elements + 1);
            if elements > ELEMENTS_MAX {
                return None;
            }
            words.resize_with(elements / WORD_BITS + 1, empty);
            let (word, bit) = (words.last_mut()?, 1 << (elements % WORD_BITS));
            match next {
                ByteMatcher::Any => word.any |= bit,
                ByteMatcher::Byte(byte) => *word.takes.get_mut(usize::from(byte))? |= bit,
                ByteMatcher::Class { is_negated } => {
                    for (takes, is_listed) in word.takes.iter_mut().zip(listed) {
                        *takes |= if is_listed == is_negated { 0 } else { bit };
                    }
                }
            }
        }
    }

    /// True when all of `text` matches.
    pub(super) fn matches(&self, text: &[u8]) -> bool {
        if text.len() < self.elements {
            return false;
        }
        let mut state = vec![1_u64];
        state.resize(self.words.len(), 0);
        for byte in text {
            let mut carry = 0;
            for (bits, word) in state.iter_mut().zip(&self.words) {
                let takes = word.any | word.takes.get(usize::from(*byte)).unwrap_or(&0);
                let moved = *bits << 1 | carry;
                carry = *bits >> (WORD_BITS - 1);
                *bits = (moved & takes) | (*bits & word.stars);
            }
        }
        state.last().is_some_and(|bits| bits >> (self.elements % WORD_BITS) & 1 == 1)
    }
}
