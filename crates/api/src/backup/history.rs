//! What the members know of the scheduled backups: one record of the replicated state.

use std::cell::Cell;
use std::time::Duration;

use super::archive::{ArchiveStatus, Point};
use crate::shards::ShardId;

/// The longest text in the record. Longer ones are cut.
const TEXT_BYTES_MAX: usize = 600;
/// The longest record: it has ten texts, of which seven are names, and a few numbers for each
/// shard.
pub const HISTORY_BYTES_MAX: usize = 10 * 1024;
/// The least time by which a backup may be late. With less, a change of leader would be enough to
/// make it overdue.
const GRACE_MS_MIN: u64 = 10_000;

/// Where backups go, how often, and which ones stay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedule {
    /// A directory, or `s3://bucket/prefix`.
    pub destination: String,
    /// The host and port of the S3 server, if one was named; otherwise empty.
    pub endpoint: String,
    /// The ids of the keys, with commas between them. The last one encrypts. Empty without a key.
    pub key_ids: String,
    /// The interval.
    pub every: Duration,
    /// How many backups are kept.
    pub keep: usize,
    /// How old they may get.
    pub max_age: Option<Duration>,
    /// For how many days one more is kept.
    pub keep_daily: usize,
    /// For how many weeks one more is kept.
    pub keep_weekly: usize,
    /// How often the log is added to the archive; `None` if there is no archive.
    pub archive_every: Option<Duration>,
}

impl Schedule {
    /// The destination as the record has it. Two servers may have buckets of the same name.
    /// Another key makes it another place, so that a backup with that key is due at once.
    pub fn place(&self) -> String {
        let Self { destination, endpoint, key_ids, .. } = self;
        let at = if endpoint.is_empty() { "" } else { " at " };
        let key = key_ids.rsplit(',').next().unwrap_or_default();
        let with = if key.is_empty() { "" } else { " with the key " };
        cut(&format!("{destination}{at}{endpoint}{with}{key}")).to_owned()
    }

    /// The interval in milliseconds, at least 1.
    pub fn every_ms(&self) -> u64 {
        u64::try_from(self.every.as_millis()).unwrap_or(u64::MAX).max(1)
    }
}

/// A backup that was stored, read back and verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Success {
    /// When it was begun, in Unix milliseconds.
    pub at_ms: u64,
    /// The log index of its state.
    pub index: u64,
    /// The size of its file.
    pub bytes: u64,
    /// The name of its file.
    pub name: String,
    /// The member that made it.
    pub by: String,
    /// Where it went: the [`Schedule::place`] of that member.
    pub place: String,
}

/// An attempt that failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    /// When it failed, in Unix milliseconds.
    pub at_ms: u64,
    /// The member that tried.
    pub by: String,
    /// The cause.
    pub reason: String,
}

/// The member that is making a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Maker {
    /// Its name.
    pub by: String,
    /// A random number, so that a restarted process does not mistake an earlier attempt for its
    /// own.
    pub token: u64,
}

/// How far back the archive reaches, as the maker of a backup has found it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restorable {
    /// The oldest backup after which no entry is missing.
    pub from: Point,
    /// The archive's last entry at that time. The next maker lists only the files after it.
    pub checked: u64,
}

/// What the root's record says of a shard. The numbers are indexes of that shard's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardHistory {
    /// Its state in the last good backup.
    pub last: u64,
    /// Its state in the backup of [`Restorable::from`]; 0 if that is not known, or lacks it.
    pub from: u64,
    /// As [`Restorable::checked`].
    pub checked: u64,
}

/// The last scheduled backups, and the attempts that have failed since.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The cluster's id. A restored cluster has the record of the old one, and must ignore it.
    pub cluster: String,
    /// The last good backup.
    pub last: Option<Success>,
    /// The last failure since then.
    pub failure: Option<Failure>,
    /// All failures.
    pub failures: u64,
    /// The failures since the last good backup.
    pub failures_in_a_row: u64,
    /// The attempt that is under way.
    pub maker: Option<Maker>,
    /// A verified backup whose file was about to get its final name. If its maker has stopped
    /// since, the file may or may not have that name.
    pub pending: Option<Success>,
    /// How far back the archive reaches in the place of `last`.
    pub restorable: Option<Restorable>,
    /// The same for each shard, shard 1 first.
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

    fn restorable(&mut self) -> Option<Restorable> {
        let from = Point { index: self.number()?, at_ms: self.number()? };
        Some(Restorable { from, checked: self.number()? })
    }

    fn shard(&mut self) -> Option<ShardHistory> {
        Some(ShardHistory { last: self.number()?, from: self.number()?, checked: self.number()? })
    }

    fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.number()? == 0 { Some(None) } else { read(self).map(Some) }
    }
}

impl History {
    /// The bytes of the record.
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
            let Restorable { from, checked } = self.restorable.unwrap_or_default();
            put(&mut out, &[from.index, from.at_ms, checked], &[]);
        }
        if !self.shards.is_empty() {
            put(&mut out, &[self.shards.len() as u64], &[]);
            self.shards.iter().for_each(|it| put(&mut out, &[it.last, it.from, it.checked], &[]));
        }
        out
    }

    /// What the archive of `shard` must know of the root's record, with the indexes of its own log.
    /// A backup from before its split leads to its state at the entry `forked_at`.
    #[must_use]
    pub fn of_shard(&self, shard: ShardId, forked_at: u64) -> Self {
        let own = (1..).zip(&self.shards).find(|(number, _)| *number == shard.0);
        let own = own.map(|(_, own)| *own).unwrap_or_default();
        let own =
            ShardHistory { last: own.last.max(forked_at), from: own.from.max(forked_at), ..own };
        if own.last == 0 {
            return Self::default();
        }
        let restorable = self.restorable.filter(|_| own.from > 0).map(|it| Restorable {
            from: Point { index: own.from, ..it.from },
            checked: own.checked,
        });
        let last = self.last.clone().map(|last| Success { index: own.last, ..last });
        Self { last, restorable, ..Self::default() }
    }

    /// Decodes the history of `cluster`. An empty record, or one of another cluster, gives an empty
    /// history.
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
            maker: from.optional(|it| Some(Maker { token: it.number()?, by: it.text()? }))?,
            pending: from.optional(Decoder::success)?,
            restorable: from.restorable().filter(|it| it.from.index > 0),
            shards: (0..from.number().unwrap_or(0)).map_while(|_| from.shard()).collect(),
        })
    }
}

/// The scheduled backups, as a member with a schedule sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// This member's schedule.
    pub schedule: Schedule,
    /// How often the record was written. BACKUP.RECORD compares it.
    pub version: u64,
    /// The record.
    pub history: History,
    /// True if there was no good backup for two intervals.
    pub is_overdue: bool,
    /// The archive, if the schedule has one.
    pub archive: Option<ArchiveStatus>,
}

/// Measures the age of the last good backup.
///
/// A backup's time is the timestamp of an entry, which may be far from any wall clock, so it is
/// compared with the last entry's. Timestamps stand still while no entry is applied, so the time on
/// the member's monotonic clock is counted, too.
#[derive(Debug, Default)]
pub struct Age(Cell<Option<Sighting>>);

/// When a member first saw a backup in the record.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    backup_ms: u64,
    age_ms: u64,
    uptime_ms: u64,
}

impl Age {
    /// The age for a member whose last entry has `timestamp_ms`; its uptime if there is no backup.
    pub fn in_ms(&self, history: &History, timestamp_ms: u64, uptime_ms: u64) -> u64 {
        let Some(last) = &history.last else { return uptime_ms };
        let age_ms = timestamp_ms.saturating_sub(last.at_ms);
        let first = self.0.get().filter(|first| first.backup_ms == last.at_ms);
        let first = first.unwrap_or(Sighting { backup_ms: last.at_ms, age_ms, uptime_ms });
        self.0.set(Some(first));
        age_ms.max(first.age_ms.saturating_add(uptime_ms.saturating_sub(first.uptime_ms)))
    }
}

impl BackupStatus {
    /// The status when the last good backup has this [`Age`].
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
            maker: Some(Maker { by: text(), token: 7 }),
            restorable: None,
            shards: Vec::new(),
        }
    }

    #[test]
    fn the_record_has_its_documented_bytes() {
        let record = full("x").encode();
        let without_zeros: Vec<u8> = record.iter().copied().filter(|byte| *byte != 0).collect();
        let expected =
            b"\x01\x02\x01c\x01\x03\x04\x05\x01x\x01x\x01x\x01\x06\x01x\x01x\x01\x07\x01x\
                         \x01\x08\x04\x05\x01x\x01x\x01x";
        assert_eq!((&without_zeros[..], record.len()), (&expected[..], 24 * 8 + 10));
        assert_eq!(History::of("c", &record), full("x"));
        let restorable = Some(Restorable { from: Point { index: 1, at_ms: 2 }, checked: 3 });
        let with_archive = History { restorable, ..full("x") };
        let record = [record, [1_u64, 2, 3].map(u64::to_be_bytes).concat()].concat();
        assert_eq!((with_archive.encode(), History::of("c", &record)), (record, with_archive));
    }

    #[test]
    fn the_numbers_of_the_most_shards_follow_fit_and_are_given_to_each() {
        let shards = vec![ShardHistory { last: 9, from: 7, checked: 8 }; crate::limits::SHARDS_MAX];
        let mut history = History { shards, ..full(&"x".repeat(TEXT_BYTES_MAX)) };
        let (record, start) = (history.encode(), full(&"x".repeat(TEXT_BYTES_MAX)).encode().len());
        assert_eq!(
            record[start..][..56],
            [0_u64, 0, 0, 128, 9, 7, 8].map(u64::to_be_bytes).concat()
        );
        assert!(record.len() <= HISTORY_BYTES_MAX && History::of("c", &record) == history);
        let restorable =
            |index, checked| Some(Restorable { from: Point { index, at_ms: 2 }, checked });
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
    fn long_texts_are_cut_between_letters_so_that_the_record_fits() {
        let record = full(&format!("x{}", "€".repeat(5000))).encode();
        assert!(record.len() <= HISTORY_BYTES_MAX - TEXT_BYTES_MAX);
        assert!(History::of("c", &record).failure.unwrap().reason.ends_with('€'));
    }

    #[test]
    fn a_place_that_is_too_long_for_the_record_still_equals_the_recorded_one() {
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
    fn a_backup_ages_by_timestamps_and_also_while_they_stand_still() {
        let (age, mut history) = (Age::default(), full("x"));
        assert_eq!(age.in_ms(&History::default(), 999_999, 70), 70);
        assert_eq!(age.in_ms(&history, 103, 5000), 100);
        assert_eq!(age.in_ms(&history, 103, 6000), 1100);
        assert_eq!(age.in_ms(&history, 9003, 6000), 9000);
        history.last.as_mut().unwrap().at_ms = 9000;
        assert_eq!(age.in_ms(&history, 9003, 7000), 3);
    }
}
