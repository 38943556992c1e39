//! Defines the backup schedule and the history of scheduled backups. Members share the history as
//! one record in the replicated state.

use std::cell::Cell;
use std::time::Duration;

use super::archive::{ArchiveStatus, RecoveryPoint};
use crate::shards::ShardId;

/// The maximum length of a text in the history record. Longer texts are truncated.
const TEXT_BYTES_MAX: usize = 600;
/// The maximum size of an encoded [`History`], which contains ten strings (seven of them names) and
/// a few numbers for each shard.
pub const HISTORY_BYTES_MAX: usize = 10 * 1024;
/// The minimum grace period before a late backup is overdue. With less, a change of leader would be
/// enough to make a backup overdue.
const GRACE_MS_MIN: u64 = 10_000;

/// Separates a backup location from the ID of its encryption key.
const WITH_KEY: &str = " with the key ";

/// The location, interval and retention settings of scheduled backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedule {
    /// The backup location: a directory or `s3://bucket/prefix`.
    pub destination: String,
    /// The host and port of the configured S3 endpoint, or empty if none is configured.
    pub endpoint: String,
    /// The comma-separated IDs of the encryption keys, or empty without encryption. The last key
    /// encrypts new backups.
    pub key_ids: String,
    /// The interval between backups.
    pub every: Duration,
    /// How many backups are kept.
    pub keep: usize,
    /// The maximum age of retained backups.
    pub max_age: Option<Duration>,
    /// The number of days for which one additional backup per day is retained.
    pub keep_daily: usize,
    /// The number of weeks for which one additional backup per week is retained.
    pub keep_weekly: usize,
    /// How long the last backup before a large loss of keys is retained. `None` if the node does
    /// not report this setting, as in releases up to 0.4.0.
    pub keep_before_loss: Option<Duration>,
    /// How often the log is added to the archive; `None` if there is no archive.
    pub archive_every: Option<Duration>,
}

impl Schedule {
    /// Returns the string that identifies the backup location in the history. The string includes
    /// the S3 endpoint, because two servers can have buckets with the same name. It also includes
    /// the encryption key's ID, so that a new key makes a backup due immediately.
    pub fn place(&self) -> String {
        let Self { destination, endpoint, key_ids, .. } = self;
        let at = if endpoint.is_empty() { "" } else { " at " };
        let key = key_ids.rsplit(',').next().unwrap_or_default();
        let with = if key.is_empty() { "" } else { WITH_KEY };
        cut(&format!("{destination}{at}{endpoint}{with}{key}")).to_owned()
    }

    /// Checks that this schedule adds no unencrypted files to a location whose last backup is
    /// encrypted. That would happen if the operator forgot to configure the key on one member.
    ///
    /// # Errors
    /// The member must write nothing to the location. The text gives the reason.
    pub fn check_key(&self, history: &History) -> Result<(), String> {
        let encrypted = self.place() + WITH_KEY;
        match &history.last {
            Some(last) if last.place.starts_with(&encrypted) => {
                Err(Self::missing_key(&self.destination))
            }
            _ => Ok(()),
        }
    }

    /// The error of a node without a key, whose `location` has encrypted backups.
    pub fn missing_key(location: &str) -> String {
        format!(
            "the backups in {location} are encrypted, but this node has no key; set \
             backup-key-file, or choose another location for unencrypted backups"
        )
    }

    /// The interval in milliseconds, at least 1.
    pub fn every_ms(&self) -> u64 {
        u64::try_from(self.every.as_millis()).unwrap_or(u64::MAX).max(1)
    }
}

/// A backup that was stored, read back and verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Success {
    /// The time at which the backup started, in Unix milliseconds.
    pub at_ms: u64,
    /// The log index of the state that the backup contains.
    pub index: u64,
    /// The size of the backup file.
    pub bytes: u64,
    /// The name of the backup file.
    pub name: String,
    /// The member that created the backup.
    pub by: String,
    /// The backup location, as returned by [`Schedule::place`] on the member that created the
    /// backup.
    pub place: String,
}

/// A failed attempt to create a scheduled backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    /// The time of the failure, in Unix milliseconds.
    pub at_ms: u64,
    /// The member that attempted the backup.
    pub by: String,
    /// The error message.
    pub reason: String,
}

/// The member that is making a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupOwner {
    /// The member's name.
    pub by: String,
    /// A random number, so that a restarted process does not mistake an earlier attempt for its
    /// own.
    pub token: u64,
}

/// The start of the point-in-time recovery window, as determined by the member that created a
/// backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryStart {
    /// The oldest backup after which the archive has no gaps.
    pub from: RecoveryPoint,
    /// The index of the last archived entry at the time of the check for gaps. The next check lists
    /// only later files.
    pub checked: u64,
}

/// One shard's part of the backup history that the root group stores. All fields are indexes in
/// that shard's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardHistory {
    /// The shard's log index in the last successful backup.
    pub last: u64,
    /// The shard's log index in the backup [`RecoveryStart::from`], or 0 if the index is unknown or
    /// that backup does not contain the shard.
    pub from: u64,
    /// The index up to which the shard's archive was checked for gaps. See
    /// [`RecoveryStart::checked`].
    pub checked: u64,
}

/// The replicated record of the last successful scheduled backup and of later attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The ID of the cluster that wrote this history. A restored cluster inherits the history of
    /// the original cluster and must ignore it.
    pub cluster: String,
    /// The last successful backup.
    pub last: Option<Success>,
    /// The latest failure since the last successful backup.
    pub failure: Option<Failure>,
    /// The total number of failed attempts.
    pub failures: u64,
    /// The number of failures since the last successful backup.
    pub failures_in_a_row: u64,
    /// The member that is currently creating a backup, if any.
    pub maker: Option<BackupOwner>,
    /// A verified backup whose file was about to get its final name. If the member that created the
    /// backup has stopped since, the file may or may not have that name.
    pub pending: Option<Success>,
    /// The start of the point-in-time recovery window in the location of the backup `last`.
    pub restorable: Option<RecoveryStart>,
    /// The backup and archive indexes of each shard, starting with shard 1.
    pub shards: Vec<ShardHistory>,
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

fn put(out: &mut Vec<u8>, numbers: &[u64], texts: &[&str]) {
    numbers.iter().for_each(|number| out.extend_from_slice(&number.to_be_bytes()));
    for text in texts {
        let text = cut(text);
        out.extend_from_slice(&(text.len() as u64).to_be_bytes());
        out.extend_from_slice(text.as_bytes());
    }
}

fn put_success(out: &mut Vec<u8>, success: Option<&Success>) {
    match success {
        Some(it) => put(out, &[1, it.at_ms, it.index, it.bytes], &[&it.name, &it.by, &it.place]),
        None => put(out, &[0], &[]),
    }
}

struct Decoder<'a>(&'a [u8]);

impl Decoder<'_> {
    fn number(&mut self) -> Option<u64> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u64::from_be_bytes(*bytes))
    }

    fn text(&mut self) -> Option<String> {
        let length = usize::try_from(self.number()?).ok()?;
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        String::from_utf8(bytes.to_vec()).ok()
    }

    fn success(&mut self) -> Option<Success> {
        let (at_ms, index, bytes) = (self.number()?, self.number()?, self.number()?);
        let (name, by, place) = (self.text()?, self.text()?, self.text()?);
        Some(Success { at_ms, index, bytes, name, by, place })
    }

    fn restorable(&mut self) -> Option<RecoveryStart> {
        let from = RecoveryPoint { index: self.number()?, at_ms: self.number()? };
        Some(RecoveryStart { from, checked: self.number()? })
    }

    fn shard(&mut self) -> Option<ShardHistory> {
        Some(ShardHistory { last: self.number()?, from: self.number()?, checked: self.number()? })
    }

    fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.number()? == 0 { Some(None) } else { read(self).map(Some) }
    }
}

impl History {
    /// Encodes the history for storage in the replicated state.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put(&mut out, &[self.failures, self.failures_in_a_row], &[&self.cluster]);
        put_success(&mut out, self.last.as_ref());
        match &self.failure {
            Some(it) => put(&mut out, &[1, it.at_ms], &[&it.by, &it.reason]),
            None => put(&mut out, &[0], &[]),
        }
        match &self.maker {
            Some(it) => put(&mut out, &[1, it.token], &[&it.by]),
            None => put(&mut out, &[0], &[]),
        }
        put_success(&mut out, self.pending.as_ref());
        if self.restorable.is_some() || !self.shards.is_empty() {
            let RecoveryStart { from, checked } = self.restorable.unwrap_or_default();
            put(&mut out, &[from.index, from.at_ms, checked], &[]);
        }
        if !self.shards.is_empty() {
            put(&mut out, &[self.shards.len() as u64], &[]);
            self.shards.iter().for_each(|it| put(&mut out, &[it.last, it.from, it.checked], &[]));
        }
        out
    }

    /// Converts the root group's history into the history that the archiver of `shard` needs, with
    /// indexes in the shard's log. A backup that predates the split which created the shard counts
    /// as a backup at the index `forked_at`.
    #[must_use]
    pub fn of_shard(&self, shard: ShardId, forked_at: u64) -> Self {
        let own = (1..).zip(&self.shards).find(|(number, _)| *number == shard.0);
        let own = own.map(|(_, own)| *own).unwrap_or_default();
        let own =
            ShardHistory { last: own.last.max(forked_at), from: own.from.max(forked_at), ..own };
        if own.last == 0 {
            return Self::default();
        }
        let restorable = self.restorable.filter(|_| own.from > 0).map(|it| RecoveryStart {
            from: RecoveryPoint { index: own.from, ..it.from },
            checked: own.checked,
        });
        let last = self.last.clone().map(|last| Success { index: own.last, ..last });
        Self { last, restorable, ..Self::default() }
    }

    /// Decodes the history of `cluster`. An empty record, or one of another cluster, yields an
    /// empty history.
    pub fn of(cluster: &str, record: &[u8]) -> Self {
        let own = Self::decode(record).filter(|history| history.cluster == cluster);
        own.unwrap_or_else(|| Self { cluster: cluster.to_owned(), ..Self::default() })
    }

    /// Ignores trailing bytes, because later versions may append fields.
    fn decode(record: &[u8]) -> Option<Self> {
        let mut from = Decoder(record);
        Some(Self {
            failures: from.number()?,
            failures_in_a_row: from.number()?,
            cluster: from.text()?,
            last: from.optional(Decoder::success)?,
            failure: from.optional(|it| {
                Some(Failure { at_ms: it.number()?, by: it.text()?, reason: it.text()? })
            })?,
            maker: from.optional(|it| Some(BackupOwner { token: it.number()?, by: it.text()? }))?,
            pending: from.optional(Decoder::success)?,
            restorable: from.restorable().filter(|it| it.from.index > 0),
            shards: (0..from.number().unwrap_or(0)).map_while(|_| from.shard()).collect(),
        })
    }
}

/// The state of scheduled backups, as seen by a member that has a backup schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// This member's schedule.
    pub schedule: Schedule,
    /// The number of times that the history has been written. BACKUP.RECORD uses this version for
    /// compare-and-set.
    pub version: u64,
    /// The replicated backup history.
    pub history: History,
    /// True if no backup has succeeded for two backup intervals.
    pub is_overdue: bool,
    /// The status of the log archive, if archiving is enabled.
    pub archive: Option<ArchiveStatus>,
}

/// Measures the age of the last successful backup.
///
/// A backup's time is the timestamp of a log entry, which can differ widely from any wall clock, so
/// it is compared with the timestamp of the last applied entry. That timestamp does not advance
/// while no entries are applied, so the member's monotonic clock is also used.
#[derive(Debug, Default)]
pub struct BackupAge(Cell<Option<BackupObservation>>);

/// The moment at which a member first saw a backup in the history.
#[derive(Clone, Copy, Debug)]
struct BackupObservation {
    backup_ms: u64,
    age_ms: u64,
    uptime_ms: u64,
}

impl BackupAge {
    /// Returns the age of the last successful backup, or `uptime_ms` if there is no backup.
    /// `timestamp_ms` is the timestamp of the member's last applied entry.
    pub fn in_ms(&self, history: &History, timestamp_ms: u64, uptime_ms: u64) -> u64 {
        let Some(last) = &history.last else { return uptime_ms };
        let age_ms = timestamp_ms.saturating_sub(last.at_ms);
        let first = self.0.get().filter(|first| first.backup_ms == last.at_ms);
        let first = first.unwrap_or(BackupObservation { backup_ms: last.at_ms, age_ms, uptime_ms });
        self.0.set(Some(first));
        age_ms.max(first.age_ms.saturating_add(uptime_ms.saturating_sub(first.uptime_ms)))
    }
}

impl BackupStatus {
    /// Creates the status. `age_ms` is the [`BackupAge`] of the last successful backup, which
    /// determines whether a backup is overdue.
    pub fn new(schedule: Schedule, (version, history): (u64, History), age_ms: u64) -> Self {
        let every_ms = schedule.every_ms();
        let is_overdue = age_ms > every_ms.saturating_add(every_ms.max(GRACE_MS_MIN));
        Self { schedule, version, history, is_overdue, archive: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full(text: &str) -> History {
        let text = || text.to_owned();
        let last =
            Success { at_ms: 3, index: 4, bytes: 5, name: text(), by: text(), place: text() };
        History {
            cluster: "c".to_owned(),
            pending: Some(Success { at_ms: 8, ..last.clone() }),
            last: Some(last),
            failure: Some(Failure { at_ms: 6, by: text(), reason: text() }),
            failures: 1,
            failures_in_a_row: 2,
            maker: Some(BackupOwner { by: text(), token: 7 }),
            restorable: None,
            shards: Vec::new(),
        }
    }

    #[test]
    fn the_backup_history_record_has_its_documented_encoding() {
        let record = full("x").encode();
        let without_zeros: Vec<u8> = record.iter().copied().filter(|byte| *byte != 0).collect();
        let expected =
            b"\x01\x02\x01c\x01\x03\x04\x05\x01x\x01x\x01x\x01\x06\x01x\x01x\x01\x07\x01x\
                         \x01\x08\x04\x05\x01x\x01x\x01x";
        assert_eq!((&without_zeros[..], record.len()), (&expected[..], 24 * 8 + 10));
        assert_eq!(History::of("c", &record), full("x"));
        let restorable =
            Some(RecoveryStart { from: RecoveryPoint { index: 1, at_ms: 2 }, checked: 3 });
        let with_archive = History { restorable, ..full("x") };
        let record = [record, [1_u64, 2, 3].map(u64::to_be_bytes).concat()].concat();
        assert_eq!((with_archive.encode(), History::of("c", &record)), (record, with_archive));
    }

    #[test]
    fn the_history_record_holds_the_backup_indexes_of_the_maximum_number_of_shards() {
        let shards = vec![ShardHistory { last: 9, from: 7, checked: 8 }; crate::limits::SHARDS_MAX];
        let mut history = History { shards, ..full(&"x".repeat(TEXT_BYTES_MAX)) };
        let (record, start) = (history.encode(), full(&"x".repeat(TEXT_BYTES_MAX)).encode().len());
        assert_eq!(
            record[start..][..56],
            [0_u64, 0, 0, 128, 9, 7, 8].map(u64::to_be_bytes).concat()
        );
        assert!(record.len() <= HISTORY_BYTES_MAX && History::of("c", &record) == history);
        let restorable = |index, checked| {
            Some(RecoveryStart { from: RecoveryPoint { index, at_ms: 2 }, checked })
        };
        history.restorable = restorable(1, 3);
        let own = history.of_shard(ShardId(2), 0);
        assert_eq!((own.last.unwrap().index, own.restorable), (9, restorable(7, 8)));
    }

    #[test]
    fn the_record_of_another_cluster_is_ignored() {
        let empty = History { cluster: "d".to_owned(), ..History::default() };
        assert_eq!(History::of("d", &full("x").encode()), empty);
        assert_eq!(History::of("d", b""), empty);
    }

    #[test]
    fn long_texts_are_truncated_at_character_boundaries_so_that_the_record_fits() {
        let record = full(&format!("x{}", "€".repeat(5000))).encode();
        assert!(record.len() <= HISTORY_BYTES_MAX - TEXT_BYTES_MAX);
        assert!(History::of("c", &record).failure.unwrap().reason.ends_with('€'));
    }

    #[test]
    fn a_location_that_is_too_long_for_the_record_still_equals_the_recorded_one() {
        let place = Schedule { destination: "x".repeat(5000), ..Schedule::default() }.place();
        assert_eq!(History::of("c", &full(&place).encode()).last.unwrap().place, place);
    }

    #[test]
    fn a_backup_is_overdue_after_two_intervals() {
        let schedule = Schedule { every: Duration::from_secs(60), ..Schedule::default() };
        let status = |age_ms| BackupStatus::new(schedule.clone(), (1, full("x")), age_ms);
        assert!(!status(120_000).is_overdue && status(120_001).is_overdue);
    }

    #[test]
    fn backup_age_follows_log_timestamps_and_keeps_growing_while_the_log_is_idle() {
        let (age, mut history) = (BackupAge::default(), full("x"));
        assert_eq!(age.in_ms(&History::default(), 999_999, 70), 70);
        assert_eq!(age.in_ms(&history, 103, 5000), 100);
        assert_eq!(age.in_ms(&history, 103, 6000), 1100);
        assert_eq!(age.in_ms(&history, 9003, 6000), 9000);
        history.last.as_mut().unwrap().at_ms = 9000;
        assert_eq!(age.in_ms(&history, 9003, 7000), 3);
    }
}
