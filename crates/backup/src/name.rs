//! Formats and parses the file names of backups.
//!
//! A scheduled backup is named `quorate-<cluster>-20260131T230000Z-<index>.qbk`, and has the
//! additional suffix `.partial` until it is verified. A manual backup ends with `.manual.qbk`
//! instead, so retention ignores the file in every Quorate version. For a sharded cluster, the
//! number of shards follows the index, as in `-4shards`.

use std::fmt;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use quorate_api::limits::SHARDS_MAX;

use crate::destination::File;

const TIME: &str = "%Y%m%dT%H%M%SZ";
pub(crate) const PARTIAL: &str = ".partial";
const SCHEDULED: &str = ".qbk";
const MANUAL: &str = ".manual.qbk";
pub(crate) const SHARDS: &str = "shards";

/// The fields of a backup's file name. Names are ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// The start time of the backup, in Unix milliseconds. The file name has only whole seconds.
    pub at_ms: u64,
    /// The log index of the backup's state.
    pub index: u64,
    /// The cluster ID.
    pub cluster: String,
    /// The number of shards, or 0 if unsharded. The index and cluster ID are the root group's.
    pub shards: u16,
}

impl Name {
    /// The prefix of all backup names.
    pub const PREFIX: &str = "quorate-";

    /// Returns the prefix of the backup names of `cluster`.
    pub(crate) fn prefix_of(cluster: &str) -> String {
        format!("{}{cluster}-", Self::PREFIX)
    }

    /// Parses the name of a complete scheduled backup. Returns `None` unless `text` matches
    /// exactly.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(Self::PREFIX)?.strip_suffix(SCHEDULED)?.split('-');
        let (cluster, time, index) = (parts.next()?, parts.next()?, parts.next()?);
        let name = Self {
            at_ms: parse_time(time)?,
            index: index.parse().ok()?,
            cluster: cluster.to_owned(),
            shards: parts.next().map_or(Some(0), |it| it.strip_suffix(SHARDS)?.parse().ok())?,
        };
        let is_id = cluster.bytes().all(|byte| byte.is_ascii_hexdigit());
        (is_id && usize::from(name.shards) <= SHARDS_MAX && name.to_string() == text)
            .then_some(name)
    }

    /// Parses the name of a scheduled backup that has not been verified yet.
    pub(crate) fn parse_partial(text: &str) -> Option<Self> {
        Self::parse(text.strip_suffix(PARTIAL)?)
    }

    pub(crate) fn partial(&self) -> String {
        format!("{self}{PARTIAL}")
    }

    /// Returns the file name for a manual backup.
    pub fn manual(&self) -> String {
        self.to_string().replace(SCHEDULED, MANUAL)
    }

    fn parse_manual(text: &str) -> Option<Self> {
        Self::parse(&format!("{}{SCHEDULED}", text.strip_suffix(MANUAL)?))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-{}", Self::prefix_of(&self.cluster), time(self.at_ms), self.index)?;
        if self.shards > 0 {
            write!(f, "-{}{SHARDS}", self.shards)?;
        }
        f.write_str(SCHEDULED)
    }
}

/// Formats Unix milliseconds for a file name, in whole seconds.
pub(crate) fn time(at_ms: u64) -> String {
    let at = Timestamp::from_millisecond(at_ms.cast_signed()).unwrap_or(Timestamp::MAX);
    at.strftime(TIME).to_string()
}

pub(crate) fn parse_time(text: &str) -> Option<u64> {
    let at = Offset::UTC.to_timestamp(DateTime::strptime(TIME, text).ok()?).ok()?;
    at.as_millisecond().try_into().ok()
}

/// The complete scheduled backups among `files`, the oldest first.
pub fn backups_among(files: &[File]) -> Vec<(Name, File)> {
    named(files, Name::parse)
}

/// Returns the complete scheduled and manual backups among `files`, oldest first.
pub fn all_backups_among(files: &[File]) -> Vec<(Name, File)> {
    named(files, |text| Name::parse(text).or_else(|| Name::parse_manual(text)))
}

fn named(files: &[File], parse: fn(&str) -> Option<Name>) -> Vec<(Name, File)> {
    let named = files.iter().filter_map(|file| Some((parse(&file.name)?, file.clone())));
    let mut backups: Vec<_> = named.collect();
    backups.sort_by(|one, other| one.0.cmp(&other.0));
    backups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_file_name_encodes_cluster_time_and_log_index() {
        let name = Name { at_ms: 951_782_399_000, index: 7, cluster: "0a1b".to_owned(), shards: 0 };
        assert_eq!(name.to_string(), "quorate-0a1b-20000228T235959Z-7.qbk");
        assert_eq!(Name::parse(&name.to_string()).as_ref(), Some(&name));
        assert_eq!(name.manual(), "quorate-0a1b-20000228T235959Z-7.manual.qbk");
        assert_eq!(Name::parse_manual(&name.manual()).as_ref(), Some(&name));
        assert_eq!(Name::parse_partial(&name.partial()).as_ref(), Some(&name));
        let with_shards = Name::parse("quorate-0a1b-20000228T235959Z-7-4shards.qbk");
        assert_eq!(with_shards, Some(Name { shards: 4, ..name }));
    }

    #[test]
    fn a_modified_backup_name_is_not_parsed() {
        for text in [
            "quorate-0a1b-20000228T235959Z-7.qbk.keep",
            "quorate-0a1b-20000228T235959Z-7.qbk.partial",
            "quorate-0a1b-20000228T235959Z-7-keep.qbk",
            "quorate-0a1b-20000228T235959Z-07.qbk",
            "quorate-0a1b-20000230T235959Z-7.qbk",
            "quorate-mine-20000228T235959Z-7.qbk",
            "quorate-0a1b-20000228T235959Z-7-0shards.qbk",
            "quorate-0a1b-20000228T235959Z-7-129shards.qbk",
            "quorate-.qbk",
        ] {
            assert_eq!(Name::parse(text), None, "{text}");
        }
    }
}
