//! Formats and parses the names of archive files:
//! `archive-<cluster>-<last index>-<first index>-<time>.qar`. A file has the additional suffix
//! `.<token>.partial` until it is verified.
//!
//! The last index comes first and is padded to 20 digits, so a listing can start at the file that
//! contains a given entry. Backups use a different prefix, so that listing the backups does not
//! scan millions of archive files.

use quorate_api::backup::archive::{EntryRange, RecoveryPoint};

use crate::name::{PARTIAL, parse_time, time};

pub(super) const SUFFIX: &str = ".qar";

/// Returns the name prefix of the archive files of `cluster`.
pub(super) fn prefix_of(cluster: &str) -> String {
    format!("archive-{cluster}-")
}

/// Returns a listing marker. Exactly the files with an entry after `index` sort after it.
pub(super) fn after(cluster: &str, index: u64) -> String {
    format!("{}{:020}", prefix_of(cluster), index.saturating_add(1))
}

/// Returns the name prefix of the files whose last entry is `index`.
pub(super) fn ending_at(cluster: &str, index: u64) -> String {
    format!("{}{index:020}-", prefix_of(cluster))
}

pub(super) fn of(EntryRange { cluster, first, end }: &EntryRange) -> String {
    let time = time(end.at_ms).replace('Z', &format!(".{:03}Z", end.at_ms % 1000));
    format!("{}{first}-{time}{SUFFIX}", ending_at(cluster, end.index))
}

pub(super) fn partial(run: &EntryRange, token: u64) -> String {
    format!("{}.{token:016x}{PARTIAL}", of(run))
}

/// Parses the name of a verified archive file. Returns `None` unless `text` matches exactly.
pub(super) fn parse(text: &str) -> Option<EntryRange> {
    let mut parts = text.strip_suffix(SUFFIX)?.split('-').skip(1);
    let (cluster, last, first) = (parts.next()?, parts.next()?, parts.next()?);
    let (seconds, ms) = parts.next()?.strip_suffix('Z')?.split_once('.')?;
    let at_ms = parse_time(&format!("{seconds}Z"))?.checked_add(ms.parse().ok()?)?;
    let end = RecoveryPoint { index: last.parse().ok()?, at_ms };
    let run = EntryRange { cluster: cluster.to_owned(), first: first.parse().ok()?, end };
    ((1..=end.index).contains(&run.first) && end.index < u64::MAX && of(&run) == text)
        .then_some(run)
}

/// Parses the name of an archive file that has not been verified yet.
pub(super) fn parse_partial(text: &str) -> Option<EntryRange> {
    parse(text.strip_suffix(PARTIAL)?.rsplit_once('.')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "archive-0a1b-00000000000000000012-7-20000228T235959.040Z.qar";

    #[test]
    fn an_archive_file_name_round_trips_and_sorts_by_its_last_log_index() {
        let end = RecoveryPoint { index: 12, at_ms: 951_782_399_040 };
        let run = EntryRange { cluster: "0a1b".to_owned(), first: 7, end };
        assert_eq!((of(&run).as_str(), parse(NAME).as_ref()), (NAME, Some(&run)));
        assert_eq!((parse(&partial(&run, 5)), parse_partial(&partial(&run, 5))), (None, Some(run)));
        assert!(after("0a1b", 11).as_str() < NAME && NAME < after("0a1b", 12).as_str());
    }

    #[test]
    fn a_modified_archive_file_name_is_not_parsed() {
        for (old, new) in [("-7-", "-13-"), ("-7-", "-0-"), ("-7-", "-07-"), ("qar", "qar.keep")] {
            assert_eq!(parse(&NAME.replace(old, new)), None, "{new}");
        }
    }
}
