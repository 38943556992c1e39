//! Wraps the on-disk LSM tree (`lsm-tree`), which the engine uses for sorted bulk flushes, reads
//! and compaction.
//!
//! The tree's memtable stays empty and the tree has no journal, because unflushed records are in
//! the in-memory overlay and in the Raft log. A flush writes and syncs new sorted tables, and then
//! one small file that lists them (see `docs/design/storage.md`), so the flush and its applied
//! index take effect atomically. While a new state is being loaded, writing the index may be
//! deferred until the state is sealed.
//!
//! The part of each table's index that stays in memory grows with the length of the keys. If keys
//! of 1 KB make up most of the data, it uses about a sixteenth of the data size. Keys of 4 KB or
//! more stay in memory entirely.
//!
//! An empty state is always a new directory, because `clear()` can break the tree or bring data
//! back (lsm-tree#286, fjall#287, fjall#241). Before version 3.1.10, a compaction could also bring
//! old values back. The tree does not verify its manifest's checksum, so the engine does.
//!
//! Merging more runs at once would write slightly less, but make startup much slower. In a model,
//! levels that grow by a factor of 4 instead of 10 wrote 17 % less up to 10 GB, but used more space
//! for replaced records.

pub(super) mod guard;

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;
use lsm_tree::compaction::Leveled;
use lsm_tree::config::{
    BlockSizePolicy, BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy,
    PinningPolicy,
};
use lsm_tree::{
    AbstractTree, AnyTree, Cache, CompressionType, Config, DescriptorTable, KvSeparationOptions,
    SeqNo, SequenceNumberCounter, UserValue,
};

use self::guard::guarded;
use super::errors::damage;
use super::home::StateDir;
use super::internals::unchecked::{self, CheckedFiles};
use super::internals::{self, Tables};
use super::pin::PinnedTree;
use super::waste::{GarbageEstimate, LoadLevel};
use super::wire::{self, META, TreeMeta};
use crate::engine::{EngineError, FoundValue, View};
use crate::memory::is_gone;
use crate::point::{self, Moment};

/// Values of at least this length are stored outside of the tree's tables, so that compaction does
/// not rewrite them.
const SEPARATED_BYTES: u32 = 1024;
/// How many runs of the first level are merged into the second at a time. Half as many would
/// rewrite the second level twice as often.
const RUNS_MERGED: u8 = 16;

/// Whether a level's filters and indexes always stay in memory, by level. The last value applies to
/// all lower levels. Every lookup checks the filters of the first two levels, which are small: a
/// few dozen flushes and [`RUNS_MERGED`] tables. `internals::filter` keeps a second copy of their
/// filters. (The tree picks the value by a level's position when it writes a table, but by the
/// level's number when it opens one. The two differ for the second level, so after opening, that
/// level's indexes enter the cache only as they are used.)
const PINNED: [bool; 3] = [true, true, false];

/// Whether a table's filter and index are partitioned into blocks, by level. The filters and
/// indexes of the lower levels don't fit into the cache, so without partitions a lookup would read
/// hundreds of kilobytes. Flushes use the second value. While a state is being loaded, all tables
/// are partitioned, because they move to the last level unchanged, and a moved table keeps its
/// format. The list of partitions is always in memory, and has one key per 4 KiB of index.
const IN_PARTS: [bool; 3] = [false, false, true];

/// Bloom filter bits per record. A new key needs no disk read only if the filters of all runs in
/// the first level rule it out. There are dozens of runs, so these filters have a false positive
/// rate of 1 in 2000. The tree uses the second value for ingested tables, which include all
/// flushes, and the last value for tables that compaction writes. Those tables are in few levels,
/// so a false positive rate of 1 in 120 suffices.
const FILTER_BITS: [f32; 3] = [16.0, 16.0, 10.0];

/// Sample sizes for estimating how much data a flush replaces: the first for a real flush, the
/// second for the overlay of an idle engine. Each lookup may read the disk.
const LOOKED_UP: u64 = 256;
const LOOKED_UP_AT_REST: u64 = 4096;

/// The on-disk LSM tree of one state.
pub(super) struct DiskTree {
    /// `None` while the tree is being reopened, and after reopening has failed.
    tree: RwLock<Option<AnyTree>>,
    /// The tree's tables as of its last change, or `None` if the tree was never opened.
    tables: RwLock<Option<Arc<Tables>>>,
    /// Earlier table lists that may still have readers. Dropping the last reference removes files,
    /// and only the thread that changes the tree should block on that.
    replaced: Mutex<Vec<Arc<Tables>>>,
    seqno: SequenceNumberCounter,
    visible: SequenceNumberCounter,
    cache: Arc<Cache>,
    /// The memory limit for the Bloom filters of all levels but the first.
    filter_bytes_max: AtomicU64,
    /// How many files may stay open.
    files_max: usize,
    waste: Mutex<GarbageEstimate>,
    checked: Mutex<CheckedFiles>,
    /// True while the state is being loaded. A crash discards an incomplete state, so its applied
    /// index does not matter.
    is_filling: AtomicBool,
    /// True if the last flush did not update the meta record.
    lacks_meta: AtomicBool,
    /// Free bytes on the volume, as far as known.
    free: AtomicU64,
    /// The tree's size when all tables were last merged to free space, or when that was last tried.
    spared: Mutex<Option<TreeStats>>,
    /// The number of live views.
    pins: AtomicUsize,
    /// The kinds of work that fail with a simulated full disk, for tests.
    #[cfg(test)]
    pub(super) no_space_for: Mutex<Vec<crate::work::WorkKind>>,
    // Declared last: the tree has the files open, so it must be dropped before they are removed.
    home: StateDir,
}

impl std::fmt::Debug for DiskTree {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DiskTree({})", self.home.path().display())
    }
}

/// Classifies an error of the LSM tree as corruption or an I/O failure.
pub(super) fn told(error: lsm_tree::Error) -> EngineError {
    use std::io::ErrorKind;
    match error {
        // The tree syncs a file before its manifest lists the file. A missing or truncated file was
        // therefore complete once, and has been damaged since. An impossible file position is
        // damage, too.
        lsm_tree::Error::Io(error)
            if matches!(
                error.kind(),
                ErrorKind::UnexpectedEof
                    | ErrorKind::NotFound
                    | ErrorKind::InvalidData
                    | ErrorKind::InvalidInput
            ) =>
        {
            EngineError::Damage(format!(
                "a file of the disk engine is missing or truncated ({error})"
            ))
        }
        lsm_tree::Error::Io(error) => EngineError::Io(error),
        lsm_tree::Error::ChecksumMismatch { .. } => {
            damage("a file of the disk engine has a wrong checksum")
        }
        lsm_tree::Error::Unrecoverable => {
            damage("a file of the disk engine is missing or unreadable")
        }
        lsm_tree::Error::InvalidHeader(part) => {
            EngineError::Damage(format!("a file of the disk engine is corrupt ({part})"))
        }
        _ => damage("a file of the disk engine is corrupt"),
    }
}

impl DiskTree {
    /// Opens the tree at `home`, or makes an empty one, and returns its meta record.
    pub(super) fn open(
        home: StateDir,
        cache: &Arc<Cache>,
        filter_bytes_max: u64,
        files_max: usize,
    ) -> Result<(Self, TreeMeta), EngineError> {
        let mut base = Self {
            tree: RwLock::new(None),
            tables: RwLock::default(),
            replaced: Mutex::default(),
            seqno: SequenceNumberCounter::new(1),
            visible: SequenceNumberCounter::new(1),
            cache: Arc::clone(cache),
            filter_bytes_max: AtomicU64::new(filter_bytes_max),
            files_max,
            waste: Mutex::default(),
            checked: Mutex::default(),
            is_filling: AtomicBool::new(!home.is_whole()),
            lacks_meta: AtomicBool::new(false),
            free: AtomicU64::new(u64::MAX),
            spared: Mutex::default(),
            pins: AtomicUsize::new(0),
            #[cfg(test)]
            no_space_for: Mutex::default(),
            home,
        };
        base.home.keep_until_later();
        let (tree, meta) = base.open_tree()?;
        base.waste = Mutex::new(guarded(|| {
            base.renew_tables(&tree);
            Ok(GarbageEstimate::at_open(&tree))
        })?);
        *base.tree.get_mut().unwrap_or_else(PoisonError::into_inner) = Some(tree);
        Ok((base, meta))
    }

    fn open_tree(&self) -> Result<(AnyTree, TreeMeta), EngineError> {
        let path = self.home.path();
        let in_parts = PartitioningPolicy::new(IN_PARTS.map(|it| it || self.is_filling()));
        guarded(|| {
            unchecked::before_open(&path)?;
            let config = Config::new(&path, self.seqno.clone(), self.visible.clone())
                .use_cache(Arc::clone(&self.cache))
                .use_descriptor_table(Some(Arc::new(DescriptorTable::new(self.files_max))))
                .filter_block_pinning_policy(PinningPolicy::new(PINNED))
                .index_block_pinning_policy(PinningPolicy::new(PINNED))
                .filter_block_partitioning_policy(in_parts.clone())
                .index_block_partitioning_policy(in_parts)
                .data_block_size_policy(BlockSizePolicy::all(4096))
                .filter_policy(FilterPolicy::new(FILTER_BITS.map(|bits| {
                    FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(bits))
                })))
                .with_kv_separation(Some(
                    KvSeparationOptions::default()
                        .separation_threshold(SEPARATED_BYTES)
                        .age_cutoff(1.0)
                        .compression(CompressionType::None),
                ));
            let tree = config.open().map_err(told)?;
            let next = tree.get_highest_persisted_seqno().map_or(1, |highest| highest + 1);
            self.seqno.fetch_max(next);
            self.visible.fetch_max(next);
            let meta = tree.get(META, SeqNo::MAX).map_err(told)?;
            let meta = meta.map(|meta| TreeMeta::decode(&meta)).transpose()?;
            if meta.is_none() && tree.table_count() > 0 {
                return Err(damage("the disk engine has table files but no metadata record"));
            }
            Ok((tree, meta.unwrap_or_default()))
        })
    }

    /// Closes and reopens the tree, which removes files that a flush or compaction left half
    /// written. Returns false and does nothing while a view or an earlier table list has readers.
    /// Must not be called while other work on the tree is in progress.
    pub(super) fn reopen(&self) -> Result<bool, EngineError> {
        // Order matters: concurrent callers wait at this lock, and so never find the tree closed.
        let mut tree = self.tree.write().unwrap_or_else(PoisonError::into_inner);
        // Opening removes files that the tree does not list, even if they still have readers.
        if self.pins.load(Ordering::Acquire) > 0 || !self.is_alone_with_its_tables() {
            return Ok(false);
        }
        *tree = None;
        self.home.let_go()?;
        // Readers of the current tables are unaffected, because the files are the same.
        let opened = self.open_tree()?.0;
        self.renew_tables(&opened);
        *tree = Some(opened);
        Ok(true)
    }

    fn is_filling(&self) -> bool {
        self.is_filling.load(Ordering::Relaxed)
    }

    /// True if the tree contains batches that are newer than the applied index in its meta record.
    pub(super) fn lacks_meta(&self) -> bool {
        self.lacks_meta.load(Ordering::Relaxed)
    }

    /// Ends the loading phase before the state is sealed. Later flushes store the applied index.
    pub(super) fn end_filling(&self) -> Result<(), EngineError> {
        if self.is_filling.swap(false, Ordering::Relaxed) {
            // The tree reads `IN_PARTS` only when it is opened. If a view prevents reopening,
            // lookups of new keys are slower until the next start.
            self.reopen()?;
        }
        Ok(())
    }

    /// Creates an empty tree in a sibling directory.
    pub(super) fn successor(&self) -> Result<Self, EngineError> {
        Ok(Self::open(
            self.home.successor()?,
            &self.cache,
            self.filter_bytes_max(),
            self.files_max,
        )?
        .0)
    }

    /// The directory of this tree.
    pub(super) fn home(&self) -> &StateDir {
        &self.home
    }

    fn tree(&self) -> RwLockReadGuard<'_, Option<AnyTree>> {
        self.tree.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn tables(&self) -> Option<Arc<Tables>> {
        self.tables.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn replaced(&self) -> MutexGuard<'_, Vec<Arc<Tables>>> {
        self.replaced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops the earlier table lists that have no readers, and returns true if none are left.
    fn is_alone_with_its_tables(&self) -> bool {
        forget_unused(&mut self.replaced())
    }

    /// Refreshes the table list after `tree` was changed or opened.
    fn renew_tables(&self, tree: &AnyTree) {
        // Order matters: list the tables under this lock, so that an older list can't replace a
        // newer one.
        let mut replaced = self.replaced();
        let before = self.tables();
        let tables = Arc::new(Tables::of(tree, before.as_deref(), self.filter_bytes_max()));
        drop(before);
        let mut current = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        replaced.extend(current.replace(tables));
        drop(current);
        forget_unused(&mut replaced);
    }

    /// Runs `look`, which does not need the tree itself. Any corruption that it detects is recorded
    /// for the next start.
    pub(super) fn noting<T>(
        &self,
        look: impl FnOnce() -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let result = guarded(look);
        if let Err(EngineError::Damage(what)) = &result {
            self.home.note_damage(what);
        }
        result
    }

    /// Runs `call` with the tree. Any corruption that it detects is recorded for the next start.
    pub(super) fn with<T>(
        &self,
        call: impl FnOnce(&AnyTree) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let tree = self.tree();
        let closed =
            || EngineError::Io(std::io::Error::other("the disk engine's LSM tree is closed"));
        let tree = tree.as_ref().ok_or_else(closed)?;
        self.noting(|| call(tree))
    }

    /// True when nothing was ever flushed, so that no lookup is needed.
    pub(super) fn is_empty(&self) -> bool {
        self.visible.get() <= 1
    }

    /// The newest value of `key`.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.get_in(self.tables().as_deref(), key)
    }

    /// Returns whether the key ranges and filters in memory prove that no table contains `key`.
    pub(super) fn lacks(&self, key: &[u8]) -> bool {
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner);
        tables.as_ref().is_none_or(|tables| wire::with_tree_key(key, |key| tables.lacks(key)))
    }

    /// The newest value of `key` in `tables`.
    pub(super) fn get_in(
        &self,
        tables: Option<&Tables>,
        key: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        let Some(tables) = tables else { return Ok(None) };
        self.noting(|| {
            let found = tables.get(&wire::tree_key(key)).map_err(told)?;
            found.map(|stored| wire::value_of(key, stored.into())).transpose()
        })
    }

    /// Freezes the present state until the pin is dropped.
    pub(super) fn pin(self: &Arc<Self>) -> PinnedTree {
        self.pin_again();
        PinnedTree::new(Arc::clone(self), self.tables())
    }

    /// Counts another `PinnedTree` (a frozen version of this tree that a reader holds).
    pub(super) fn pin_again(&self) {
        self.pins.fetch_add(1, Ordering::AcqRel);
    }

    /// Stops counting a `PinnedTree` that is being dropped.
    pub(super) fn unpin(&self) {
        self.pins.fetch_sub(1, Ordering::AcqRel);
    }

    /// Notes that the volume has `bytes` free.
    pub(super) fn note_free(&self, bytes: u64) {
        self.free.store(bytes, Ordering::Relaxed);
    }

    fn waste(&self) -> MutexGuard<'_, GarbageEstimate> {
        self.waste.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn checked(&self) -> MutexGuard<'_, CheckedFiles> {
        self.checked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Estimates how many bytes of the tree `changes` replace or delete, from a sample of about
    /// `count` records.
    fn replaced_by(&self, changes: &WriteBatch, count: u64) -> Result<u64, EngineError> {
        let Some(tables) = self.tables().filter(|tables| !tables.is_empty()) else { return Ok(0) };
        let step = changes.records.div_ceil(count).max(1);
        let (mut at, mut bytes, mut damaged) = (0, 0, None);
        changes.view.visit(&[], &[], &mut |key, _| {
            at += 1;
            if at % step != 0 {
                return ControlFlow::Continue(());
            }
            match self.noting(|| tables.bytes_of(&wire::tree_key(key)).map_err(told)) {
                Ok(found) => bytes += found,
                Err(error @ EngineError::Damage(_)) => damaged = Some(error),
                // This is only an estimate: no flush should fail because a file can't be opened
                // now.
                Err(EngineError::Io(_) | EngineError::Deferred(_)) => return ControlFlow::Break(()),
            }
            if damaged.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        damaged.map_or(Ok(step * bytes), Err)
    }

    #[cfg(test)]
    fn find_space(&self, kind: crate::work::WorkKind) -> Result<(), EngineError> {
        let no_space_for = self.no_space_for.lock().unwrap_or_else(PoisonError::into_inner);
        let full = || EngineError::Io(std::io::ErrorKind::StorageFull.into());
        if no_space_for.contains(&kind) { Err(full()) } else { Ok(()) }
    }

    /// Writes all `changes`, including tombstones, atomically and durably. The meta record is
    /// written with them unless the state is still being loaded.
    pub(super) fn flush(&self, changes: &WriteBatch, meta: TreeMeta) -> Result<(), EngineError> {
        point::arrive("flush", Moment::Before);
        let replaced = self.replaced_by(changes, LOOKED_UP)?;
        #[cfg(test)]
        self.find_space(crate::work::WorkKind::Flush)?;
        // A snapshot arrives in the order of its keys, so its tables don't overlap, and compaction
        // only moves them. The meta record would make each table overlap all before it.
        let has_meta = !self.is_filling() || self.is_empty() || changes.records == 0;
        let flushed = self.with(|tree| {
            let mut ingestion = tree.ingestion().map_err(told)?;
            if has_meta {
                ingestion.write(META, meta.encode()).map_err(told)?;
            }
            let mut failed = None;
            let mut long: Vec<(Vec<u8>, Option<Vec<u8>>)> = Vec::new();
            let mut long_head: Vec<u8> = Vec::new();
            let mut take = |key: &[u8], value: &FoundValue<'_>| -> lsm_tree::Result<()> {
                let of_group = wire::is_long(key) && wire::same_head(&long_head, key);
                if !of_group {
                    write_long(&mut ingestion, &mut long)?;
                }
                if wire::is_long(key) {
                    let value = (!is_gone(value)).then(|| wire::long_value(key, value));
                    long_head.clear();
                    long_head.extend_from_slice(key);
                    long.push((wire::tree_key(key), value));
                    return Ok(());
                }
                if is_gone(value) {
                    ingestion.write_tombstone(wire::tree_key(key))
                } else {
                    ingestion.write(wire::tree_key(key), UserValue::from(value.to_bytes()))
                }
            };
            changes.view.visit(&[], &[], &mut |key, value| match take(key, value) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => {
                    failed = Some(error);
                    ControlFlow::Break(())
                }
            })?;
            if let Some(error) = failed {
                return Err(told(error));
            }
            write_long(&mut ingestion, &mut long).map_err(told)?;
            point::arrive("flush", Moment::Half);
            let finished = ingestion.finish().map_err(told);
            self.renew_tables(tree);
            finished
        });
        if flushed.is_ok() {
            self.waste().suspected += replaced;
            self.lacks_meta.store(!has_meta, Ordering::Relaxed);
        }
        point::arrive("flush", Moment::After);
        flushed
    }

    /// Runs one step of compaction.
    pub(super) fn compact(&self, step: &CompactionParams) -> Result<CompactionResult, EngineError> {
        point::arrive("compaction", Moment::Before);
        self.home.let_go()?;
        #[cfg(test)]
        self.find_space(crate::work::WorkKind::Compact)?;
        let compacted = self.with(|tree| {
            self.checked().before_compaction(tree)?;
            let before = internals::version(tree);
            let strategy = Leveled::default()
                .with_l0_threshold(RUNS_MERGED)
                .with_table_target_size(step.table_bytes);
            // Views hold their own table lists, so the tree need not keep older versions for them.
            let mut compacted = tree.compact(Arc::new(strategy), self.visible.get()).map_err(told);
            self.waste().look(tree);
            let is_worth_it =
                |more| self.waste().is_worth_a_merge(tree, (step.pace, step.flush_bytes), more);
            // Leave a margin of free space, because other programs write to the disk, too.
            let has_space =
                self.waste().merge_bytes(tree) < self.free.load(Ordering::Relaxed) / 4 * 3;
            let wants_merge =
                || step.purges || is_worth_it(0) || step.is_short && self.may_spare(tree);
            if compacted.is_ok() && has_space && wants_merge() {
                compacted = self.merge_all(tree, step.table_bytes);
            }
            let is_changed = internals::version(tree) != before;
            if is_changed {
                self.renew_tables(tree);
            }
            self.forget_versions(tree)?;
            compacted?;
            let more = match &step.recent {
                Some(recent) if !is_changed => self.replaced_by(recent, LOOKED_UP_AT_REST)?,
                _ => 0,
            };
            Ok(CompactionResult { is_changed, wants_flush: more > 0 && is_worth_it(more) })
        });
        point::arrive("compaction", Moment::After);
        compacted
    }

    /// Drops the LSM tree's earlier versions, and the earlier table lists that have no readers.
    /// Both keep obsolete files on the disk.
    fn forget_versions(&self, tree: &AnyTree) -> Result<(), EngineError> {
        internals::forget_versions(tree, &self.home.path(), self.visible.get()).map_err(told)?;
        self.is_alone_with_its_tables();
        Ok(())
    }

    /// True when the tree has changed since all tables were last merged to free space. So a merge
    /// that found no space is tried again once more was deleted.
    fn may_spare(&self, tree: &AnyTree) -> bool {
        let now = weigh(tree);
        let mut spared = self.spared.lock().unwrap_or_else(PoisonError::into_inner);
        spared.replace(now) != Some(now)
    }

    fn merge_all(&self, tree: &AnyTree, table_bytes: u64) -> Result<(), EngineError> {
        self.checked().before_compaction(tree)?;
        let before = self.waste().clone();
        let merged = tree.major_compact(table_bytes, self.visible.get()).map_err(told);
        if merged.is_ok() {
            self.waste().merged(tree, &before);
        }
        let has_more = merged.is_ok() && self.waste().has_more();
        let spared = (!has_more).then(|| weigh(tree));
        *self.spared.lock().unwrap_or_else(PoisonError::into_inner) = spared;
        merged
    }

    fn filter_bytes_max(&self) -> u64 {
        self.filter_bytes_max.load(Ordering::Relaxed)
    }

    /// Sets the memory limit for filters, which takes effect when the tables next change.
    pub(super) fn limit_filters(&self, bytes: u64) {
        self.filter_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Returns the memory used by cached blocks, filters and partition lists. The block cache is
    /// divided evenly among `engines`.
    pub(super) fn cached_bytes(&self, engines: u16) -> u64 {
        self.cache.size() / u64::from(engines)
            + self.tables().map_or(0, |tables| tables.memory_bytes())
    }

    /// Returns the tree's size. This reads the directory, so it may block.
    pub(super) fn figures(&self) -> TreeStats {
        let tree = self.tree();
        tree.as_ref().map(weigh).unwrap_or_default()
    }
}

fn weigh(tree: &AnyTree) -> TreeStats {
    TreeStats {
        // This includes the values that are stored in separate files.
        bytes: tree.disk_space(),
        long_value_bytes: internals::separated_bytes(tree),
        records: tree.approximate_len() as u64,
        runs: tree.l0_run_count() as u64,
    }
}

/// Records to be written to the tree.
pub(super) struct WriteBatch {
    pub(super) view: Box<dyn View>,
    /// The number of records in `view`.
    pub(super) records: u64,
}

/// The parameters for one step of compaction.
pub(super) struct CompactionParams {
    pub(super) table_bytes: u64,
    pub(super) flush_bytes: u64,
    pub(super) pace: LoadLevel,
    pub(super) is_short: bool,
    /// True to merge all tables and drop their tombstones, because scans have skipped many.
    pub(super) purges: bool,
    /// The overlay, for estimating whether flushing it would free enough space to be worthwhile.
    pub(super) recent: Option<WriteBatch>,
}

/// The result of a step of compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CompactionResult {
    /// The step has changed something, so there may be more to do.
    pub(super) is_changed: bool,
    /// A flush would free space.
    pub(super) wants_flush: bool,
}

/// The size of a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TreeStats {
    /// Bytes of its files.
    pub(super) bytes: u64,
    /// The part of `bytes` that is in the files of separated values.
    pub(super) long_value_bytes: u64,
    /// Records, including tombstones and overwritten ones.
    pub(super) records: u64,
    /// Sorted runs of the first level.
    pub(super) runs: u64,
}

fn write_long(
    ingestion: &mut lsm_tree::AnyIngestion<'_>,
    long: &mut Vec<(Vec<u8>, Option<Vec<u8>>)>,
) -> lsm_tree::Result<()> {
    long.sort_unstable();
    for (key, value) in long.drain(..) {
        match value {
            Some(value) => ingestion.write(key, value)?,
            None => ingestion.write_tombstone(key)?,
        }
    }
    Ok(())
}

/// Drops the replaced table lists that have no readers. Returns true if no list is left.
fn forget_unused(replaced: &mut Vec<Arc<Tables>>) -> bool {
    replaced.retain(|tables| Arc::strong_count(tables) > 1);
    replaced.is_empty()
}
