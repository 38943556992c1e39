//! Applies archived log entries to the state of a backup. The `backup` crate is responsible for
//! finding the archive files and comparing their digests.

use std::io::{self, Read, Write};
use std::path::Path;

use quorate_api::backup::{ExportOptions, Target};
use quorate_api::shards::{Ownership, ShardId, Slots, Split};
pub use quorate_consensus::log::LogEntry;
#[doc(hidden)]
pub use quorate_consensus::planted;
use quorate_engine::{EngineError, EngineKind};
use quorate_keyspace::snapshot::{SnapshotRestorer, StreamPart};
use quorate_keyspace::{Keyspace, RdbExportError};
use quorate_node::FORMATS;
pub use quorate_node::backup::EntryReader;
use quorate_node::backup::{BlockReader, write_backup};
pub use quorate_node::directory::logged;
use quorate_node::directory::{ApplyError, StateMachine, factory_of};
use quorate_node::shards::{ShardSplitPhase, cluster_of_shard};

use crate::backup::{
    BackupError, ClusterId, Header, ProgressFn, RestoreError, failed, sift, told, unusable,
};
use crate::stored;

/// The engine's background work runs each time this many bytes of entries have been applied. A
/// short entry can cause much work, so each entry counts as at least `ENTRY_BYTES_MIN`.
const WORKED_EVERY_BYTES: usize = 1024 * 1024;
const ENTRY_BYTES_MIN: usize = 4096;
const RDB_PART_BYTES: usize = 256 * 1024;

/// The state of a Raft group at one entry, outside of any node.
#[derive(Debug)]
pub struct ReplayState {
    machine: StateMachine,
    header: Header,
    /// The bytes of entries applied since the engine's last background work.
    unworked_bytes: usize,
}

impl ReplayState {
    /// Loads the part of a backup that `block_reader` is at: into memory, or into a disk engine in
    /// the empty directory `engine_dir`.
    ///
    /// # Errors
    /// [`RestoreError::Backup`], or [`RestoreError::Failed`] if that directory fails.
    pub fn load(
        block_reader: &mut BlockReader<'_>,
        engine_dir: Option<&Path>,
        progress: ProgressFn<'_>,
    ) -> Result<Self, RestoreError> {
        let kind = engine_dir.map_or(EngineKind::Memory, |_| EngineKind::Disk);
        let engine = factory_of(kind).fresh(engine_dir.unwrap_or(Path::new("")));
        let mut restore = SnapshotRestorer::new(engine.map_err(failed)?);
        while let Some(raw) = block_reader.block()? {
            restore.feed(&raw).map_err(told)?;
            progress(block_reader.file_bytes());
        }
        let machine = StateMachine::of(restore.finish().map_err(told)?);
        let (machine, header) = (machine.map_err(|it| told(unusable(it)))?, block_reader.header());
        if machine.applied() != header.index {
            return Err(BackupError::Damage(
                "the backup's content does not match its header".to_owned(),
            )
            .into());
        }
        let replay = Self { machine, header, unworked_bytes: 0 };
        replay.check_format().map(|()| replay)
    }

    /// Rejects a newer cluster format, in which known commands may have different effects.
    fn check_format(&self) -> Result<(), RestoreError> {
        let format = self.machine.catalog().format();
        if format > FORMATS.highest {
            return Err(BackupError::Version(format!("cluster format {format}")).into());
        }
        Ok(())
    }

    /// Applies the next entry. After an error, the state must not be used.
    ///
    /// # Errors
    /// As [`ReplayState::load`].
    ///
    /// # Panics
    /// If `entry` does not directly follow the last applied entry.
    pub fn apply(&mut self, entry: LogEntry) -> Result<(), RestoreError> {
        let (index, term) = (entry.index, entry.term);
        self.unworked_bytes += entry.data.len().max(ENTRY_BYTES_MIN);
        let entry = stored::committed(entry, &self.machine).map_err(BackupError::Damage)?;
        self.machine.replay(&entry).map_err(|error| match error {
            ApplyError::Engine(error @ EngineError::Io(_)) => failed(error),
            error => BackupError::Damage(format!("entry {index}: {error}")).into(),
        })?;
        let timestamp_ms = self.keyspace().timestamp_ms();
        self.header = Header { index, term, timestamp_ms, taken_ms: timestamp_ms, ..self.header };
        if self.unworked_bytes >= WORKED_EVERY_BYTES {
            self.unworked_bytes = 0;
            self.machine.work_off().map_err(failed)?;
        }
        self.check_format()
    }

    /// Returns the plan of a shard split, if the last applied entry is that split's SPLIT entry.
    pub fn just_split(&self) -> Option<&Split> {
        let record = self.machine.catalog().split()?;
        let is_last =
            matches!(record.stage, ShardSplitPhase::Made { at, .. } if at == self.header.index);
        is_last.then_some(&record.plan)
    }

    /// Returns the number of this group's last split, if that split was cancelled.
    pub fn given_up(&self) -> Option<u64> {
        let record = self.machine.catalog().split()?;
        (record.stage == ShardSplitPhase::Cancelled).then_some(record.plan.number)
    }

    /// Applies FORK, which turns the parent's state into the state of the child shard. `root` is
    /// the root group's cluster ID.
    ///
    /// # Errors
    /// SPLIT is not the last entry, or the engine failed.
    pub fn fork(&mut self, root: ClusterId) -> Result<(), RestoreError> {
        let child = self.just_split().map(|plan| plan.child);
        let Some((child, entry)) = child.zip(self.machine.fork_entry(self.header.term)) else {
            return Err(failed(format!(
                "can't rebuild the new shard, because entry {} of its parent group is not a split",
                self.header.index
            )));
        };
        self.machine.replay(&entry).map_err(failed)?;
        let cluster = cluster_of_shard(root, child);
        self.header = Header { cluster, index: entry.index, term: entry.term, ..self.header };
        Ok(())
    }

    /// The slots that the state serves.
    pub fn slots(&self) -> Slots {
        self.machine.catalog().slots()
    }

    /// Returns the shard's ownership record, which says which keys it owns, or `None` for the root
    /// group.
    pub fn ownership(&self) -> Option<&Ownership> {
        self.machine.catalog().ownership()
    }

    /// Returns the header for a backup of this state.
    pub fn header(&self) -> Header {
        self.header
    }

    /// The group that this state belongs to. An unsharded cluster has only the root group.
    pub fn shard(&self) -> ShardId {
        self.machine.catalog().ownership().map_or(ShardId::ROOT, |it| it.shard)
    }

    /// Returns the keyspace as of the last applied entry.
    pub fn keyspace(&self) -> &Keyspace {
        self.machine.keyspace()
    }

    /// Writes a backup of the state.
    ///
    /// # Errors
    /// The engine or `out` failed.
    pub fn write_backup(&self, out: &mut dyn Write) -> io::Result<()> {
        write_backup(&self.header, self.keyspace().view(), out)
    }

    /// Writes the keys and functions as an RDB file, as an export does. Returns the number of
    /// versioned keys, which the file omits.
    ///
    /// # Errors
    /// The engine or `out` failed.
    pub fn write_rdb(&self, out: &mut dyn Write) -> io::Result<u64> {
        // Only Valkey's RDB format can represent every value.
        let export = ExportOptions { target: Target::Valkey, is_functions_only: false };
        let mut file = self.keyspace().rdb_file(export);
        if self.shard() != ShardId::ROOT {
            file = file.without_libraries();
        }
        loop {
            match file.next_part(RDB_PART_BYTES) {
                Ok(Some(part)) => out.write_all(&part)?,
                Ok(None) => return Ok(self.keyspace().versioned().keys),
                Err(RdbExportError::State(error)) => return Err(io::Error::other(error)),
                Err(RdbExportError::NoForm(error)) => return Err(io::Error::other(error)),
            }
        }
    }
}

/// Reads a backup to its end and checks it. Returns the digest of each group, the root first.
///
/// # Errors
/// [`RestoreError::Backup`].
pub fn digests_of_backup(input: &mut dyn Read) -> Result<Vec<u64>, RestoreError> {
    let (mut block_reader, mut digests) = (BlockReader::new(input)?, Vec::new());
    loop {
        sift(&mut block_reader, &mut |_| (), &mut |stream_part| {
            if let StreamPart::System(keyspace) = stream_part {
                digests.push(keyspace.digest());
            }
            Ok(())
        })?;
        if !block_reader.next_shard()? {
            return Ok(digests);
        }
    }
}
