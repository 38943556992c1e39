//! Defines and encodes the reports in which members gossip the progress of the archive.

use bytes::Bytes;
use quorate_api::backup::archive::{ArchiveExtent, Gap, RecoveryPoint};
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};

/// A failure message in a report is truncated to this length.
const FAILURE_BYTES_MAX: usize = 600;

/// The archive's progress, combined from all members. Merging only advances the values, so reports
/// may arrive in any order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The last archived entry and the newest gap. `None` until a member has listed the backup
    /// location.
    pub(crate) reach: Option<ArchiveExtent>,
    /// No entry up to this index requires an upload: each is either archived, or a housekeeping
    /// write that will be included in the next file.
    pub(crate) settled: u64,
    /// The member that uploaded the newest archive file, or 0 if unknown.
    pub(crate) by: NodeId,
}

impl Progress {
    /// Creates the progress of an archive that extends to `reach`, with `by` as its last uploader.
    pub(crate) fn of(reach: ArchiveExtent, by: NodeId) -> Self {
        Self { reach: Some(reach), settled: reach.end.index, by }
    }

    pub(super) fn merge(&mut self, update: Self) {
        self.settled = self.settled.max(update.settled);
        let Some(ArchiveExtent { end, missing }) = update.reach else { return };
        let reach = self.reach.get_or_insert_default();
        if (end, update.by) > (reach.end, self.by) {
            reach.end = end;
            self.by = update.by;
        }
        if missing.last > reach.missing.last {
            reach.missing = missing;
        }
    }
}

/// Whether a member is currently uploading to the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UploadState {
    Idle = 0,
    Working = 1,
    /// The member's upload has failed or stalled, or the member has not received its group's data
    /// yet.
    Unable = 2,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) location: u64,
    pub(super) progress: Progress,
    /// The index just before the first log entry that the reporting member can archive.
    pub(super) log_base: u64,
    pub(super) activity: UploadState,
    pub(super) failure: Option<String>,
}

impl Report {
    pub(super) fn encode(&self) -> Bytes {
        let Progress { reach, settled, by } = self.progress;
        let mut out = Vec::new();
        let ArchiveExtent { end, missing } = reach.unwrap_or_default();
        let is_found = reach.is_some();
        let reach_fields = [is_found.into(), end.index, end.at_ms, missing.first, missing.last];
        let others = [settled, by.0, self.log_base, self.activity as u64];
        for number in [self.location].into_iter().chain(reach_fields).chain(others) {
            put_varint(&mut out, number);
        }
        let failure = self.failure.as_deref().unwrap_or_default();
        let (failure, _) = failure.split_at(failure.floor_char_boundary(FAILURE_BYTES_MAX));
        put_bytes(&mut out, failure.as_bytes());
        out.into()
    }

    /// Decodes a report. Trailing bytes are ignored, so that later versions can append fields.
    pub(super) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut from = WireReader::new(bytes);
        let location = from.varint()?;
        let is_found = from.bool()?;
        let end = RecoveryPoint { index: from.varint()?, at_ms: from.varint()? };
        let missing = Gap { first: from.varint()?, last: from.varint()? };
        let reach = is_found.then_some(ArchiveExtent { end, missing });
        Ok(Self {
            location,
            progress: Progress { reach, settled: from.varint()?, by: NodeId(from.varint()?) },
            log_base: from.varint()?,
            activity: match from.varint()? {
                0 => UploadState::Idle,
                1 => UploadState::Working,
                _ => UploadState::Unable,
            },
            failure: Some(from.text()?).filter(|text| !text.is_empty()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(index: u64, last_missing: u64, by: u64) -> Progress {
        let end = RecoveryPoint { index, at_ms: 3 };
        let missing = Gap { first: 4, last: last_missing };
        Progress::of(ArchiveExtent { end, missing }, NodeId(by))
    }

    #[test]
    fn a_report_has_the_documented_encoding() {
        let progress = progress(9, 5, 6);
        let failure = Some("x".to_owned());
        let report =
            Report { location: 8, progress, log_base: 7, activity: UploadState::Unable, failure };
        let bytes = [8, 1, 9, 3, 4, 5, 9, 6, 7, 2, 1, b'x'];
        assert_eq!(report.encode(), bytes[..]);
        assert_eq!(Report::decode([&bytes[..], b"later"].concat().into()), Ok(report));
    }

    #[test]
    fn a_late_report_does_not_move_progress_backwards() {
        let mut state = Progress::default();
        for update in
            [progress(20, 5, 2), Progress::default(), progress(9, 7, 3), progress(20, 5, 0)]
        {
            state.merge(update);
        }
        assert_eq!(state, progress(20, 7, 2));
    }
}
