//! Splits text into words, filters stop words and stems English words.
//!
//! ASCII punctuation must split words as in Redis. LangGraph stores each user's namespace in a TEXT
//! field as one escaped word, such as `users\.u\-1`, so a different split could match another
//! user's data.

use std::collections::BTreeSet;

use rust_stemmers::{Algorithm, Stemmer};

use crate::folding::fold_word;
use crate::limits::WORD_BYTES_MAX;

/// The minimum length of a document's word that Redis stems. It stems query words of any length.
pub(crate) const STEMMED_BYTES_MIN: usize = 4;

const ENGLISH_STOP_WORDS: &str = "a an and are as at be but by for if in into is it no not of on \
    or such that the their then there these they this to was will with";

/// The folded words that are omitted from documents and queries.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StopWords {
    words: BTreeSet<Vec<u8>>,
    /// The length of the longest stop word, which rules out most other words without a lookup.
    bytes_max: usize,
}

impl StopWords {
    pub(crate) fn new(words: &[&[u8]]) -> Self {
        let words = BTreeSet::from_iter(words.iter().map(|word| fold_word(word)));
        Self { bytes_max: words.iter().map(Vec::len).max().unwrap_or(0), words }
    }

    pub(crate) fn english() -> Self {
        Self::new(&Vec::from_iter(ENGLISH_STOP_WORDS.split(' ').map(str::as_bytes)))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.words.iter().map(Vec::as_slice)
    }

    pub(crate) fn contains(&self, word: &[u8]) -> bool {
        word.len() <= self.bytes_max && self.words.contains(word)
    }
}

/// Returns the text before the first NUL byte, where Redis stops indexing a string.
pub(crate) fn before_nul(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Returns whether `byte` is ASCII whitespace. Unlike in Rust, this includes the vertical tab.
pub(crate) fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// Splits a text into its words, which still have their escapes.
pub(crate) fn split(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    split_at_ascii(text).flat_map(split_at_typography)
}

/// Splits at the spaces, quotation marks, dashes and sentence marks beyond ASCII, which keyboards
/// and editors insert on their own. The list is part of the cluster format. Redis has no such list.
pub(crate) fn split_at_typography(token: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_separator = |character| {
        matches!(character,
            '\u{a0}' | '¡' | '«' | '»' | '¿' | '\u{2000}'..='\u{200a}' | '\u{2010}'..='\u{2029}'
            | '\u{202f}' | '‹' | '›' | '\u{3000}'..='。' | '〈'..='】' | '！' | '（' | '）' | '，'
            | '：' | '；' | '？' | '،' | '؟' | '।')
    };
    let text = if token.is_ascii() { None } else { str::from_utf8(token).ok() };
    let mut parts = text.map(|text| text.split(is_separator).map(str::as_bytes));
    let mut whole = Some(token);
    std::iter::from_fn(move || parts.as_mut().map_or_else(|| whole.take(), Iterator::next))
        .filter(|part| !part.is_empty())
}

/// Splits at unescaped whitespace and punctuation. Redis would join the words at a line break.
pub(crate) fn split_at_ascii(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut escaped = false;
    let is_separator = move |byte: &u8| match byte {
        _ if escaped => {
            escaped = false;
            false
        }
        b'\\' => {
            escaped = true;
            false
        }
        b'_' => false,
        _ => is_space(*byte) || byte.is_ascii_punctuation(),
    };
    before_nul(text).split(is_separator).filter(|token| !token.is_empty())
}

/// Replaces `word` with a document's folded `token`, without escapes and control characters.
pub(crate) fn normalize(token: &[u8], word: &mut Vec<u8>) {
    word.clear();
    let mut escaped = false;
    for byte in token.iter().take(WORD_BYTES_MAX) {
        escaped = *byte == b'\\' && !escaped;
        if !escaped && !byte.is_ascii_control() {
            word.push(byte.to_ascii_lowercase());
        }
    }
    if !word.is_ascii() {
        *word = fold_word(word);
    }
}

/// Returns false for most words that do not have `stem`, at a fraction of the cost of stemming.
/// Stemming removes a leading apostrophe, and otherwise changes at most the stem's last two bytes.
pub(crate) fn may_have_stem(word: &[u8], stem: &[u8]) -> bool {
    let unchanged = stem.len().saturating_sub(2).max(1);
    word.first() == Some(&b'\'')
        || (word.first() == stem.first() && word.starts_with(stem.get(..unchanged).unwrap_or(stem)))
}

/// Returns the bytes that a word must contain if its stem contains `part`. The last two bytes of a
/// stem may come from the stemmer, which adds only certain letters.
pub(crate) fn unstemmed_start(part: &[u8]) -> &[u8] {
    let added = part.iter().rev().take(2).take_while(|byte| b"eily".contains(byte)).count();
    part.split_at(part.len() - added).0
}

/// Returns the English stem of a lowercase word. Invalid UTF-8 and oversized words are unchanged.
pub(crate) fn stem(word: &[u8]) -> Vec<u8> {
    match str::from_utf8(word) {
        Ok(word) if word.len() <= WORD_BYTES_MAX => {
            Stemmer::create(Algorithm::English).stem(word).into_owned().into_bytes()
        }
        _ => word.to_vec(),
    }
}
