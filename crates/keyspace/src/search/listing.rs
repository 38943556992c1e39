//! Computes and encodes the *listing* of a document: its validity and the terms of its postings.

use std::collections::{BTreeMap, BTreeSet};

use quorate_engine::{EngineError, Reader};
use quorate_search::{TermFormat, Terms, WORDS_POSITION, WordTerms};

use super::document::StoredDocument;
use crate::context::reading::ReadContext;
use crate::layout::codec::put_slice;
use crate::layout::record::Record;
use crate::layout::search_index::{Index, Schema, decode_slices};
use crate::layout::search_state::{IndexProgress, OVERSIZED_TERM, term};
use crate::layout::space::damaged;

/// The work of indexing one document, in records. Indexing runs on the event loop.
const RECORDS_MAX: u64 = 1024;
/// The additional work of indexing a document's words. The largest indexed text needs less.
const WORD_RECORDS_MAX: u64 = 8 * 1024;
/// The total size of the copies of a document's key in its postings. Words have their own limit.
const KEY_COPIES_BYTES_MAX: usize = 1024 * 1024;
/// The memory engine's overhead per posting. It is small, because postings are packed into leaves.
const POSTING_OVERHEAD_BYTES: usize = 12;

const IS_VALID: u8 = 1;
const HAS_LENGTH: u8 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DocumentTerms {
    /// False if a value does not fit its field's type, so that no search returns the document.
    /// A document that exceeds the work limit before such a value is found counts as valid.
    pub(super) is_valid: bool,
    /// The number of words of a valid document whose words are indexed. Only such a document counts
    /// in the statistics for scores.
    pub(super) length: Option<u32>,
    pub(super) terms: BTreeSet<Vec<u8>>,
}

/// The result of indexing one document.
pub(super) struct IndexResult {
    pub(super) listing: DocumentTerms,
    /// The sketch (a low-precision copy) of each vector, by the term of the vector's field.
    pub(super) sketches: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The work in records.
    pub(super) records: u64,
}

impl IndexResult {
    /// Indexes a `record` of the schema's type. The result ignores expiry, because the removal of a
    /// key or field queues the key again.
    pub(super) fn compute(
        reader: &dyn Reader,
        Index { schema, state }: &Index,
        key: &[u8],
        record: &Record<'_>,
    ) -> Result<Self, EngineError> {
        let format = state.format_of(key);
        let mut indexed = Self::without_words(reader, schema, format, key, record)?;
        if format == TermFormat::Six
            && schema.definition.text_fields().next().is_some()
            && !indexed.listing.terms.contains(OVERSIZED_TERM)
        {
            indexed.add_words(reader, schema, key, record)?;
        }
        Ok(indexed)
    }

    /// Indexes the tags, numbers and vectors, which also decides whether the document is valid.
    pub(super) fn without_words(
        reader: &dyn Reader,
        schema: &Schema,
        format: TermFormat,
        key: &[u8],
        record: &Record<'_>,
    ) -> Result<Self, EngineError> {
        let stored = StoredDocument::open(reader, schema, record, None, RECORDS_MAX)?;
        let mut is_valid = true;
        let mut vectors = Vec::new();
        let (terms, records) = stored.run(None, |document, work| {
            is_valid = quorate_search::is_indexable(&schema.definition, document, work)?;
            if format == TermFormat::Six {
                vectors = quorate_search::sketches(&schema.definition, document, work)?;
            }
            quorate_search::terms(&schema.definition, document, format, work)
        })?;
        let mut sketches = BTreeMap::new();
        let terms = match terms {
            Ok(Terms::Listed(terms))
                if (terms.len() + vectors.len()) * key.len() <= KEY_COPIES_BYTES_MAX =>
            {
                sketches.extend(vectors.into_iter().map(|(field, it)| (term(field, b""), it)));
                let values = terms.iter().map(|it| term(it.field, &it.bytes));
                values.chain(sketches.keys().cloned()).collect()
            }
            // The document is too large to index. Every error here means that a limit was exceeded.
            Ok(_) | Err(_) => BTreeSet::from([OVERSIZED_TERM.to_vec()]),
        };
        Ok(Self { listing: DocumentTerms { is_valid, length: None, terms }, sketches, records })
    }

    fn add_words(
        &mut self,
        reader: &dyn Reader,
        schema: &Schema,
        key: &[u8],
        record: &Record<'_>,
    ) -> Result<(), EngineError> {
        let stored = StoredDocument::open(reader, schema, record, None, WORD_RECORDS_MAX)?;
        let (words, records) = stored.run(None, |document, work| {
            quorate_search::word_terms(&schema.definition, document, work)
        })?;
        let words = match words {
            Ok(words) if words.terms.len() * key.len() <= KEY_COPIES_BYTES_MAX => words,
            // The text is too large to index. Every error here means that a limit was exceeded.
            Ok(_) | Err(_) => WordTerms::oversized(),
        };
        let mut terms = words.terms.iter().map(|it| term(WORDS_POSITION, it)).collect();
        self.listing.terms.append(&mut terms);
        let length = words.length.filter(|_| self.listing.is_valid);
        self.listing.length = length.map(|it| u32::try_from(it).expect("the text is limited"));
        self.records += records;
        Ok(())
    }
}

impl DocumentTerms {
    pub(super) fn load(
        reader: &dyn Reader,
        state: &IndexProgress,
        key: &[u8],
    ) -> Result<Option<Self>, EngineError> {
        let Some(bytes) = reader.get(state.listing_key(key).as_slice())? else { return Ok(None) };
        let (status, mut terms) = bytes.split_first().ok_or_else(|| damaged("listing"))?;
        let mut length = None;
        if status & HAS_LENGTH != 0 {
            let (number, rest) = terms.split_first_chunk().ok_or_else(|| damaged("listing"))?;
            (length, terms) = (Some(u32::from_be_bytes(*number)), rest);
        }
        let terms = decode_slices(terms)?.into_iter().map(Vec::from).collect();
        Ok(Some(Self { is_valid: status & IS_VALID != 0, length, terms }))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let status =
            (IS_VALID * u8::from(self.is_valid)) | (HAS_LENGTH * u8::from(self.length.is_some()));
        let mut out = vec![status];
        out.extend(self.length.into_iter().flat_map(u32::to_be_bytes));
        for term in &self.terms {
            put_slice(&mut out, term);
        }
        out
    }

    /// Returns the words and stems whose frequencies count this document, in ascending order.
    pub(super) fn counted_words(&self) -> Vec<&[u8]> {
        let position = term(WORDS_POSITION, b"");
        let terms = self.terms.iter().filter(|_| self.length.is_some());
        let terms = terms.filter_map(|term| term.strip_prefix(position.as_slice()));
        let mut words = Vec::from_iter(terms.map(WordTerms::word_of));
        words.dedup();
        words
    }

    /// Updates the totals in `state` for a listing that changes from `old` to `new`.
    pub(super) fn recount(state: &mut IndexProgress, old: Option<&Self>, new: Option<&Self>) {
        let add = |total: &mut u64, change: i64| {
            *total = total.checked_add_signed(change).expect("every listing is counted");
        };
        for (listing, sign) in [(old, -1), (new, 1)] {
            let Some(listing) = listing else { continue };
            add(if listing.is_valid { &mut state.documents } else { &mut state.failures }, sign);
            if let (Some(totals), Some(length)) = (&mut state.words, listing.length) {
                add(&mut totals.documents, sign);
                add(&mut totals.length, sign * i64::from(length));
            }
        }
    }
}

/// Estimates the memory of the listings and postings of `key`, which its removal frees too.
pub(crate) fn postings_bytes(on: &ReadContext<'_>, db: u8, key: &[u8]) -> Result<u64, EngineError> {
    let mut bytes = 0;
    for Index { state, .. } in on.databases.indexes.own().filter(|it| it.schema.covers(db, key)) {
        let Some(listing) = DocumentTerms::load(on.reader, state, key)? else { continue };
        let record_bytes = state.listing_key(key).as_slice().len() + POSTING_OVERHEAD_BYTES;
        bytes += record_bytes;
        for term in &listing.terms {
            // The value of a vector's posting is its sketch.
            let posting = state.posting_key(term, key);
            let value = on.reader.get(posting.as_slice())?.map_or(0, |value| value.len());
            // The listing and the posting each hold the term.
            bytes += record_bytes + 2 * term.len() + value;
        }
    }
    Ok(bytes as u64)
}
