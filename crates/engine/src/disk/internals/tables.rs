//! Captures an immutable list of the LSM tree's tables, and looks up keys and ranges in those
//! tables.
//!
//! The tree's own lookups take the lock that a flush or a compaction holds while it writes its
//! manifest. That takes five syncs, so a cold read would wait half a second or more on a slow disk.
//! So after each change the engine lists the tables, and searches them itself. Reads then wait for
//! no write, and a `Tables` is a frozen state: tables never change, and their files stay as long as
//! somebody uses them.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::merge::{BoxedIterator, Merger};
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::table::filter::standard_bloom::Builder;
use lsm_tree::{
    AbstractTree, AnyTree, InternalValue, SeqNo, Table, TableId, UserKey, UserValue, ValueType,
};

use super::filter::{BloomFilter, FilterPartitions};
use super::separated::ValueFiles;

/// How many filters get the quick two-bit check together, before any is checked in full.
const ASKED_FIRST: usize = 64;
// The quick check stores its result for each filter as one bit of a `u64`.
const _: () = assert!(ASKED_FIRST <= u64::BITS as usize);

pub(in crate::disk) struct Tables {
    /// The sorted runs, newest first.
    runs: Vec<SortedRun>,
    /// The first level's filters again, in one array for fast lookups: one for each run, and `None`
    /// where a run has more than one filter.
    first: Vec<Option<BloomFilter>>,
    memory_bytes: u64,
    separated: ValueFiles,
}

/// Tables whose keys do not overlap, in key order.
struct SortedRun {
    /// The run's tables. In the first level, each table's filter and index are in memory unless
    /// they are partitioned.
    tables: Vec<Table>,
    /// The filters of each table, where there is memory for them.
    filters: Vec<Option<FilterPartitions>>,
    /// The tree's own table handles. An obsolete table's file is deleted when its last handle is
    /// dropped.
    _files: Vec<Table>,
}

impl SortedRun {
    /// The table that may have `key`, whose hash is `hash`.
    fn find(&self, key: &[u8], hash: u64) -> Option<&Table> {
        let at = self.tables.partition_point(|table| &**table.metadata.key_range.max() < key);
        let table = self.tables.get(at)?;
        let filter = self.filters.get(at).and_then(Option::as_ref);
        let may_have = &**table.metadata.key_range.min() <= key
            && filter.is_none_or(|filter| filter.may_have(key, hash));
        may_have.then_some(table)
    }

    /// The tables that may hold keys from `low` to `high` (excluded).
    fn overlapping(&self, low: &[u8], high: &[u8]) -> &[Table] {
        let tables = &self.tables;
        let from = tables.partition_point(|table| &**table.metadata.key_range.max() < low);
        let to = tables.partition_point(|table| &**table.metadata.key_range.min() < high);
        tables.get(from..to).unwrap_or_default()
    }
}

impl fmt::Debug for Tables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tables({} runs)", self.runs.len())
    }
}

/// Opens `table` with its filter and index pinned in memory. For ingested tables, which include all
/// flushes, the tree leaves both to its cache, and each lookup would query that cache once per run.
/// A partitioned table is returned unchanged, because the tree never pins partitions.
fn pinned(table: &Table, tree: &AnyTree) -> Table {
    if table.pinned_filter_block.is_some() || table.regions.filter_tli.is_some() {
        return table.clone();
    }
    let path = table.path.to_path_buf();
    let (cache, open) =
        (tree.tree_config().cache.clone(), tree.tree_config().descriptor_table.clone());
    let (checksum, seqno) = (table.checksum(), table.global_seqno());
    let opened = Table::recover(path, checksum, seqno, tree.id(), cache, open, true, true);
    // If the table can't be read now, the next lookup in it reports the error.
    opened.unwrap_or_else(|_| table.clone())
}

impl Tables {
    /// Lists the current tables of `tree`. `before` is the list from before the last change. The
    /// filters of all levels but the first may use `filter_bytes_max`. Blocks while a change is in
    /// progress.
    pub(in crate::disk) fn of(
        tree: &AnyTree,
        before: Option<&Self>,
        filter_bytes_max: u64,
    ) -> Self {
        // Reuse nothing from a tree that was closed, because its open files would keep their disk
        // space.
        let before = before.filter(|before| before.separated.is_of(tree));
        let known: BTreeMap<_, _> = before.iter().flat_map(|before| before.all()).collect();
        // Order matters: read the version only once, because the tree may remove a value file at
        // any moment.
        let version = tree.current_version();
        let (mut runs, mut first, mut bytes_left) = (Vec::new(), Vec::new(), filter_bytes_max);
        for (level, of_level) in version.iter_levels().enumerate() {
            for run in of_level.iter() {
                let open = |table: &Table| match known.get(&table.id()) {
                    Some((known, _)) if level == 0 => (*known).clone(),
                    None if level == 0 => pinned(table, tree),
                    _ => table.clone(),
                };
                let tables: Vec<_> = run.iter().map(open).collect();
                let mut has_space = |table: &Table| {
                    let left = bytes_left.checked_sub(FilterPartitions::bytes_of(table));
                    bytes_left = left.unwrap_or(0);
                    left.is_some()
                };
                let filter = |table: &Table| {
                    let known = known.get(&table.id()).and_then(|(_, filter)| (*filter).clone());
                    let wanted = level == 0 || has_space(table);
                    if wanted { known.or_else(|| FilterPartitions::of(table)) } else { None }
                };
                let filters: Vec<_> = tables.iter().map(filter).collect();
                if level == 0 {
                    first.push(if let [Some(one)] = &filters[..] { one.only() } else { None });
                }
                runs.push(SortedRun { tables, filters, _files: run.to_vec() });
            }
        }
        let files = version.blob_files.iter().map(|file| (file.id(), file.clone()));
        let separated = ValueFiles::new(files.collect(), tree);
        let mut tables = Self { runs, first, memory_bytes: 0, separated };
        let bytes = |(_, (table, filters)): (_, (&Table, &Option<FilterPartitions>))| {
            let parts = table.regions.index.map_or(0, |_| table.regions.tli.size());
            u64::from(parts) + filters.as_ref().map_or(0, |_| FilterPartitions::bytes_of(table))
        };
        tables.memory_bytes = tables.all().map(bytes).sum();
        tables
    }

    /// Returns the memory used by filters and by the lists of index partitions.
    pub(in crate::disk) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// All tables with their filters, by their numbers.
    fn all(&self) -> impl Iterator<Item = (TableId, (&Table, &Option<FilterPartitions>))> {
        let tables = self.runs.iter().flat_map(|run| run.tables.iter().zip(&run.filters));
        tables.map(|(table, filter)| (table.id(), (table, filter)))
    }

    /// The newest value of `key`.
    pub(in crate::disk) fn get(&self, key: &[u8]) -> lsm_tree::Result<Option<UserValue>> {
        let hash = Builder::get_hash(key);
        for table in self.tables_that_may_have(key, hash) {
            if let Some(item) = table.get(key, SeqNo::MAX, hash)? {
                return (!item.is_tombstone()).then(|| self.value(item)).transpose();
            }
        }
        Ok(None)
    }

    /// True when there are no tables.
    pub(in crate::disk) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// How many bytes the newest record of `key` takes, separated value included; 0 if there is
    /// none.
    pub(in crate::disk) fn bytes_of(&self, key: &[u8]) -> lsm_tree::Result<u64> {
        let hash = Builder::get_hash(key);
        for table in self.tables_that_may_have(key, hash) {
            if let Some(item) = table.get(key, SeqNo::MAX, hash)? {
                let value = match item.key.value_type {
                    ValueType::Value => item.value.len() as u64,
                    ValueType::Indirection => ValueFiles::bytes_of(&item)?,
                    ValueType::Tombstone | ValueType::WeakTombstone => return Ok(0),
                };
                return Ok(key.len() as u64 + value);
            }
        }
        Ok(0)
    }

    /// Returns true if the in-memory key ranges and filters prove that `key` does not exist.
    pub(in crate::disk) fn lacks(&self, key: &[u8]) -> bool {
        self.tables_that_may_have(key, Builder::get_hash(key)).next().is_none()
    }

    /// Returns the tables that may contain `key`, newest first.
    fn tables_that_may_have(&self, key: &[u8], hash: u64) -> impl Iterator<Item = &Table> {
        let is_likely = |filter: &Option<BloomFilter>| {
            filter.as_ref().is_none_or(|filter| filter.is_likely(hash))
        };
        // Check all filters of the first level up front, without branches that the processor could
        // mispredict.
        let asked = self.first.iter().take(ASKED_FIRST).enumerate();
        let likely = asked
            .fold(u64::MAX, |likely, (at, filter)| likely & !(u64::from(!is_likely(filter)) << at));
        let runs = self.runs.iter().enumerate();
        let runs = runs.filter(move |(at, _)| *at >= ASKED_FIRST || likely >> at & 1 == 1);
        runs.filter_map(move |(_, run)| run.find(key, hash))
    }

    fn value(&self, item: InternalValue) -> lsm_tree::Result<UserValue> {
        if item.key.value_type == ValueType::Indirection {
            self.separated.get(&item)
        } else {
            Ok(item.value)
        }
    }

    /// The newest records of the keys from `low` to `high` (excluded), in key order, from either
    /// end. `None` stands for a deleted record. A value is empty unless `needs_value` is true for
    /// its key.
    pub(in crate::disk) fn range(
        self: &Arc<Self>,
        low: Vec<u8>,
        high: Vec<u8>,
        needs_value: fn(&[u8]) -> bool,
    ) -> impl DoubleEndedIterator<Item = lsm_tree::Result<(UserKey, Option<UserValue>)>> + Send + use<>
    {
        let (low, high) = (UserKey::from(low), UserKey::from(high));
        let runs = self.runs.iter().filter_map(|run| {
            let tables = run.overlapping(&low, &high).to_vec();
            let bounds = (Bound::Included(low.clone()), Bound::Excluded(high.clone()));
            let read = move |table: Table| table.range(bounds.clone());
            (!tables.is_empty())
                .then(|| Box::new(tables.into_iter().flat_map(read)) as BoxedIterator<'static>)
        });
        let newest = MvccStream::new(Merger::new(runs.collect()));
        let tables = Arc::clone(self);
        newest.map(move |item| {
            let item = item?;
            let key = item.key.user_key.clone();
            let value = match item.is_tombstone() {
                true => None,
                false if needs_value(&key) => Some(tables.value(item)?),
                false => Some(UserValue::empty()),
            };
            Ok((key, value))
        })
    }
}
