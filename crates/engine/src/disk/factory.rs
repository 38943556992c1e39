//! Creates disk engines below one directory, and finds the newest complete state there.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use lsm_tree::Cache;

use super::DiskEngine;
use super::base::{DiskTree, guard};
use super::errors::damage;
use super::home::{self, StateDir, StateListing};
use crate::engine::{Engine, EngineError};
use crate::factory::{EngineFactory, EngineKind};

/// The memory that a disk engine may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskOptions {
    /// The memory for cached records, blocks and key marks.
    pub cache_bytes: u64,
    /// The size of unflushed records that triggers a flush.
    pub flush_bytes: u64,
}

impl Default for DiskOptions {
    fn default() -> Self {
        Self::with_cache(256 * 1024 * 1024)
    }
}

/// The maximum flush size. Larger overlays save few writes, and lengthen the log replay at startup.
const FLUSH_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The minimum flush size. Smaller overlays cost more in rewritten tables than they save in memory.
const FLUSH_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// The minimum flush size if a process has many engines, each with proportionally less data.
const PART_FLUSH_BYTES_MIN: u64 = 1024 * 1024;
/// The minimum table size. Smaller tables would create too many files.
const TABLE_BYTES_MIN: u64 = 1024 * 1024;
const HELD_BYTES_MIN: u64 = 1024 * 1024;

impl DiskOptions {
    /// Returns the options for `cache_bytes` of caches, with a proportional flush size. There are
    /// at most three overlays, and each uses twice the size of its records in memory.
    #[must_use]
    pub fn with_cache(cache_bytes: u64) -> Self {
        let flush_bytes = (cache_bytes / 8).clamp(FLUSH_BYTES_MIN, FLUSH_BYTES_MAX);
        Self { cache_bytes, flush_bytes }
    }

    /// Returns the options for one of `parts` engines in a process.
    pub(super) fn part(self, parts: u16) -> Self {
        let (parts, least) = (u64::from(parts.max(1)), self.flush_bytes.min(PART_FLUSH_BYTES_MIN));
        Self {
            cache_bytes: self.cache_bytes / parts,
            flush_bytes: (self.flush_bytes / parts).max(least),
        }
    }

    /// The target size of a table. A table is synced in one go, so it should not be much larger
    /// than what a flush writes. But larger tables make the second level larger (this size times
    /// the number of runs merged into it), so that the level below is rewritten less often.
    pub(super) fn table_bytes(self) -> u64 {
        (4 * self.flush_bytes).max(TABLE_BYTES_MIN)
    }

    /// Returns the prefetch limit for one batch, since an entry may refer to thousands of large
    /// values. Beyond the limit, the batch blocks on the disk when it needs a record.
    pub(super) fn held_bytes_max(self) -> u64 {
        (4 * self.flush_bytes).max(HELD_BYTES_MIN)
    }

    /// Returns the size of the record cache: five sixteenths of the total.
    pub(super) fn record_cache_bytes(self) -> u64 {
        self.cache_bytes / 2 - self.range_cache_bytes()
    }

    /// Returns the size of the range cache: three sixteenths of the total.
    pub(super) fn range_cache_bytes(self) -> u64 {
        self.cache_bytes / 16 * 3
    }

    /// Returns the size of the key mark cache: a quarter of the total.
    pub(super) fn marks_bytes(self) -> u64 {
        self.cache_bytes / 4
    }

    /// Returns the memory for the Bloom filters of all levels but the first: a sixteenth of the
    /// total. That covers about as many keys as the key mark cache does.
    pub(super) fn filter_bytes(self) -> u64 {
        self.cache_bytes / 16
    }

    /// Returns the size of the block cache: the memory that the other caches leave. The system's
    /// page cache keeps blocks, too.
    fn block_cache_bytes(self) -> u64 {
        let records = self.record_cache_bytes() + self.range_cache_bytes();
        self.cache_bytes - records - self.marks_bytes() - self.filter_bytes()
    }
}

/// How many files of one tree stay open.
const FILES_MAX: usize = 512;
/// The minimum number of open files per tree. With fewer, nearly every cold read would open a file.
const FILES_MIN: usize = 16;
/// The number of file descriptors reserved for flushes and compactions.
const FILES_OF_WORK: usize = 64;

/// The result of opening a directory.
type OpenResult = Result<Option<DiskEngine>, EngineError>;

/// Creates disk engines.
pub struct DiskFactory {
    /// The options for the whole process. The block cache is process-wide too, and can't be
    /// resized.
    options: DiskOptions,
    blocks: Arc<Cache>,
    /// How many files of one tree stay open.
    files_max: AtomicUsize,
    /// The number of shares into which the caches and open files are divided. This factory's
    /// engines use one of the shares.
    parts: u16,
    /// The directory that is being opened ahead of time.
    ahead: Mutex<Option<(PathBuf, JoinHandle<OpenResult>)>>,
}

impl fmt::Debug for DiskFactory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DiskFactory({:?})", self.options)
    }
}

impl DiskFactory {
    /// Returns true if a disk engine will catch the panic at `place` on this thread, and report it
    /// as corrupt data. A panic hook must then let the process continue.
    pub fn takes_for_damage(place: &std::panic::Location<'_>) -> bool {
        guard::is_damage(place)
    }

    /// Creates a factory whose engines share one block cache.
    #[must_use]
    pub fn new(options: DiskOptions) -> Self {
        let blocks = Arc::new(Cache::with_capacity_bytes(options.block_cache_bytes()));
        let files_max = AtomicUsize::new(FILES_MAX);
        Self { options, blocks, files_max, parts: 1, ahead: Mutex::default() }
    }

    pub(super) fn opener(&self) -> StateOpener {
        StateOpener {
            options: self.options,
            parts: self.parts,
            blocks: Arc::clone(&self.blocks),
            files_max: self.files_max.load(Ordering::Relaxed),
        }
    }

    fn take_ahead(&self) -> Option<(PathBuf, JoinHandle<OpenResult>)> {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Opens the states (full copies of the data) in an engine directory. Works on any thread.
pub(super) struct StateOpener {
    options: DiskOptions,
    parts: u16,
    blocks: Arc<Cache>,
    files_max: usize,
}

impl StateOpener {
    pub(super) fn open_at(&self, home: StateDir) -> Result<DiskEngine, EngineError> {
        let filter_bytes = self.options.part(self.parts).filter_bytes();
        let (base, meta) = DiskTree::open(home, &self.blocks, filter_bytes, self.files_max)?;
        Ok(DiskEngine::new(base, meta, self.options, self.parts))
    }

    /// The newest complete state in `dir`. Everything else there is removed.
    fn open(&self, dir: &Path) -> OpenResult {
        home::check_damage(dir)?;
        let census = StateListing::take(dir)?;
        let newest = self.newest(&census, &|number| StateDir::of_whole(dir, number))?;
        for number in census.all.iter().filter(|number| !census.whole.contains(number)) {
            StateDir::new(dir, *number).remove()?;
        }
        Ok(newest)
    }

    /// Opens the newest complete state. The other states are removed when they are dropped.
    fn newest(
        &self,
        census: &StateListing,
        home: &dyn Fn(u64) -> Result<StateDir, EngineError>,
    ) -> Result<Option<DiskEngine>, EngineError> {
        let mut newest: Option<DiskEngine> = None;
        for number in &census.whole {
            if !census.all.contains(number) {
                return Err(damage(
                    "the engine's state is marked as complete, but its files are missing",
                ));
            }
            let mut engine = self.open_at(home(*number)?)?;
            if let Some(other) = &mut newest {
                // After a crash between the arrival of a new state and the removal of the old one,
                // both are complete. Keep the state with the higher applied index.
                if other.applied() >= engine.applied() {
                    engine.retire();
                    continue;
                }
                other.retire();
            }
            newest = Some(engine);
        }
        Ok(newest)
    }
}

impl EngineFactory for DiskFactory {
    fn kind(&self) -> EngineKind {
        EngineKind::Disk
    }

    fn open(&self, dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError> {
        let opened = match self.take_ahead() {
            Some((begun, thread)) => {
                let opened = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                if begun == dir { opened } else { self.opener().open(dir) }
            }
            None => self.opener().open(dir),
        };
        Ok(opened?.map(|engine| Box::new(engine) as Box<dyn Engine>))
    }

    fn open_ahead(&self, dir: &Path) {
        let (opener, begun) = (self.opener(), dir.to_owned());
        let thread = std::thread::Builder::new().name("engine-open".to_owned());
        // If no thread can be started, `open` does the work when it is called.
        if let Ok(thread) = thread.spawn(move || opener.open(&begun)) {
            let mut ahead = self.ahead.lock().unwrap_or_else(PoisonError::into_inner);
            *ahead = Some((dir.to_owned(), thread));
        }
    }

    fn look(&self, dir: &Path) -> Result<Option<Box<dyn Engine>>, EngineError> {
        home::check_damage(dir)?;
        let census = StateListing::look(dir)?;
        let newest = self.opener().newest(&census, &|number| StateDir::shadow(dir, number))?;
        Ok(newest.map(|engine| Box::new(engine) as Box<dyn Engine>))
    }

    fn fresh(&self, dir: &Path) -> Result<Box<dyn Engine>, EngineError> {
        let number = StateListing::take(dir)?.next();
        Ok(Box::new(self.opener().open_at(StateDir::new(dir, number))?))
    }

    fn clear(&self, dir: &Path) -> Result<(), EngineError> {
        Ok(home::clear(dir)?)
    }

    fn claim_files(&self, files: usize) -> usize {
        let of_a_tree = (files / 8).clamp(FILES_MIN, FILES_MAX);
        self.files_max.store(of_a_tree, Ordering::Relaxed);
        // Count two trees, because a received state is open beside the one that it replaces.
        2 * of_a_tree + FILES_OF_WORK
    }

    fn part(&self, parts: u16) -> Option<Arc<dyn EngineFactory>> {
        let files = self.files_max.load(Ordering::Relaxed) * usize::from(self.parts);
        let files_max = AtomicUsize::new((files / usize::from(parts)).clamp(FILES_MIN, FILES_MAX));
        let (options, blocks) = (self.options, Arc::clone(&self.blocks));
        Some(Arc::new(Self { options, blocks, files_max, parts, ahead: Mutex::default() }))
    }
}
