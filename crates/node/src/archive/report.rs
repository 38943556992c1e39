//! What a member tells the others about the archive, and its bytes.

use bytes::Bytes;
use quorate_api::backup::archive::{Gap, Point, Reach};
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, Reader, put_bytes, put_varint};

/// A longer reason of a failure is cut.
const FAILURE_BYTES_MAX: usize = 600;

/// What any member has found out. It only grows, so reports may come in any order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// `None` until a member has looked at the destination.
    pub(super) reach: Option<Reach>,
    /// The entries up to this one are archived, or are the upkeep of an idle cluster. Those go with
    /// the next file.
    pub(super) settled: u64,
    /// The member that has stored the last file, or 0.
    pub(super) by: NodeId,
}

impl Progress {
    /// The progress when the archive is found to have this `reach`.
    pub(super) fn of(reach: Reach, by: NodeId) -> Self {
        Self { reach: Some(reach), settled: reach.end.index, by }
    }

    pub(super) fn merge(&mut self, news: Self) {
        self.settled = self.settled.max(news.settled);
        let Some(Reach { end, missing }) = news.reach else { return };
        let reach = self.reach.get_or_insert_default();
        (reach.end, self.by) = (reach.end, self.by).max((end, news.by));
        if missing.last > reach.missing.last {
            reach.missing = missing;
        }
    }
}

/// What a member does for the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    Idle = 0,
    Working = 1,
    /// Its attempt has failed or stands still, or it has no state yet.
    Unable = 2,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) place: u64,
    pub(super) progress: Progress,
    /// The entry before the first one in its log.
    pub(super) log_after: u64,
    pub(super) activity: Activity,
    pub(super) failure: Option<String>,
}

impl Report {
    pub(super) fn encode(&self) -> Bytes {
        let (Progress { reach, settled, by }, mut out) = (self.progress, Vec::new());
        let (Reach { end, missing }, is_found) = (reach.unwrap_or_default(), reach.is_some());
        let of_reach = [is_found.into(), end.index, end.at_ms, missing.first, missing.last];
        let others = [settled, by.0, self.log_after, self.activity as u64];
        for number in [self.place].into_iter().chain(of_reach).chain(others) {
            put_varint(&mut out, number);
        }
        let failure = self.failure.as_deref().unwrap_or_default();
        let (failure, _) = failure.split_at(failure.floor_char_boundary(FAILURE_BYTES_MAX));
        put_bytes(&mut out, failure.as_bytes());
        out.into()
    }

    /// Ignores what a later version appends.
    pub(super) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut from = Reader::new(bytes);
        let (place, is_found) = (from.varint()?, from.bool()?);
        let end = Point { index: from.varint()?, at_ms: from.varint()? };
        let missing = Gap { first: from.varint()?, last: from.varint()? };
        let reach = is_found.then_some(Reach { end, missing });
        Ok(Self {
            place,
            progress: Progress { reach, settled: from.varint()?, by: NodeId(from.varint()?) },
            log_after: from.varint()?,
            activity: match from.varint()? {
                0 => Activity::Idle,
                1 => Activity::Working,
                _ => Activity::Unable,
            },
            failure: Some(from.text()?).filter(|text| !text.is_empty()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(index: u64, last_missing: u64, by: u64) -> Progress {
        let (end, missing) = (Point { index, at_ms: 3 }, Gap { first: 4, last: last_missing });
        Progress::of(Reach { end, missing }, NodeId(by))
    }

    #[test]
    fn a_report_has_its_documented_bytes() {
        let (progress, failure) = (progress(9, 5, 6), Some("x".to_owned()));
        let report =
            Report { place: 8, progress, log_after: 7, activity: Activity::Unable, failure };
        let bytes = [8, 1, 9, 3, 4, 5, 9, 6, 7, 2, 1, b'x'];
        assert_eq!(report.encode(), bytes[..]);
        assert_eq!(Report::decode([&bytes[..], b"later"].concat().into()), Ok(report));
    }

    #[test]
    fn a_late_report_takes_nothing_back() {
        let mut known = Progress::default();
        for news in [progress(20, 5, 2), Progress::default(), progress(9, 7, 3), progress(20, 5, 0)]
        {
            known.merge(news);
        }
        assert_eq!(known, progress(20, 7, 2));
    }
}
