//! Iterates over the entries of one Raft group's archive in log order, for `backup log` and for
//! resolving restore targets.

use std::io;

use quorate_api::backup::archive::{EntryRange, Gap, RecoveryPoint};
use quorate_offline::archive::{EntryReader, LogEntry, logged};
use quorate_offline::backup::BackupError;

use super::listing::runs_after;
use super::reading::open_entries;
use super::{ArchiveError, Group};
use crate::{Destination, File, Name};

/// An item in the sequence of a group's archived entries.
#[derive(Debug)]
pub enum ArchiveItem {
    /// An entry with a timestamp. Entries without a timestamp contain no writes, and are skipped.
    Entry(RecoveryPoint, LogEntry),
    /// A range of entries that none of the files read so far contains.
    Missing(Gap),
}

/// Reads each archived entry of a group once, with one file open at a time.
pub struct Entries<'a> {
    destination: &'a dyn Destination,
    group: &'a Group,
    runs: Box<dyn Iterator<Item = io::Result<(EntryRange, File)>> + 'a>,
    open: Option<(EntryReader<'static>, File)>,
    since_ms: u64,
    /// The index of the last entry in the files before the open file.
    before: u64,
    end: Option<RecoveryPoint>,
}

impl std::fmt::Debug for Entries<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Entries").field("end", &self.end).finish_non_exhaustive()
    }
}

impl<'a> Entries<'a> {
    /// Starts reading at the file that contains the entry after `index`.
    pub(super) fn after(destination: &'a dyn Destination, group: &'a Group, index: u64) -> Self {
        let runs = Box::new(runs_after(destination, &group.cluster, index));
        Self { destination, group, runs, open: None, since_ms: 0, before: 0, end: None }
    }

    /// Reads the entries whose timestamp is at or after `since_ms`.
    pub fn since(destination: &'a dyn Destination, group: &'a Group, since_ms: u64) -> Self {
        // A backup's state is slightly later than the time in its name, but precedes the time of
        // the next backup. So start at the second-to-last backup before `since_ms`.
        let scheduled = group.backups.iter().filter(|(_, file)| Name::parse(&file.name).is_some());
        let mut earlier = scheduled.rev().filter(|(name, _)| name.at_ms + 1000 < since_ms);
        let index = earlier.nth(1).map(|(name, _)| name.index);
        // The archive of an idle cluster ends before its backups.
        let index =
            index.filter(|it| runs_after(destination, &group.cluster, *it).next().is_some());
        Self { since_ms, ..Self::after(destination, group, index.unwrap_or(0)) }
    }

    /// Returns the last entry of the files opened so far.
    pub fn end(&self) -> Option<RecoveryPoint> {
        self.end
    }

    /// Returns the entries that should follow the last file according to the group's watermark.
    /// Call this after [`Entries::read`] has returned `None`.
    pub fn missing_at_end(&self) -> Option<Gap> {
        let oldest_backup = self.group.backups.first().map_or(0, |(name, _)| name.index);
        let reached = self.end.map_or(oldest_backup, |end| end.index);
        let last = self.group.watermark;
        (reached < last).then(|| Gap { first: reached + 1, last })
    }

    /// Returns the next entry or gap, or `None` after the last file.
    ///
    /// # Errors
    /// The backup location can't be listed, or a file is unusable. After [`ArchiveError::File`],
    /// the next call continues with the next file.
    pub fn read(&mut self) -> Result<Option<ArchiveItem>, ArchiveError> {
        self.find().map_err(|error| error.in_group(self.group))
    }

    fn find(&mut self) -> Result<Option<ArchiveItem>, ArchiveError> {
        loop {
            if let Some((mut reader, file)) = self.open.take() {
                let unusable =
                    |it: BackupError| ArchiveError::of_entries(self.destination, &file, it.into());
                while let Some(entry) = reader.entry().map_err(unusable)? {
                    let (index, at_ms) = (entry.index.0, logged::timestamp_ms(&entry));
                    if let Some(at_ms) =
                        at_ms.filter(|it| *it >= self.since_ms && index > self.before)
                    {
                        self.open = Some((reader, file));
                        return Ok(Some(ArchiveItem::Entry(RecoveryPoint { index, at_ms }, entry)));
                    }
                }
                reader.finish().map_err(unusable)?;
            }
            let Some((run, file)) = self.runs.next().transpose()? else { return Ok(None) };
            self.before = self.end.replace(run.end).map_or(0, |end| end.index);
            if run.end.at_ms < self.since_ms {
                continue;
            }
            match open_entries(self.destination, (&run, &file)) {
                Ok(reader) => self.open = Some((reader, file)),
                // Skip the file if retention does not need its entries. An idle group's last file
                // is kept beyond the retention period, and its encryption key may have been
                // retired.
                Err(_) if self.group.has_expired(run.end.index) => continue,
                Err(error) => return Err(error),
            }
            if self.before > 0 && run.first > self.before + 1 {
                return Ok(Some(ArchiveItem::Missing(Gap {
                    first: self.before + 1,
                    last: run.first - 1,
                })));
            }
        }
    }

    /// Returns the error for the most recently read entry, if the caller can't decode it.
    pub fn unknown(&self, index: u64, error: impl std::fmt::Display) -> ArchiveError {
        let why = format!(
            "can't decode entry {index}, which requires a newer version of Quorate: {error}"
        );
        match &self.open {
            Some((_, file)) => ArchiveError::of(self.destination, file, why),
            None => ArchiveError::Failed(why),
        }
    }
}
