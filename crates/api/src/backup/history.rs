//! What the members know of the scheduled backups: one record of the replicated state.

use std::time::Duration;

/// The longest text in the record. Longer ones are cut.
const TEXT_BYTES_MAX: usize = 600;
/// The longest record: it has six texts and a few numbers.
pub const HISTORY_BYTES_MAX: usize = 4096;
/// With a shorter interval, a change of leader would make a backup overdue.
const GRACE_MS_MIN: u64 = 10_000;

/// Where backups go, and how often.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// A directory, or `s3://bucket/prefix`.
    pub destination: String,
    /// The interval.
    pub every: Duration,
}

impl Schedule {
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
    /// Random, so that a process does not take the attempt of an earlier one for its own.
    pub token: u64,
}

/// See the module.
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
}

fn put(out: &mut Vec<u8>, numbers: &[u64], texts: &[&str]) {
    numbers.iter().for_each(|number| out.extend_from_slice(&number.to_be_bytes()));
    for text in texts {
        let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
        out.extend_from_slice(&(text.len() as u64).to_be_bytes());
        out.extend_from_slice(text.as_bytes());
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

    fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.number()? == 0 { Some(None) } else { read(self).map(Some) }
    }
}

impl History {
    /// The bytes of the record.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put(&mut out, &[self.failures, self.failures_in_a_row], &[&self.cluster]);
        match &self.last {
            Some(it) => put(&mut out, &[1, it.at_ms, it.index, it.bytes], &[&it.name, &it.by]),
            None => put(&mut out, &[0], &[]),
        }
        match &self.failure {
            Some(it) => put(&mut out, &[1, it.at_ms], &[&it.by, &it.reason]),
            None => put(&mut out, &[0], &[]),
        }
        match &self.maker {
            Some(it) => put(&mut out, &[1, it.token], &[&it.by]),
            None => put(&mut out, &[0], &[]),
        }
        out
    }

    /// The history of `cluster` in a record. It is empty if the record is, or is another cluster's.
    pub fn of(cluster: &str, record: &[u8]) -> Self {
        let own = Self::decode(record).filter(|history| history.cluster == cluster);
        own.unwrap_or_else(|| Self { cluster: cluster.to_owned(), ..Self::default() })
    }

    /// Later versions may append fields.
    fn decode(record: &[u8]) -> Option<Self> {
        let mut from = Decoder(record);
        Some(Self {
            failures: from.number()?,
            failures_in_a_row: from.number()?,
            cluster: from.text()?,
            last: from.optional(|it| {
                let (at_ms, index, bytes) = (it.number()?, it.number()?, it.number()?);
                Some(Success { at_ms, index, bytes, name: it.text()?, by: it.text()? })
            })?,
            failure: from.optional(|it| {
                Some(Failure { at_ms: it.number()?, by: it.text()?, reason: it.text()? })
            })?,
            maker: from.optional(|it| Some(Maker { token: it.number()?, by: it.text()? }))?,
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
}

impl BackupStatus {
    /// The status at `now_ms` of a member that has run for `uptime_ms`.
    pub fn new(
        schedule: Schedule,
        (version, history): (u64, History),
        now_ms: u64,
        uptime_ms: u64,
    ) -> Self {
        let every_ms = schedule.every_ms();
        let age_ms = history.last.as_ref().map_or(uptime_ms, |it| now_ms.saturating_sub(it.at_ms));
        let is_overdue = age_ms > every_ms.saturating_add(every_ms.max(GRACE_MS_MIN));
        Self { schedule, version, history, is_overdue }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full(text: &str) -> History {
        let text = || text.to_owned();
        History {
            cluster: "c".to_owned(),
            last: Some(Success { at_ms: 3, index: 4, bytes: 5, name: text(), by: text() }),
            failure: Some(Failure { at_ms: 6, by: text(), reason: text() }),
            failures: 1,
            failures_in_a_row: 2,
            maker: Some(Maker { by: text(), token: 7 }),
        }
    }

    #[test]
    fn the_record_has_its_documented_bytes() {
        let record = full("x").encode();
        let without_zeros: Vec<u8> = record.iter().copied().filter(|byte| *byte != 0).collect();
        let expected = b"\x01\x02\x01c\x01\x03\x04\x05\x01x\x01x\x01\x06\x01x\x01x\x01\x07\x01x";
        assert_eq!((&without_zeros[..], record.len()), (&expected[..], 16 * 8 + 6));
        assert_eq!(History::of("c", &record), full("x"));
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
    fn a_backup_is_overdue_after_two_intervals() {
        let is_overdue = |history: History, now_ms, uptime_ms| {
            let schedule = Schedule { destination: String::new(), every: Duration::from_secs(60) };
            BackupStatus::new(schedule, (1, history), now_ms, uptime_ms).is_overdue
        };
        assert!(!is_overdue(full("x"), 120_003, 999_999));
        assert!(is_overdue(full("x"), 120_004, 0));
        assert!(!is_overdue(History::default(), 999_999, 120_000));
        assert!(is_overdue(History::default(), 0, 120_001));
    }
}
