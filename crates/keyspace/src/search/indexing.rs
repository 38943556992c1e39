//! Updates postings in steps of limited size: for the queued keys, and for the keys that existed
//! before their index or before the upgrade to cluster format 6.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_engine::EngineError;

use super::candidates;
use super::listing::{DocumentTerms, IndexResult};
use crate::layout::search_index::Index;
use crate::layout::search_state::{IndexProgress, WORDS_FORMAT, WordTotals};
use crate::store::meter::records_in;
use crate::store::{Store, first_keys};

/// The number of queue records that one seek reads.
const BATCH_KEYS: usize = 32;
/// The maximum work of an index's scan in one step, from cluster format 6 on. A step with a larger
/// budget is meant to keep up with the writes to the index, and must not slow down other writes by
/// spending that budget on the scan.
const SCAN_RECORDS_MAX: u64 = 4096;

/// The limits of one indexing step, which the leader chooses. The default step does nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexingLimits {
    /// The approximate work, in records.
    pub records_max: usize,
    /// The store is full, so the step may remove postings but must not add any.
    pub is_full: bool,
    /// The store is nearly full, so an upgrade must not take the remaining space from the clients'
    /// writes.
    pub pauses_upgrades: bool,
}

impl IndexingLimits {
    /// Returns the scan that a step may continue in an index. The initial scan comes first, because
    /// searches cannot use any postings without it.
    fn scan_of(self, state: &IndexProgress, format: u64) -> Option<ScanKind> {
        let needs_upgrade = format >= WORDS_FORMAT && state.format_5_from().is_some();
        match state.scan_cursor {
            _ if self.is_full => None,
            Some(_) => Some(ScanKind::Initial),
            None => (needs_upgrade && !self.pauses_upgrades).then_some(ScanKind::Upgrade),
        }
    }
}

/// A pass over all keys under the prefixes of an index.
#[derive(Clone, Copy)]
enum ScanKind {
    /// Indexes the keys that may not have been indexed yet.
    Initial,
    /// Reindexes the documents that were indexed in cluster format 5.
    Upgrade,
}

impl ScanKind {
    fn cursor(self, state: &mut IndexProgress) -> &mut Option<Bytes> {
        match self {
            Self::Initial => &mut state.scan_cursor,
            Self::Upgrade => &mut state.upgrade_cursor,
        }
    }
}

/// Returns whether a step within `limits` has work in an index with this `state`.
pub(crate) fn has_work(store: &Store, state: &IndexProgress, limits: IndexingLimits) -> bool {
    !state.is_foreign && (state.has_queue || limits.scan_of(state, store.format()).is_some())
}

/// Performs one step. `seed` selects the first index, so that a busy index cannot starve others.
pub(crate) fn update(
    store: &mut Store,
    limits: IndexingLimits,
    seed: u64,
) -> Result<(), EngineError> {
    let IndexingLimits { records_max, is_full, .. } = limits;
    let outdated =
        store.indexes().all().iter().filter(|index| has_work(store, &index.state, limits));
    let mut outdated = Vec::from_iter(outdated.cloned());
    outdated.sort_by_key(|index| xxhash_rust::xxh3::xxh3_64_with_seed(&index.schema.name, seed));
    let client_puts = store.puts;
    let mut budget = records_max as u64;
    for mut index in outdated {
        if budget == 0 {
            break;
        }
        if store.format() >= WORDS_FORMAT && index.state.words.is_none() {
            index.state.words = Some(WordTotals::default());
            index.state.upgrade_cursor = Some(Bytes::new());
        }
        let scan_max = if index.state.words.is_some() { SCAN_RECORDS_MAX } else { u64::MAX };
        // The queue frees memory and a scan makes searches fast, so neither may starve.
        let has_scan = index.state.scan_cursor.is_some() || index.state.upgrade_cursor.is_some();
        let for_scan = if has_scan { scan_max.min(budget / 2) } else { 0 };
        let mut step = Indexer { store, index, budget: budget - for_scan, is_full };
        step.drain_queue()?;
        step.budget += for_scan;
        let beyond_scan = step.budget.saturating_sub(scan_max);
        step.budget -= beyond_scan;
        if let Some(scan) = limits.scan_of(&step.index.state, step.store.format()) {
            step.continue_scan(scan)?;
        }
        budget = step.budget + beyond_scan;
        step.store.put_index(step.index)?;
    }
    // The leader enlarges its housekeeping steps in proportion to `puts`, so exclude the records
    // that indexing has written.
    store.puts = client_puts;
    Ok(())
}

struct Indexer<'a> {
    store: &'a mut Store,
    index: Index,
    budget: u64,
    is_full: bool,
}

impl Indexer<'_> {
    fn continue_scan(&mut self, scan: ScanKind) -> Result<(), EngineError> {
        let physical = self.store.system.databases.get().row(self.index.schema.db).physical;
        while self.budget > 0
            && let Some(cursor) = scan.cursor(&mut self.index.state).take()
        {
            let schema = &self.index.schema;
            for (key, _) in candidates::scan_from(self.store.engine(), physical, schema, &cursor)? {
                // Order matters: the upgrade's cursor selects the format in which the key is
                // indexed.
                *scan.cursor(&mut self.index.state) = Some(candidates::successor(&key).into());
                self.update_key(&key)?;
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

    /// Updates the postings of `key` and its stored list of terms to match the key's current value.
    fn update_key(&mut self, key: &[u8]) -> Result<(), EngineError> {
        let Self { store, index, .. } = self;
        let per_record = 1 + records_in(key.len());
        let mut work = 2 * per_record;
        let mut new = None;
        let mut sketches = BTreeMap::new();
        if let Some(record) = store.record(&store.place(index.schema.db, key))? {
            work += records_in(record.payload_len());
            if record.kind() == index.schema.kind() {
                let indexed = IndexResult::compute(store.engine(), index, key, &record)?;
                work += indexed.records;
                (new, sketches) = (Some(indexed.listing), indexed.sketches);
            }
        }
        let state = &mut index.state;
        let old = DocumentTerms::load(store.engine(), state, key)?;
        if self.is_full && new.is_some() && old != new {
            // The store is full, so leave the key to the initial scan. Searches use no postings
            // until there is space again and that scan has covered this key.
            let key = Bytes::copy_from_slice(key);
            state.scan_cursor = state.scan_cursor.take().into_iter().chain([key]).min();
            new = None;
        }
        if old != new {
            DocumentTerms::recount(state, old.as_ref(), new.as_ref());
            let record = state.listing_key(key);
            match &new {
                Some(listing) => store.put_copy(record.as_slice(), &listing.encode())?,
                None => store.delete(record.as_slice())?,
            }
            work += self.update_frequencies(old.as_ref(), new.as_ref())?;
        }
        let [old, new] = [old, new].map(|listing| listing.map(|it| it.terms).unwrap_or_default());
        self.update_postings(key, &old, &new, &sketches)?;
        work += per_record * old.union(&new).count() as u64;
        self.budget = self.budget.saturating_sub(work);
        Ok(())
    }

    fn update_postings(
        &mut self,
        key: &[u8],
        old: &BTreeSet<Vec<u8>>,
        new: &BTreeSet<Vec<u8>>,
        sketches: &BTreeMap<Vec<u8>, Vec<u8>>,
    ) -> Result<(), EngineError> {
        let Self { store, index: Index { state, .. }, .. } = self;
        for term in old.difference(new) {
            store.delete(state.posting_key(term, key).as_slice())?;
        }
        for term in new {
            let length = [u8::try_from(term.len()).expect("terms are truncated")];
            let record = state.posting_key(term, key);
            // Always rewrite a vector's posting, because the terms do not show whether the vector
            // has changed.
            if let Some(sketch) = sketches.get(term) {
                store.put_copy(record.as_slice(), &[length.as_slice(), sketch].concat())?;
            } else if !old.contains(term) {
                store.put_copy(record.as_slice(), &length)?;
            }
        }
        Ok(())
    }

    /// Counts the words that a document has lost or gained. Returns the work in records.
    fn update_frequencies(
        &mut self,
        old: Option<&DocumentTerms>,
        new: Option<&DocumentTerms>,
    ) -> Result<u64, EngineError> {
        let Self { store, index: Index { state, .. }, .. } = self;
        let [old, new] =
            [old, new].map(|it| it.map(DocumentTerms::counted_words).unwrap_or_default());
        let mut work = 0;
        for (words, others, change) in [(&old, &new, -1), (&new, &old, 1)] {
            for word in words.iter().filter(|word| others.binary_search(word).is_err()) {
                let frequency = state.frequency(store.engine(), word)?.checked_add_signed(change);
                let record = state.frequency_key(word);
                match frequency.expect("every word of a listing is counted") {
                    0 => store.delete(record.as_slice())?,
                    frequency => store.put_copy(record.as_slice(), &frequency.to_be_bytes())?,
                }
                work += 1;
            }
        }
        Ok(work)
    }
}
