//! Recovers the log from its files at start-up, and makes it writable again.
//!
//! 1. The manifest lists the segments. Sealed segments must be valid up to their recorded end. For
//!    the others, [`classify_end`] determines whether the end is clean, torn, in doubt or damaged.
//! 2. [`ReplayedLogState`] turns the records into one index and one state per group.
//! 3. Records after the highest durable mark may exist only in the page cache (after kill -9, or
//!    after a failed fsync whose pages count as clean), so reading them proves nothing. Recovery
//!    copies them to a new segment, fsyncs it, and reads it back, because the only other copy is
//!    removed next. On a full disk, recovery rewrites them in place instead, which is crash-safe
//!    because the bytes are the same.
//! 4. Recovery replaces the manifest: old segments are sealed where their durable part ends, and
//!    the new segment is added. After a crash before this point, the same recovery runs again. Only
//!    then does recovery remove the files that the manifest does not list.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_env::disk::{self, DirLock};
use quorate_env::{Disk, DiskFile, Env, OpenMode};

use super::ballast::EmergencySpaceFile;
use super::encoder::{END_BYTES, Encoder};
use super::error::{IoErrorContext, LogError};
use super::files::SegmentFileWorker;
use super::index::LiveEntryCounter;
use super::manifest::{MANIFEST, Manifest};
use super::reader::{EntryLocation, PreparedLogRead};
use super::record::{HEADER_BYTES, Position, RecordKind, record_bytes};
use super::replay::ReplayedLogState;
use super::segment::{self, OpenSegment, SEGMENT_HEADER_BYTES, SegmentDescriptor, read_header};
use super::state::STATE_BYTES;
use super::torn_write::{SegmentTailStatus, TruncationReason, classify_end};
use super::walk::SegmentScan;
use super::{LogConfig, TailTruncation};
use crate::exact::read_exact;
use crate::id::GroupId;

/// The size of a segment is a multiple of this.
const ROUND_BYTES: u64 = 4096;

/// The first segment after start-up has `1 / FIRST_PART` of the usual size free for new writes. So
/// no write is rejected even if a slow disk needs seconds to create a spare segment.
const FIRST_PART: u64 = 4;

/// The state of a recovered log that is ready for writes.
#[derive(Debug)]
pub(super) struct RecoveredLog {
    pub(super) replay: ReplayedLogState,
    pub(super) files: SegmentFileWorker,
    /// The segment to append to. `tail` is the offset of the next write in that segment.
    pub(super) active: OpenSegment,
    pub(super) tail: u32,
    pub(super) cuts: Vec<TailTruncation>,
}

/// Creates `dir` if necessary, and locks it so that no other process can open the log.
pub(super) fn lock(env: &Env, dir: &Path) -> Result<Box<dyn DirLock>, LogError> {
    env.disk.create_dir_all(dir).at("create directory", dir)?;
    let file = dir.join("lock");
    match env.disk.lock(&file) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            Err(LogError::Locked { file })
        }
        other => other.at("lock", &file),
    }
}

/// Recovers the log in `dir`. Blocks.
pub(super) fn open(env: &Env, dir: &Path, config: &LogConfig) -> Result<RecoveredLog, LogError> {
    let disk = &*env.disk;
    let names = disk.list(dir).at("list directory", dir)?;
    let ids: Vec<u64> = names.iter().filter_map(|name| segment::id_of(name)).collect();
    let manifest = match Manifest::load(disk, dir)? {
        Some(manifest) => manifest,
        None if ids.is_empty() => Manifest::create(disk, dir)?,
        None => return Err(LogError::Vanished { file: dir.join(MANIFEST) }),
    };
    check_unnamed(disk, dir, &manifest, &ids)?;
    let path = dir.join(MANIFEST);
    let file = disk.open(&path, OpenMode::Write).at("open manifest", &path)?;
    let ballast = EmergencySpaceFile::find(Arc::clone(&env.disk), dir, config.reserve_bytes);
    let ballast = ballast.at("look for the ballast file, which reserves disk space", dir)?;
    let named = manifest.segments.iter().map(|segment| segment.id);
    let next_id = named.chain(ids).max().unwrap_or(0).saturating_add(1);
    let (sealed, open) =
        manifest.segments.iter().copied().partition(|name: &SegmentDescriptor| name.end.is_some());
    let mut recovery = LogRecoveryState {
        env,
        dir,
        config,
        sealed,
        open,
        walks: Vec::new(),
        durable: Position::default(),
        cuts: Vec::new(),
        replay: ReplayedLogState::default(),
        buffer: Vec::new(),
        files: SegmentFileWorker::new(env, dir.to_owned(), manifest, file, next_id, ballast),
    };
    recovery.read()?;
    recovery.finish()
}

/// Checks that no segment with a higher id than the listed segments has been used. Such a segment
/// would mean that the manifest is an outdated copy.
fn check_unnamed(
    disk: &dyn Disk,
    dir: &Path,
    named: &Manifest,
    ids: &[u64],
) -> Result<(), LogError> {
    let highest = named.segments.last().map_or(0, |name| name.id);
    for id in ids.iter().copied().filter(|id| *id > highest) {
        let path = segment::path(dir, id);
        let bytes = disk::read_file(disk, &path).at("read segment", &path)?;
        let Some((own, salt)) = read_header(&path, &bytes)? else { continue };
        let name = SegmentDescriptor { id: own, salt, bytes: 0, end: None };
        let used = |mark: Position| mark.segment >= id;
        if SegmentScan::new(&bytes, name.start(), None).marks().any(used) {
            let what = format!("the manifest is older than {}", path.display());
            return Err(LogError::damage(&dir.join(MANIFEST), 0u64, what));
        }
    }
    Ok(())
}

struct LogRecoveryState<'a> {
    env: &'a Env,
    dir: &'a Path,
    config: &'a LogConfig,
    sealed: Vec<SegmentDescriptor>,
    open: Vec<SegmentDescriptor>,
    /// The records that were read from each unsealed segment.
    walks: Vec<SegmentScan>,
    /// Everything before this position is certainly durable.
    durable: Position,
    cuts: Vec<TailTruncation>,
    replay: ReplayedLogState,
    files: SegmentFileWorker,
    /// The read buffer, which is reused for each segment.
    buffer: Vec<u8>,
}

impl LogRecoveryState<'_> {
    fn path(&self, id: u64) -> PathBuf {
        segment::path(self.dir, id)
    }

    /// Reads and validates all segments, and replays their records (steps 1 and 2 in the module
    /// documentation).
    fn read(&mut self) -> Result<(), LogError> {
        for name in self.sealed.clone() {
            let walk = self.walk(&name)?;
            if Some(walk.stop) != name.end {
                let what = "a record that had been synced to disk is no longer valid";
                return Err(LogError::damage(&self.path(name.id), walk.stop, what));
            }
            self.durable = Position { segment: name.id, offset: walk.stop };
            self.replay(&name, &walk)?;
        }
        for name in self.open.clone() {
            let walk = self.walk(&name)?;
            self.durable = walk.marks().max().unwrap_or_default().max(self.durable);
            self.walks.push(walk);
        }
        let verdicts = classify_end(&self.walks, self.durable).map_err(|damage| {
            LogError::damage(&self.path(damage.at.segment), damage.at.offset, damage.what)
        })?;
        let walks = std::mem::take(&mut self.walks);
        for (name, walk) in self.open.clone().iter().zip(&walks) {
            self.replay(name, walk)?;
        }
        for (walk, verdict) in walks.iter().zip(&verdicts) {
            self.note(walk, verdict);
        }
        self.walks = walks;
        self.buffer = Vec::new();
        self.replay.check().map_err(|what| LogError::damage(self.dir, 0u64, what))?;
        self.replay.normalize();
        Ok(())
    }

    fn walk(&mut self, name: &SegmentDescriptor) -> Result<SegmentScan, LogError> {
        let path = self.path(name.id);
        match disk::read_file_into(&*self.env.disk, &path, &mut self.buffer) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(LogError::Vanished { file: path });
            }
            other => other.at("read segment", &path)?,
        }
        let bytes = self.buffer.as_slice();
        name.check(&path, bytes)?;
        let size = bytes.len() as u64;
        if size < u64::from(name.end.unwrap_or(name.bytes)) || size > u64::from(name.bytes) {
            return Err(LogError::damage(&path, size, "the file size does not match the manifest"));
        }
        Ok(SegmentScan::new(bytes, name.start(), name.end))
    }

    fn replay(&mut self, name: &SegmentDescriptor, walk: &SegmentScan) -> Result<(), LogError> {
        self.replay.segments.insert(*name);
        self.replay
            .walk(walk)
            .map_err(|(offset, what)| LogError::damage(&self.path(name.id), offset, what))
    }

    fn note(&mut self, walk: &SegmentScan, verdict: &SegmentTailStatus) {
        let reason = match verdict {
            SegmentTailStatus::Clean => return,
            SegmentTailStatus::Torn => TruncationReason::Torn,
            SegmentTailStatus::InDoubt(lost) => {
                self.replay.doubt(lost);
                TruncationReason::InDoubt
            }
        };
        let file = self.path(walk.segment);
        tracing::warn!(
            file = %file.display(), offset = walk.stop, ?reason,
            "end of the log was cut"
        );
        self.cuts.push(TailTruncation { file, offset: u64::from(walk.stop), reason });
    }

    /// Rewrites the records that may not be durable, and replaces the manifest (steps 3 and 4 in
    /// the module documentation).
    fn finish(mut self) -> Result<RecoveredLog, LogError> {
        let from = self.rewrite_from()?;
        let (active, tail, from) = match self.rewrite(from)? {
            Some((active, tail)) => (active, tail, from),
            None => {
                let (active, tail) = self.write_in_place()?;
                let from = Position { segment: active.name.id, offset: 0 };
                (active, tail, from)
            }
        };
        let sealed_now: Vec<_> = self.sealed_by(from).collect();
        let mut names = self.sealed.clone();
        names.extend(&sealed_now);
        names.push(active.name);
        let written = Position { segment: active.name.id, offset: tail };
        self.replay.segments.0.retain(|id, _| names.iter().any(|name| name.id == *id));
        for id in self.replay.segments.dead_prefix(written, u64::MAX) {
            names.retain(|name| name.id != id);
            self.replay.segments.0.remove(&id);
        }
        self.files.replace(names)?;
        self.give_back(&sealed_now);
        let Self { replay, files, cuts, .. } = self;
        Ok(RecoveredLog { replay, files, active, tail, cuts })
    }

    /// Returns the position from which records are rewritten, which is normally the end of the data
    /// that is known to be durable. If the unsealed segments contain little data, they are
    /// rewritten completely, so that a node that restarts often does not accumulate small segments.
    fn rewrite_from(&self) -> Result<Position, LogError> {
        let Some(first) = self.open.first() else { return Ok(Position::default()) };
        let start = first.start().at;
        let content = |walk: &SegmentScan| u64::from(walk.stop - SEGMENT_HEADER_BYTES);
        let little = self.config.segment_bytes / 8;
        if self.durable <= start || self.walks.iter().map(content).sum::<u64>() <= little {
            return Ok(start);
        }
        let boundary =
            self.walks.iter().filter(|walk| walk.segment == self.durable.segment).any(|walk| {
                let offset = self.durable.offset;
                walk.stop == offset || walk.records.iter().any(|record| record.offset == offset)
            });
        if !boundary {
            let what = "the recorded end of the synced data is in the middle of a record";
            return Err(LogError::damage(
                &self.path(self.durable.segment),
                self.durable.offset,
                what,
            ));
        }
        Ok(self.durable)
    }

    /// Returns the unsealed segments that have records before `from`, each with its end offset set
    /// to the end of those records.
    fn sealed_by(&self, from: Position) -> impl Iterator<Item = SegmentDescriptor> {
        self.open.iter().zip(&self.walks).filter_map(move |(name, walk)| {
            let below = Position { segment: name.id, offset: walk.stop }.min(from);
            let keep = below.segment == name.id && below.offset > SEGMENT_HEADER_BYTES;
            keep.then_some(SegmentDescriptor { end: Some(below.offset), ..*name })
        })
    }

    /// Writes the groups' states and all entries at or after `from` to a new segment. Returns the
    /// segment and its end offset, or `None` if the disk has no space.
    fn rewrite(&mut self, from: Position) -> Result<Option<(OpenSegment, u32)>, LogError> {
        let mut groups = Vec::new();
        for (id, group) in &self.replay.groups {
            let wanted = group.at_or_behind(from, |id| self.replay.segments.name(id));
            groups.push((*id, wanted));
        }
        let entries = groups.iter().flat_map(|(_, wanted)| wanted);
        let bytes: u64 = entries.map(|wanted| record_bytes(u64::from(wanted.data_bytes))).sum();
        let heads = record_bytes(STATE_BYTES as u64) * groups.len() as u64;
        let need = u64::from(SEGMENT_HEADER_BYTES) + heads + bytes + END_BYTES;
        let Some(segment) = self.segment_for(need + self.config.reserve_bytes)? else {
            return Ok(None);
        };
        self.replay.segments.insert(segment.name);
        let mut encoder = Encoder::new(segment.name.start(), self.durable);
        for (id, wanted) in &groups {
            let Some(group) = self.replay.groups.get(id) else { continue };
            let mut state = group.state;
            state.last = wanted.first().map_or(state.last, |first| first.index.prev());
            encoder.state(*id, &state);
        }
        for (id, wanted) in groups {
            self.encode_again(&mut encoder, id, wanted)?;
        }
        encoder.finish();
        let offset = u64::from(segment.name.start().at.offset);
        segment.file.write_at(&encoder.parts(), offset).at("write segment", &segment.path)?;
        segment.file.sync_all().at("sync segment", &segment.path)?;
        self.read_back(&segment, &encoder)?;
        let tail = encoder.place().at.offset;
        Ok(Some((segment, tail)))
    }

    /// Verifies the rewritten records before their old copy is removed. A device may misdirect a
    /// write without reporting an error. The next recovery would then find no records, and conclude
    /// that the write never happened.
    fn read_back(&self, segment: &OpenSegment, encoder: &Encoder) -> Result<(), LogError> {
        let parts = encoder.parts();
        let written: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let file = self.env.disk.open(&segment.path, OpenMode::Read);
        let file = file.at("open segment", &segment.path)?;
        let mut read = vec![0; written.len()];
        let offset = u64::from(segment.name.start().at.offset);
        // Evict the file from the page cache, so that the read comes from the device.
        file.forget_copies();
        read_exact(&*file, &mut read, offset).at("read segment", &segment.path)?;
        if read == written {
            return Ok(());
        }
        // Don't report corruption: the old copies still exist, and the next start tries again.
        Err(LogError::Io {
            action: "verify written data (the device returned different bytes)",
            file: segment.path.clone(),
            source: std::io::ErrorKind::InvalidData.into(),
        })
    }

    fn encode_again(
        &mut self,
        encoder: &mut Encoder,
        id: GroupId,
        wanted: Vec<EntryLocation>,
    ) -> Result<(), LogError> {
        let (disk, dir) = (Arc::clone(&self.env.disk), self.dir.to_owned());
        let entries = PreparedLogRead { disk, dir, group: id, wanted }.read()?;
        let Some(group) = self.replay.groups.get_mut(&id) else { return Ok(()) };
        for entry in &entries {
            let mut sink = LiveEntryCounter { segments: &mut self.replay.segments, batch: 0 };
            group.place(entry.index, entry.term, encoder.place().at, &mut sink);
            encoder.entry(id, entry);
        }
        Ok(())
    }

    /// Creates a segment of at least `need` bytes. Unless the disk is full, the segment has extra
    /// space for the writes that arrive before the file worker has created a spare. The usual size
    /// is avoided, because start-up would have to wait until the whole segment is zero-filled.
    fn segment_for(&mut self, need: u64) -> Result<Option<OpenSegment>, LogError> {
        let size = |bytes: u64| {
            let rounded = bytes.next_multiple_of(ROUND_BYTES);
            u32::try_from(rounded).map_err(|_| LogError::Config("too large".into()))
        };
        let larger = size(need + self.config.share.of_u64(self.config.segment_bytes) / FIRST_PART)?;
        if let Some(segment) = self.files.create(larger)? {
            return Ok(Some(segment));
        }
        // The disk is full. Remove the unused spare segment to free its space, and try again.
        let empty = |walk: &&SegmentScan| !walk.has_content() && walk.tail.nonzero_end.is_none();
        let empty: Vec<u64> = self.walks.iter().filter(empty).map(|walk| walk.segment).collect();
        let names = self.files.segments().to_vec();
        self.files.replace(names.into_iter().filter(|name| !empty.contains(&name.id)).collect())?;
        for bytes in [larger, size(need)?] {
            if let Some(segment) = self.files.create(bytes)? {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// Rewrites the records that are not known to be durable in place, because the disk has no
    /// space for a new segment. Any additional records fit into the space that the segment keeps
    /// free for votes.
    fn write_in_place(&mut self) -> Result<(OpenSegment, u32), LogError> {
        let full = |file: &Path| LogError::Io {
            action: "write log (free some disk space and start again)",
            file: file.to_owned(),
            source: std::io::ErrorKind::StorageFull.into(),
        };
        let used = self.open.iter().zip(&self.walks).rfind(|(_, walk)| !walk.records.is_empty());
        let Some((name, walk)) = used else { return Err(full(self.dir)) };
        let path = self.path(name.id);
        let file = self.env.disk.open(&path, OpenMode::Write).at("open segment", &path)?;
        let added = self.additions(name, walk);
        let tail = added.place().at.offset;
        if tail > name.bytes {
            return Err(full(&path));
        }
        let from = match self.durable.segment == name.id {
            true => self.durable.offset,
            false => SEGMENT_HEADER_BYTES,
        };
        let mut again = vec![0; walk.stop.saturating_sub(from) as usize];
        read_exact(&*file, &mut again, u64::from(from)).at("read segment", &path)?;
        let garbage = walk.tail.nonzero_end.unwrap_or(0);
        if !self.in_doubt() {
            clear(&*file, walk.stop, garbage).at("clear segment", &path)?;
        }
        let zeros = vec![0; garbage.saturating_sub(tail) as usize];
        let mut parts = added.parts();
        parts.insert(0, IoSlice::new(&again));
        parts.push(IoSlice::new(&zeros));
        file.write_at(&parts, u64::from(from)).at("write segment", &path)?;
        file.sync_all().at("sync segment", &path)?;
        Ok((OpenSegment { name: *name, path, file }, tail))
    }

    fn in_doubt(&self) -> bool {
        self.cuts.iter().any(|cut| cut.reason == TruncationReason::InDoubt)
    }

    /// Encodes the records that must follow those of `walk` before the log appends to that segment:
    /// the groups' states if acknowledged entries may have been lost, and an end record if one is
    /// needed.
    fn additions(&self, name: &SegmentDescriptor, walk: &SegmentScan) -> Encoder {
        let mut added = Encoder::new(name.place(walk.stop), self.durable);
        if self.in_doubt() {
            for (id, group) in &self.replay.groups {
                added.state(*id, &group.state);
            }
        }
        let ended = walk.records.last().is_some_and(|last| last.header.kind == RecordKind::End);
        if added.bytes() > 0 || !ended {
            added.finish();
        }
        added
    }

    /// Truncates the files of the `sealed` segments to free the space after their last record.
    fn give_back(&self, sealed: &[SegmentDescriptor]) {
        for name in sealed {
            let path = self.path(name.id);
            let cut = self
                .env
                .disk
                .open(&path, OpenMode::Write)
                .and_then(|file| file.set_len(u64::from(name.end.unwrap_or(name.bytes))));
            if let Err(error) = cut {
                tracing::warn!(%error, file = %path.display(), "unused space of a log segment was \
                    not freed");
            }
        }
    }
}

/// Overwrites a torn record with zeros. The header is cleared last, so that after a crash the
/// remainder still looks like a torn record. Records that may have been acknowledged must not be
/// cleared, because they are the only evidence of lost entries until the groups' states are
/// durable.
fn clear(file: &dyn DiskFile, from: u32, to: u32) -> std::io::Result<()> {
    let behind_header = from.saturating_add(HEADER_BYTES);
    for (from, to) in [(behind_header, to), (from, to.min(behind_header))] {
        if from < to {
            let zeros = vec![0; (to - from) as usize];
            file.write_at(&[IoSlice::new(&zeros)], u64::from(from))?;
            file.sync_all()?;
        }
    }
    Ok(())
}
