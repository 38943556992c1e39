//! Computes a document's terms: the encoded values under which the inverted index lists it.
//!
//! Postings only propose candidates, which the collector tests. Terms may therefore lose detail,
//! but every matching document must be a candidate. Terms are replicated, so their encoding and the
//! work that they count are part of the cluster format.
//!
//! ```text
//! tag     the folded tag, truncated | 0x00
//! number  the 8 big-endian bytes of the double; the sign bit inverted, or all bits if negative
//! word    the normalized word or its stem | 0x00 | a 16-bit hash of the next word
//! ```
//!
//! The hash makes a rare phrase of common words selective, without storing positions.

use std::collections::BTreeSet;

use crate::limits::{TERM_BYTES_MAX, TERMS_MAX, WORD_BYTES_MAX};
use crate::pattern::stem_of;
use crate::words::TextFields;
use crate::work::VISIT_STEPS;
use crate::{Definition, Document, Error, Field, FieldKind, SortableMode, WorkBudget};

/// The field position under which the words of all TEXT fields are indexed, so that a search for a
/// word without a field modifier reads only one posting list.
pub const WORDS_POSITION: usize = 0xfffe;
/// Terminates a tag or a word, neither of which contains this byte.
pub(crate) const END: u8 = 0;
/// No encoded text contains this byte, so it ends the range of a prefix.
pub(crate) const ABOVE_ALL: u8 = 0xff;
/// Replaces each non-ASCII character in a tag of cluster format 5.
const NON_ASCII: u8 = 0x80;
/// Folding can lengthen a word by half, and stemming can add one byte.
const ENCODED_BYTES_MAX: usize = WORD_BYTES_MAX * 3 / 2 + 1;

/// The rules by which the terms of an index are computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TermFormat {
    /// Cluster format 5 has no terms for words, and distinguishes only the ASCII letters of tags.
    Five,
    /// Cluster format 6 also has [`word_terms`] and [`sketches`](crate::sketches).
    Six,
}

/// An encoded value of a TAG or NUMERIC field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term {
    /// The field's position in the schema.
    pub field: usize,
    /// The encoded value, which is never a proper prefix of another term of the field.
    pub bytes: Vec<u8>,
}

/// The terms of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Terms {
    /// All of the document's terms.
    Listed(BTreeSet<Term>),
    /// There are more than [`TERMS_MAX`] terms. The caller must make the document a candidate of
    /// every search, because an index must neither reject a write nor miss a match.
    TooMany,
}

/// Returns the terms of a document's TAG and NUMERIC fields. Fails only if `work` is exhausted or
/// a lookup in `document` fails.
///
/// Values of the wrong type are skipped, and do not affect other fields. The terms therefore remain
/// sufficient if a malformed hash field expires.
pub fn terms(
    definition: &Definition,
    document: &dyn Document,
    format: TermFormat,
    work: &mut WorkBudget,
) -> Result<Terms, Error> {
    let mut terms = BTreeSet::new();
    for field in definition.fields() {
        work.charge(VISIT_STEPS)?;
        if !has_terms(field, format) {
            continue;
        }
        for value in document.values(field)? {
            if let FieldKind::Tag(options) = field.kind {
                let Some(string) = value.string(work)? else { continue };
                for tag in options.split(string) {
                    work.charge(VISIT_STEPS)?;
                    if field.index_empty || !tag.is_empty() {
                        let mut bytes = encode_tag(&options.normalize(tag), format);
                        bytes.push(END);
                        terms.insert(Term { field: field.position, bytes });
                    }
                    if terms.len() > TERMS_MAX {
                        break;
                    }
                }
            } else if let Some(number) = value.number(work)? {
                terms.insert(Term { field: field.position, bytes: encode_number(number).to_vec() });
            }
            if terms.len() > TERMS_MAX {
                return Ok(Terms::TooMany);
            }
        }
    }
    Ok(Terms::Listed(terms))
}

/// Returns whether [`terms`] covers a field. A number that cannot be queried may still be sorted.
pub(crate) fn has_terms(field: &Field, format: TermFormat) -> bool {
    let is_sorted = format == TermFormat::Six && field.sortable != SortableMode::No;
    match field.kind {
        FieldKind::Tag(_) => !field.no_index,
        FieldKind::Numeric => !field.no_index || is_sorted,
        FieldKind::Text { .. } | FieldKind::Vector(_) => false,
    }
}

/// The terms of a document's TEXT fields, which belong to [`WORDS_POSITION`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WordTerms {
    /// The terms, sorted and distinct.
    pub terms: Vec<Vec<u8>>,
    /// The number of words in the document, or `None` if its words are not indexed.
    pub length: Option<usize>,
}

impl WordTerms {
    /// Returns the single placeholder term for a text that is too large to index. Every search for
    /// a word also reads this term's postings.
    pub fn oversized() -> Self {
        Self { terms: vec![word_term(b"", b"")], length: None }
    }

    /// Extracts the word from an encoded `term`, in the form that [`Statistics`](crate::Statistics)
    /// uses as a key.
    pub fn word_of(term: &[u8]) -> &[u8] {
        term.split_last_chunk::<3>().map_or(term, |(word, _)| word)
    }
}

/// Returns the terms of a document's words and of their stems.
pub fn word_terms(
    definition: &Definition,
    document: &dyn Document,
    work: &mut WorkBudget,
) -> Result<WordTerms, Error> {
    let mut texts = TextFields::new(definition, document);
    let Some(length) = texts.indexed_length(work)? else { return Ok(WordTerms::oversized()) };
    let mut terms = Vec::new();
    for field in definition.text_fields() {
        let words = texts.words(field, work)?;
        let pairs = words.iter().zip(words.iter().skip(1));
        let mut pairs = Vec::from_iter(pairs.filter(|(word, _)| !word.is_empty()));
        pairs.sort_unstable();
        let mut previous: &[u8] = b"";
        for (word, next) in pairs {
            terms.push(word_term(word, next));
            if std::mem::replace(&mut previous, word) != word
                && let Some(stem) = stem_of(word, work)?
                && stem != word
                && !stem.is_empty()
            {
                terms.push(word_term(&stem, b""));
            }
        }
    }
    terms.sort_unstable();
    terms.dedup();
    Ok(WordTerms { terms, length: Some(length) })
}

/// Returns the term of a `word` that precedes the word `next`.
pub(crate) fn word_term(word: &[u8], next: &[u8]) -> Vec<u8> {
    // FNV-1a with 32 bits, reduced to 16.
    let hash = next
        .iter()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    let [first, second, third, fourth] = hash.to_be_bytes();
    let mut term = encode(word);
    term.extend([END, first ^ third, second ^ fourth]);
    term
}

/// Truncates normalized text, and replaces each [`ABOVE_ALL`] byte with the next lower value. The
/// encoding of a prefix is still a prefix of the whole text's encoding.
pub(crate) fn encode(text: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(text.len().min(ENCODED_BYTES_MAX) + 3);
    encoded.extend(text.iter().take(ENCODED_BYTES_MAX).map(|byte| (*byte).min(ABOVE_ALL - 1)));
    encoded
}

/// Encodes a normalized tag or the prefix of one. Both formats agree on ASCII.
pub(crate) fn encode_tag(tag: &[u8], format: TermFormat) -> Vec<u8> {
    let bytes = tag.iter().filter_map(|byte| match (format, byte) {
        (_, 0x00..=0x7f) => Some(byte.to_ascii_lowercase()),
        (TermFormat::Six, _) => Some((*byte).min(ABOVE_ALL - 1)),
        (TermFormat::Five, 0x80..=0xbf) => None,
        (TermFormat::Five, 0xc0..=0xff) => Some(NON_ASCII),
    });
    bytes.take(TERM_BYTES_MAX).collect()
}

/// Encodes a number so that byte order is numeric order. Both zeros are equal, and NaN is last.
pub(crate) fn encode_number(number: f64) -> [u8; 8] {
    rank(number).to_be_bytes()
}

pub(crate) fn rank(number: f64) -> u64 {
    if number.is_nan() {
        u64::MAX
    } else if number < 0.0 {
        !number.to_bits()
    } else {
        number.to_bits() | (1 << 63)
    }
}
