//! Reads and writes the files in which the simulated disk engine stores its state. The engine's
//! directory contains these files:
//!
//! ```text
//! state-<n>     blocks of 4096 bytes, the last one shorter, each after its checksum
//! whole-<n>     written when state n is complete: checksum | note
//! damaged       what was found wrong
//! ```

use std::io::{self, IoSlice};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Buf, Bytes};
use quorate_engine::{Engine, EngineError, MemoryEngine, View};
use quorate_env::disk::{read_file, replace_file};
use quorate_env::{Disk, DiskFile, OpenMode};

use crate::world::rng::fold;

const BLOCK: usize = 4096;
const SUM: usize = 8;
/// The number of blocks per write. A flush needs several writes, so a fault can interrupt it
/// between them.
const BLOCKS_AT_ONCE: usize = 3;
const DAMAGED: &str = "damaged";

/// The numbers of the states in a directory, and the names of its temporary files.
#[derive(Debug, Default)]
pub(super) struct StateListing {
    pub(super) all: Vec<u64>,
    pub(super) whole: Vec<u64>,
    pub(super) temporary: Vec<String>,
}

pub(super) fn census(disk: &dyn Disk, dir: &Path) -> io::Result<StateListing> {
    let mut census = StateListing::default();
    for name in disk.list(dir)? {
        let number = |prefix| name.strip_prefix(prefix)?.parse::<u64>().ok();
        census.all.extend(number("state-"));
        census.whole.extend(number("whole-"));
        if Path::new(&name).extension().is_some_and(|suffix| suffix == "tmp") {
            census.temporary.push(name);
        }
    }
    Ok(census)
}

/// Fails if an earlier run recorded corruption in `dir`.
pub(super) fn check_damage(disk: &dyn Disk, dir: &Path) -> Result<(), EngineError> {
    if disk.exists(&dir.join(DAMAGED))? { Err(damage("noted")) } else { Ok(()) }
}

fn damage(what: &str) -> EngineError {
    EngineError::Damage(what.to_owned())
}

type SharedFile = Arc<Mutex<Box<dyn DiskFile>>>;

/// The files of one state.
#[derive(Clone)]
pub(super) struct StateFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    number: u64,
    /// The open state file, which stays readable after it has been unlinked.
    open: Option<SharedFile>,
    pub(super) note: Vec<u8>,
}

impl StateFiles {
    pub(super) fn new(disk: &Arc<dyn Disk>, dir: &Path, number: u64) -> Self {
        Self { disk: Arc::clone(disk), dir: dir.to_owned(), number, open: None, note: Vec::new() }
    }

    fn path(&self) -> PathBuf {
        self.dir.join(format!("state-{}", self.number))
    }

    fn mark(&self) -> PathBuf {
        self.dir.join(format!("whole-{}", self.number))
    }

    /// Reads a complete state, and the metadata (`note`) that is stored in its completion marker.
    pub(super) fn read(&mut self) -> Result<MemoryEngine, EngineError> {
        let mark = Bytes::from(read_file(&*self.disk, &self.mark())?);
        let note = mark.get(SUM..).ok_or_else(|| damage("the mark of a state"))?;
        if mark.get(..SUM) != Some(&fold(0, note).to_le_bytes()) {
            return Err(damage("the mark of a state"));
        }
        self.note = note.to_vec();
        if !self.disk.exists(&self.path())? {
            return Err(damage("a state is gone"));
        }
        self.open = Some(Arc::new(Mutex::new(self.disk.open(&self.path(), OpenMode::Read)?)));
        decode(self.body()?.into())
    }

    /// Reads the whole state file and verifies its checksums.
    fn body(&self) -> Result<Vec<u8>, EngineError> {
        let Some(file) = &self.open else { return Ok(Vec::new()) };
        let file = file.lock().unwrap_or_else(PoisonError::into_inner);
        let len = file.len()?;
        let mut body = Vec::new();
        let mut at = 0;
        while at < len {
            body.extend(block(&**file, at, len)?);
            at += (SUM + BLOCK) as u64;
        }
        Ok(body)
    }

    /// Reads and verifies one block for `key`, to imitate a tree lookup.
    pub(super) fn probe(&self, key: &[u8]) -> Result<(), EngineError> {
        let Some(file) = &self.open else { return Ok(()) };
        let file = file.lock().unwrap_or_else(PoisonError::into_inner);
        let (len, whole) = (file.len()?, (SUM + BLOCK) as u64);
        let number = fold(0, key) % len.div_ceil(whole).max(1);
        block(&**file, number * whole, len).map(drop).inspect_err(|error| self.note_damage(error))
    }

    /// Writes the state that `view` shows. Like a compaction, it first reads the old file, so that
    /// corruption is detected instead of being overwritten.
    pub(super) fn write(&self, view: &dyn View) -> Result<Self, EngineError> {
        self.body().inspect_err(|error| self.note_damage(error))?;
        let body = encode(view)?;
        let temporary = self.dir.join(format!("state-{}.tmp", self.number));
        if self.disk.exists(&temporary)? {
            self.disk.remove(&temporary)?;
        }
        let file = self.disk.open(&temporary, OpenMode::CreateNew)?;
        let mut at = 0;
        for blocks in body.chunks(BLOCKS_AT_ONCE * BLOCK) {
            let mut bytes = Vec::new();
            for block in blocks.chunks(BLOCK) {
                bytes.extend_from_slice(&fold(0, block).to_le_bytes());
                bytes.extend_from_slice(block);
            }
            file.write_at(&[IoSlice::new(&bytes)], at)?;
            at += bytes.len() as u64;
        }
        file.sync_all()?;
        self.disk.rename(&temporary, &self.path())?;
        self.disk.sync_dir(&self.dir)?;
        let open = Some(Arc::new(Mutex::new(file)));
        Ok(Self { open, ..self.clone() })
    }

    /// Marks the state as complete. The state file must already be durable.
    pub(super) fn seal(&mut self, note: &[u8]) -> io::Result<()> {
        let mark = [&fold(0, note).to_le_bytes(), note].concat();
        replace_file(&*self.disk, &self.mark(), &mark)?;
        self.note = note.to_vec();
        Ok(())
    }

    /// Removes the state. Order matters: the completion marker goes first, because a state without
    /// a marker is ignored, whereas a leftover marker would refer to missing data.
    pub(super) fn remove(&self) -> io::Result<()> {
        for path in [self.mark(), self.path()] {
            if self.disk.exists(&path)? {
                self.disk.remove(&path)?;
                self.disk.sync_dir(&self.dir)?;
            }
        }
        Ok(())
    }

    /// Records corruption that a read has detected, so that the next start fails.
    fn note_damage(&self, error: &EngineError) {
        if let EngineError::Damage(what) = error {
            tracing::info!("the engine has met damage while it ran");
            // If this write fails too, the next start detects the corruption again.
            let noted = replace_file(&*self.disk, &self.dir.join(DAMAGED), what.as_bytes());
            drop(noted);
        }
    }
}

/// Reads and checks the block at `at` of a file of `len` bytes.
fn block(file: &dyn DiskFile, at: u64, len: u64) -> Result<Vec<u8>, EngineError> {
    let left = usize::try_from(len.saturating_sub(at)).unwrap_or(usize::MAX);
    let mut bytes = vec![0; left.min(SUM + BLOCK)];
    let mut done = 0;
    while let Some(rest) = bytes.get_mut(done..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, at + done as u64)? {
            0 => return Err(damage("a block is cut off")),
            count => done += count,
        }
    }
    let content = bytes.get(SUM..).unwrap_or_default();
    if bytes.get(..SUM) != Some(&fold(0, content).to_le_bytes()) {
        return Err(damage("a block"));
    }
    Ok(content.to_vec())
}

/// Encodes a state as the length of the remaining bytes, the applied index, and the records.
fn encode(view: &dyn View) -> Result<Vec<u8>, EngineError> {
    let mut rest = view.applied().to_le_bytes().to_vec();
    view.visit(b"", b"", &mut |key, value| {
        for bytes in [key, value] {
            rest.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
            rest.extend_from_slice(bytes);
        }
        ControlFlow::Continue(())
    })?;
    Ok([&(rest.len() as u64).to_le_bytes()[..], &rest].concat())
}

fn decode(mut body: Bytes) -> Result<MemoryEngine, EngineError> {
    let short = || damage("a state is cut off");
    let number = |body: &mut Bytes| body.try_get_u64_le().map_err(|_| short());
    if number(&mut body)? != body.len() as u64 {
        return Err(short());
    }
    let applied = number(&mut body)?;
    let take = |body: &mut Bytes| {
        let len = usize::try_from(number(body)?).unwrap_or(usize::MAX);
        if len <= body.len() { Ok(body.split_to(len)) } else { Err(short()) }
    };
    let mut engine = MemoryEngine::new();
    while !body.is_empty() {
        let (key, value) = (take(&mut body)?, take(&mut body)?);
        engine.put(&key, value)?;
    }
    if applied > 0 {
        engine.write(applied)?;
    }
    Ok(engine)
}
