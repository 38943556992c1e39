//! Computes and encodes the *listing* of a document: its validity and the terms of its postings.

use std::collections::BTreeSet;

use quorate_engine::{EngineError, Reader};
use quorate_search::Terms;

use super::document::Stored;
use crate::layout::codec::put_slice;
use crate::layout::record::Record;
use crate::layout::search_index::{OVERSIZED_TERM, Schema, State, decode_slices, term};
use crate::layout::space::damaged;

/// The work of indexing one document, in records. Indexing runs on the event loop.
const RECORDS_MAX: u64 = 1024;
/// The total size of the copies of a document's key in its postings.
const KEY_COPIES_BYTES_MAX: usize = 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Listing {
    /// False if a value does not fit its field's type, so that no search returns the document.
    /// A document that exceeds the work limit before such a value is found counts as valid.
    pub(super) is_valid: bool,
    pub(super) terms: BTreeSet<Vec<u8>>,
}

impl Listing {
    /// Returns the listing of a `record` of the schema's type, and the work in records. The result
    /// ignores expiry, because the removal of a key or field queues the key again.
    pub(super) fn compute(
        reader: &dyn Reader,
        schema: &Schema,
        key: &[u8],
        record: &Record<'_>,
    ) -> Result<(Self, u64), EngineError> {
        let stored = Stored::open(reader, schema, record, None, RECORDS_MAX)?;
        let mut is_valid = true;
        let (terms, records) = stored.run(|document, work| {
            is_valid = quorate_search::is_indexable(&schema.definition, document, work)?;
            quorate_search::terms(&schema.definition, document, work)
        })?;
        let terms = match terms {
            Ok(Terms::Listed(terms)) if terms.len() * key.len() <= KEY_COPIES_BYTES_MAX => {
                terms.iter().map(|it| term(it.field, &it.bytes)).collect()
            }
            // Every error is an exceeded limit.
            Ok(_) | Err(_) => BTreeSet::from([OVERSIZED_TERM.to_vec()]),
        };
        Ok((Self { is_valid, terms }, records))
    }

    pub(super) fn load(
        reader: &dyn Reader,
        state: &State,
        key: &[u8],
    ) -> Result<Option<Self>, EngineError> {
        let Some(bytes) = reader.get(state.listing_key(key).as_slice())? else { return Ok(None) };
        let (status, terms) = bytes.split_first().ok_or_else(|| damaged("listing"))?;
        let terms = decode_slices(terms)?.into_iter().map(Vec::from).collect();
        Ok(Some(Self { is_valid: *status != 0, terms }))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![u8::from(self.is_valid)];
        for term in &self.terms {
            put_slice(&mut out, term);
        }
        out
    }

    /// Updates the document counts in `state` for a listing that changes from `old` to `new`.
    pub(super) fn recount(state: &mut State, old: Option<&Self>, new: Option<&Self>) {
        for (listing, change) in [(old, -1), (new, 1)] {
            let Some(listing) = listing else { continue };
            let count = if listing.is_valid { &mut state.documents } else { &mut state.failures };
            *count = count.checked_add_signed(change).expect("every listing is counted");
        }
    }
}
