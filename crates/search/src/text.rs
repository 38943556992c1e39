//! Splits text into words, filters stop words and stems English words.
//!
//! The rules must equal those of Redis. LangGraph stores each user's namespace in a TEXT field as
//! one escaped word, such as `users\.u\-1`, so a different split could match another user's data.

use std::collections::BTreeSet;

use rust_stemmers::{Algorithm, Stemmer};

use crate::limits::WORD_BYTES_MAX;

/// Redis does not stem shorter words of a document. It stems query words of any length.
pub(crate) const STEMMED_BYTES_MIN: usize = 4;

const ENGLISH_STOP_WORDS: &str = "a an and are as at be but by for if in into is it no not of on \
    or such that the their then there these they this to was will with";

/// The lowercase words that are omitted from documents and queries.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StopWords(BTreeSet<Vec<u8>>);

impl StopWords {
    pub(crate) fn new(words: &[&[u8]]) -> Self {
        Self(words.iter().map(|word| word.to_ascii_lowercase()).collect())
    }

    pub(crate) fn english() -> Self {
        Self(ENGLISH_STOP_WORDS.split(' ').map(Vec::from).collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(Vec::as_slice)
    }

    pub(crate) fn contains(&self, word: &[u8]) -> bool {
        self.0.contains(word)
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

/// Splits text at unescaped spaces, tabs and punctuation. Line breaks do not separate words.
pub(crate) fn split(text: &[u8]) -> impl Iterator<Item = &[u8]> {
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
        b' ' | b'\t' => true,
        _ => byte.is_ascii_punctuation(),
    };
    before_nul(text).split(is_separator).filter(|token| !token.is_empty())
}

/// Replaces `word` with a document's `token` in lowercase, without escapes and control characters.
pub(crate) fn normalize(token: &[u8], word: &mut Vec<u8>) {
    word.clear();
    let mut escaped = false;
    for byte in token.iter().take(WORD_BYTES_MAX) {
        escaped = *byte == b'\\' && !escaped;
        if !escaped && !byte.is_ascii_control() {
            word.push(byte.to_ascii_lowercase());
        }
    }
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
