//! Selects the daily and weekly backups to keep among the backups that exceed the count or age
//! limit.
//!
//! Each day or week keeps its backup with the most keys, not counting keys under the prefixes that
//! are declared to be caches. So an empty backup after a FLUSHALL never replaces a useful one. File
//! sizes cannot be used, because backups contain flushed keys until those keys are cleaned up.
//! Periods without a backup are not counted, so a cluster that was shut down for a month loses no
//! backups.

use std::io;

use quorate_offline::backup::{BackupError, KeyCounts};

use super::Retention;
use crate::{File, Name};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Counts the keys of a backup. Returns `None` if the backup is damaged or no longer exists.
pub(crate) type KeyCounter<'a> = &'a dyn Fn(&File) -> io::Result<Option<KeyCounts>>;

fn day(name: &Name) -> u64 {
    name.at_ms / DAY_MS
}

/// Weeks begin on Monday, and 1970 began on a Thursday.
fn week(name: &Name) -> u64 {
    (day(name) + 3) / 7
}

/// Returns the files of `surplus`, ordered oldest first, that are not kept as daily or weekly
/// backups. If a file is unreadable, its whole period is kept, and the error is also returned.
pub(super) fn unwanted(
    retention: Retention,
    mut surplus: &[(Name, File)],
    count: KeyCounter<'_>,
) -> (Vec<File>, io::Result<()>) {
    let (mut unwanted, mut outcome) = (Vec::new(), Ok(()));
    for (periods, number) in [(retention.daily, day as fn(&Name) -> u64), (retention.weekly, week)]
    {
        let all = surplus.chunk_by(|one, other| number(&one.0) == number(&other.0));
        for period in all.rev().take(periods) {
            surplus = surplus.split_at(surplus.len() - period.len()).0;
            match all_but_the_best(period, count) {
                Ok(files) => unwanted.extend(files),
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
    }
    unwanted.extend(surplus.iter().rev().map(|(_, file)| file.clone()));
    (unwanted, outcome)
}

/// Returns all backups of a period except the one with the most keys, or the latest in a tie.
/// Nothing is read for a period with one backup, which is the usual case. Files that the encryption
/// keys reject are kept until their period expires.
fn all_but_the_best(period: &[(Name, File)], count: KeyCounter<'_>) -> io::Result<Vec<File>> {
    if period.len() == 1 {
        return Ok(Vec::new());
    }
    let mut counted = Vec::new();
    for (_, file) in period {
        match count(file).map_err(BackupError::from) {
            Ok(counts) => counted.push((counts, file.clone())),
            Err(BackupError::Key(_)) => {}
            Err(BackupError::Io(error)) => return Err(error),
            Err(error) => return Err(io::Error::other(error)),
        }
    }
    counted.sort_by_key(|(counts, _)| *counts);
    counted.pop();
    Ok(counted.into_iter().map(|(_, file)| file).collect())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use super::*;

    const HOUR_MS: u64 = DAY_MS / 24;
    /// Monday, 5 January 2026.
    const MONDAY_MS: u64 = 20_458 * DAY_MS;

    /// Returns a backup whose file size stands for its key count.
    fn backup(hour: u64, keys: u64) -> (Name, File) {
        let name = Name {
            at_ms: MONDAY_MS + hour * HOUR_MS,
            index: 1,
            cluster: "aa".to_owned(),
            shards: 0,
        };
        (name.clone(), File { name: name.to_string(), bytes: keys })
    }

    fn keys_of(file: &File) -> Option<KeyCounts> {
        Some(KeyCounts { keys: file.bytes, versioned_keys: None })
    }

    /// Makes a backup in each of `hours`, and removes old ones before and after it, as a member
    /// does. Returns the days and hours of those that are left.
    fn run(
        retention: Retention,
        hours: impl Iterator<Item = u64>,
        keys: impl Fn(u64) -> u64,
    ) -> Vec<(u64, u64)> {
        let (mut backups, reads) = (Vec::new(), Cell::new(0));
        let count = |file: &File| {
            reads.set(reads.get() + 1);
            Ok(keys_of(file))
        };
        for hour in hours {
            let new = backup(hour, keys(hour));
            let (now_ms, before) = (new.0.at_ms, Retention { age: None, ..retention });
            assert_eq!(before.surplus(&backups, now_ms, &count).0, [], "hour {hour}");
            backups.push(new);
            let (gone, outcome) = retention.surplus(&backups, now_ms, &count);
            outcome.unwrap();
            backups.retain(|(_, file)| !gone.contains(file));
            assert!(backups.len() <= retention.count + retention.daily + retention.weekly);
            assert!(reads.take() <= 4, "hour {hour}");
        }
        let hours = backups.iter().map(|(name, _)| (name.at_ms - MONDAY_MS) / HOUR_MS);
        hours.map(|hour| (hour / 24, hour % 24)).collect()
    }

    const USUAL: Retention = Retention {
        count: 2,
        age: None,
        daily: 3,
        weekly: 2,
        every: Duration::from_hours(1),
        before_loss: Duration::ZERO,
    };

    #[test]
    fn retention_keeps_the_newest_backups_then_daily_backups_then_weekly_backups() {
        // The days 195 and 202 are Sundays.
        let left = [(195, 23), (200, 23), (201, 23), (202, 23), (203, 9), (203, 10), (203, 11)];
        assert_eq!(run(USUAL, 0..203 * 24 + 12, |hour| hour), left);
        assert_eq!(run(USUAL, 0..203 * 24 + 12, |_| 7), left);
        let by_age = Retention { count: 24, age: Some(Duration::from_secs(3600)), ..USUAL };
        assert_eq!(run(by_age, 0..203 * 24 + 12, |hour| hour), left);
    }

    #[test]
    fn empty_backups_do_not_replace_the_last_one_before_a_flush_in_its_day_or_its_week() {
        let keys = |hour| if hour > 100 * 24 + 14 { 0 } else { 1000 + hour };
        // Day 100 is a Wednesday. Its week is kept until two later weeks are past the daily range.
        for day in 100..115 {
            assert!(run(USUAL, 80 * 24..(day + 1) * 24, keys).contains(&(100, 14)), "day {day}");
        }
        assert!(!run(USUAL, 80 * 24..116 * 24, keys).contains(&(100, 14)));
    }

    #[test]
    fn daily_and_weekly_retention_count_only_days_and_weeks_that_have_backups() {
        let left = run(USUAL, (0..20 * 24).chain([200 * 24]), |hour| hour);
        assert_eq!(left, [(13, 23), (16, 23), (17, 23), (18, 23), (19, 22), (19, 23), (200, 0)]);
    }

    #[test]
    fn a_damaged_backup_is_deleted_but_a_read_error_keeps_all_backups_of_the_period() {
        let day = [backup(1, 5), backup(2, 9)];
        let damaged = |file: &File| Ok(keys_of(file).filter(|it| it.keys != 9));
        assert_eq!(unwanted(USUAL, &day, &damaged).0, [day[1].1.clone()]);
        let (gone, outcome) = unwanted(USUAL, &day, &|_| Err(io::Error::other("503")));
        assert!(gone.is_empty() && outcome.is_err());
    }
}
