//! Updates postings in steps of limited size: for the queued keys, and for the keys that existed
//! before their index.

use bytes::Bytes;
use quorate_engine::EngineError;

use super::candidates;
use super::listing::Listing;
use crate::layout::search_index::{INDEXED_DB, Index};
use crate::store::meter::records_in;
use crate::store::{Store, first_keys};

/// The number of queue records that one seek reads.
const BATCH_KEYS: usize = 32;

/// The limits of one indexing step, which the leader chooses. The default step does nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Indexing {
    /// The approximate work, in records.
    pub records_max: usize,
    /// The store is full, so the step may remove postings but must not add any.
    pub is_full: bool,
}

/// Performs one step. `seed` selects the first index, so that a busy index cannot starve others.
pub(crate) fn update(store: &mut Store, limits: Indexing, seed: u64) -> Result<(), EngineError> {
    let Indexing { records_max, is_full } = limits;
    let outdated = store.indexes().all().iter().filter(|index| index.state.has_work(is_full));
    let mut outdated = Vec::from_iter(outdated.cloned());
    outdated.sort_by_key(|index| xxhash_rust::xxh3::xxh3_64_with_seed(&index.schema.name, seed));
    let client_puts = store.puts;
    let mut budget = records_max as u64;
    for index in outdated {
        if budget == 0 {
            break;
        }
        // The queue frees memory and the initial scan makes searches fast, so neither may starve.
        let for_scan = if index.state.scan_cursor.is_some() { budget / 2 } else { 0 };
        let mut step = Step { store, index, budget: budget - for_scan, is_full };
        step.drain_queue()?;
        step.budget += for_scan;
        if !is_full {
            step.continue_scan()?;
        }
        budget = step.budget;
        step.store.put_index(step.index)?;
    }
    // The leader enlarges its housekeeping steps in proportion to this count.
    store.puts = client_puts;
    Ok(())
}

struct Step<'a> {
    store: &'a mut Store,
    index: Index,
    budget: u64,
    is_full: bool,
}

impl Step<'_> {
    fn continue_scan(&mut self) -> Result<(), EngineError> {
        let physical = self.store.system.databases.get().row(INDEXED_DB).physical;
        while self.budget > 0
            && let Some(cursor) = self.index.state.scan_cursor.take()
        {
            let schema = &self.index.schema;
            for (key, _) in candidates::scan_from(self.store.engine(), physical, schema, &cursor)? {
                self.update_key(&key)?;
                self.index.state.scan_cursor = Some(candidates::successor(&key).into());
                if self.budget == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    fn drain_queue(&mut self) -> Result<(), EngineError> {
        let last_generation = self.index.state.generation + 1;
        while self.budget > 0 && self.index.state.has_queue {
            let state = &mut self.index.state;
            let start = state.queue_key(state.generation, &state.queue_cursor);
            let end = state.queue_key(state.generation + 1, b"");
            let records = first_keys(self.store, start.as_slice(), end.as_slice(), BATCH_KEYS)?;
            if records.is_empty() {
                state.has_queue = state.generation < last_generation;
                state.generation += 1;
                state.queue_cursor = Bytes::new();
            }
            for record in records {
                let (_, key) = record.split_at(end.as_slice().len());
                self.update_key(key)?;
                self.store.delete(&record)?;
                self.index.state.queue_cursor = Bytes::copy_from_slice(key);
                if self.budget == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Makes the listing and the postings of `key` match its current value.
    fn update_key(&mut self, key: &[u8]) -> Result<(), EngineError> {
        let Self { store, index: Index { schema, state }, budget, is_full } = self;
        let per_record = 1 + records_in(key.len());
        let mut work = 2 * per_record;
        let mut new = None;
        if let Some(record) = store.record(&store.place(INDEXED_DB, key))? {
            work += records_in(record.payload_len());
            if record.kind() == schema.kind() {
                let (listing, records) = Listing::compute(store.engine(), schema, key, &record)?;
                work += records;
                new = Some(listing);
            }
        }
        let old = Listing::load(store.engine(), state, key)?;
        if *is_full && new.is_some() && old != new {
            // Searches scan until there is space again, and the initial scan has covered this key.
            let key = Bytes::copy_from_slice(key);
            state.scan_cursor = state.scan_cursor.take().into_iter().chain([key]).min();
            new = None;
        }
        if old != new {
            Listing::recount(state, old.as_ref(), new.as_ref());
            let record = state.listing_key(key);
            match &new {
                Some(listing) => store.put_copy(record.as_slice(), &listing.encode())?,
                None => store.delete(record.as_slice())?,
            }
        }
        let [old, new] = [old, new].map(|listing| listing.map(|it| it.terms).unwrap_or_default());
        for term in old.difference(&new) {
            store.delete(state.posting_key(term, key).as_slice())?;
        }
        for term in new.difference(&old) {
            let length = u8::try_from(term.len()).expect("terms are truncated");
            store.put_copy(state.posting_key(term, key).as_slice(), &[length])?;
        }
        *budget = budget.saturating_sub(work + per_record * old.union(&new).count() as u64);
        Ok(())
    }
}
