//! Keeps the last backup from before a large loss of keys, such as a FLUSHALL.
//!
//! Nothing is recorded about a loss. Instead, the backups that show it are kept as well, so every
//! member finds the loss again, even after the number of keys has recovered.
//!
//! Losses are judged for each [`KeyScope`], so that a large application cannot hide the loss of a
//! small application's keys.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::time::Duration;

use quorate_offline::backup::{BackupCounts, BackupError};

use super::comparison::{KeyScope, compare};
use crate::{File, Name};

/// A loss may be spread over this many backups.
const STEPS_MAX: usize = 4;
/// In each scope, this many of the oldest losses are protected, and this many of the largest
/// others. Without a limit, a queue that fills and drains would keep every backup.
const LOSSES_MAX: usize = 4;
/// Like `LOSSES_MAX`, for a single database. It is lower because a cluster can have many databases.
const DATABASE_LOSSES_MAX: usize = 2;
/// The maximum number of backups that one retention run compares, because counting a backup's keys
/// downloads the start of the file. The remaining backups stay until a later run.
const COUNTED_MAX: usize = 1000;

type Backups<'a> = &'a [(Name, File)];
/// Counts the keys of a backup; `None` if the backup is damaged or no longer exists.
type KeyCounter<'a> = &'a dyn Fn(&File) -> io::Result<Option<BackupCounts>>;

struct Loss<'a> {
    scope: KeyScope,
    /// From the last backup before the loss to the first backup that shows it.
    backups: Backups<'a>,
    /// The number of lost keys.
    keys: u64,
}

/// The result of comparing the first backup of a window with the other backups.
#[derive(Default)]
struct LossReport<'a> {
    losses: Vec<Loss<'a>>,
    /// True if keys are declining, and backups that do not exist yet may show a large loss.
    is_undecided: bool,
}

/// Removes from `surplus` the files that a loss within `period` protects. `backups` contains all
/// backups, the oldest first.
///
/// # Errors
/// The destination failed. The backups that could not be judged are protected, too.
pub(super) fn protect(
    period: Duration,
    (backups, now_ms): (Backups<'_>, u64),
    surplus: &mut Vec<File>,
    count: KeyCounter<'_>,
) -> io::Result<()> {
    let names = BTreeSet::from_iter(surplus.iter().map(|file| &file.name));
    let Some(last) = backups.iter().rposition(|(_, file)| names.contains(&file.name)) else {
        return Ok(());
    };
    let mut search = LossDetector { count, counted: BTreeMap::new() };
    let (kept, outcome) = protected_files(period, (backups, now_ms), last, &mut search);
    surplus.retain(|file| !kept.contains(&file.name));
    outcome
}

/// Returns the names of the files that the losses after `backups[..=last]` protect, and any failure
/// of the destination.
fn protected_files<'a>(
    period: Duration,
    (backups, now_ms): (Backups<'a>, u64),
    last: usize,
    search: &mut LossDetector<'_>,
) -> (BTreeSet<&'a String>, io::Result<()>) {
    let is_current = |backups: Backups<'_>| {
        let age = |name: &Name| Duration::from_millis(now_ms.saturating_sub(name.at_ms));
        backups.last().is_some_and(|(name, _)| age(name) < period)
    };
    let mut losses = BTreeMap::<KeyScope, Vec<Loss<'_>>>::new();
    let mut kept = Vec::new();
    let mut outcome = Ok(());
    let mut compared = 0;
    for rest in (0..=last).filter_map(|start| backups.get(start..)) {
        let window = rest.get(..=STEPS_MAX).unwrap_or(rest);
        if !is_current(window) {
            continue;
        }
        match search.losses_at_start(window) {
            Ok(findings) => {
                for loss in findings.losses.into_iter().filter(|loss| is_current(loss.backups)) {
                    losses.entry(loss.scope).or_default().push(loss);
                }
                // Keep the backups of a decline that may still become a large loss. That applies
                // only to the newest backups, so their number needs no limit.
                if findings.is_undecided {
                    kept.extend(window);
                }
            }
            // A file in cold storage must not stop the removal of unrelated files.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                kept.extend(window.first());
            }
            Err(error) => outcome = Err(error),
        }
        compared += 1;
        if outcome.is_err() || compared >= COUNTED_MAX {
            kept.extend(rest);
            break;
        }
    }
    for (scope, mut losses) in losses {
        let limit = match scope {
            KeyScope::Cluster | KeyScope::VersionedKeys => LOSSES_MAX,
            KeyScope::Database(..) => DATABASE_LOSSES_MAX,
        };
        if let Some(later) = losses.get_mut(limit..) {
            later.sort_by_key(|loss| Reverse(loss.keys));
        }
        kept.extend(losses.iter().take(2 * limit).flat_map(|loss| loss.backups));
    }
    (kept.into_iter().map(|(_, file)| &file.name).collect(), outcome)
}

/// Compares backups, and counts the keys of each only once.
struct LossDetector<'a> {
    count: KeyCounter<'a>,
    counted: BTreeMap<String, Option<BackupCounts>>,
}

impl LossDetector<'_> {
    /// Returns the key counts of `file`, or `None` if it is damaged, missing, or needs another key.
    fn keys(&mut self, file: &File) -> io::Result<Option<BackupCounts>> {
        if let Some(counts) = self.counted.get(&file.name) {
            return Ok(counts.clone());
        }
        let counts = match (self.count)(file).map_err(BackupError::from) {
            Ok(counts) => counts,
            Err(BackupError::Key(_)) => None,
            Err(BackupError::Io(error)) => return Err(error),
            Err(error) => return Err(io::Error::other(error)),
        };
        self.counted.insert(file.name.clone(), counts.clone());
        Ok(counts)
    }

    /// Finds the losses that begin right after the first backup of `window`: the next backup is
    /// missing more than a tenth of a scope's keys, and it or a later one more than half.
    fn losses_at_start<'a>(&mut self, window: Backups<'a>) -> io::Result<LossReport<'a>> {
        let mut findings = LossReport::default();
        let Some((_, first)) = window.first() else { return Ok(findings) };
        let before = self.keys(first)?;
        // The scopes that have declined in every comparison so far; `None` before the first one.
        let mut declining = None::<BTreeSet<KeyScope>>;
        let mut is_declining = false;
        for (position, (_, file)) in window.iter().enumerate().skip(1) {
            let (backups, _) = window.split_at(position + 1);
            let Some((before, after)) = before.as_ref().zip(self.keys(file)?) else {
                // One of the files is damaged or needs another key, so compare their sizes instead.
                if file.bytes < first.bytes / 2 {
                    let keys = before.map_or(0, |census| census.counts_without_caches().keys);
                    findings.losses.push(Loss { scope: KeyScope::Cluster, backups, keys });
                    return Ok(findings);
                }
                if file.bytes < first.bytes - first.bytes / 10 {
                    is_declining = true;
                } else if before.is_none() {
                    return Ok(findings);
                }
                continue;
            };
            let mut still_declining = BTreeSet::new();
            for (scope, change) in compare(before, &after) {
                if declining.as_ref().is_some_and(|scopes| !scopes.contains(&scope)) {
                    continue;
                }
                if let Some(keys) = change.lost_keys(2) {
                    findings.losses.push(Loss { scope, backups, keys });
                } else if change.lost_keys(10).is_some() {
                    still_declining.insert(scope);
                }
            }
            is_declining = !still_declining.is_empty();
            declining = Some(still_declining);
            if !is_declining {
                break;
            }
        }
        findings.is_undecided = is_declining && window.len() <= STEPS_MAX;
        Ok(findings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::comparison::tests::shard;

    const HOUR_MS: u64 = 3_600_000;
    const WEEK: u64 = 7 * 24;

    /// Makes hourly backups up to the hour `last`, and keeps 24. Returns the hours of the older
    /// backups that remain.
    fn protected(last: u64, keys: impl Fn(u64) -> io::Result<BackupCounts>) -> Vec<u64> {
        let mut backups = Vec::new();
        for hour in 0..=last {
            let at_ms = hour * HOUR_MS;
            let name = Name { at_ms, index: hour, cluster: "aa".to_owned(), shards: 0 };
            backups.push((name.clone(), File { name: name.to_string(), bytes: hour }));
            let mut surplus = backups.iter().rev().skip(24).map(|it| it.1.clone()).collect();
            let count = |file: &File| keys(file.bytes).map(Some);
            let outcome =
                protect(Duration::from_hours(WEEK), (&backups, at_ms), &mut surplus, &count);
            assert!(outcome.is_ok() || surplus.is_empty());
            backups.retain(|(_, file)| !surplus.contains(file));
        }
        backups[..backups.len() - 24].iter().map(|(name, _)| name.index).collect()
    }

    fn census(database_id: u64, keys: u64, versioned_keys: u64) -> BackupCounts {
        let shards = vec![shard(1, &[(database_id.try_into().unwrap(), keys)])];
        BackupCounts { versioned_keys: Some(versioned_keys), shards, ..BackupCounts::default() }
    }

    fn plain(keys: u64) -> BackupCounts {
        census(0, keys, 0)
    }

    #[test]
    fn the_backup_before_a_flush_stays_even_if_the_next_backup_has_more_keys() {
        let keys = |hour| Ok(census(u64::from(hour > 10), 100 + hour, 0));
        assert_eq!(protected(10 + WEEK, keys), [10, 11]);
        assert!(protected(11 + WEEK, keys).is_empty());
    }

    #[test]
    fn regular_cache_flushes_retain_few_extra_backups_and_do_not_mask_a_small_key_loss() {
        let kept = protected(150, |hour| Ok(census(hour / 3, 5000, if hour > 90 { 0 } else { 9 })));
        assert!(kept.len() <= 8 * LOSSES_MAX && kept.contains(&90), "{kept:?}");
    }

    #[test]
    fn the_backup_before_a_flush_stays_for_a_week_even_if_new_keys_arrive() {
        for counts in [plain, |keys| census(0, 5000, keys)] {
            let keys = |hour| Ok(counts(if hour == 11 { 0 } else { 100 }));
            assert_eq!(protected(10 + WEEK, keys), [10, 11]);
            assert!(protected(11 + WEEK, keys).is_empty());
        }
    }

    #[test]
    fn the_backup_before_key_loss_in_a_small_database_is_kept_despite_a_large_queue() {
        let kept = protected(150, |hour| {
            let databases = [(0, hour % 2 * 9000), (1, if hour > 90 { 4 } else { 10 })];
            Ok(BackupCounts { shards: vec![shard(1, &databases)], ..BackupCounts::default() })
        });
        assert!(kept.len() == 4 * LOSSES_MAX + 2 && kept.contains(&90), "{kept:?}");
    }

    #[test]
    fn a_loss_over_several_backups_counts_and_a_slow_decline_does_not() {
        let steps = |hour: u64| Ok(plain(100 - 20 * (hour.clamp(10, 13) - 10)));
        assert_eq!(protected(99, steps), [10, 11, 12, 13]);
        assert!(protected(99, |hour| Ok(plain(200 - hour))).is_empty());
    }

    #[test]
    fn a_fluctuating_queue_retains_few_extra_backups_and_does_not_mask_a_large_key_loss() {
        let kept = protected(150, |hour| Ok(plain(if hour == 51 { 999 } else { hour % 2 * 10 })));
        assert!(kept.len() == 4 * LOSSES_MAX && kept.contains(&51), "{kept:?}");
    }

    /// Tries every history of six backups with four sizes, and every small `backup-keep`. Each
    /// file is also made unreadable in turn.
    #[test]
    fn the_backup_before_the_first_loss_survives_a_short_retention_and_one_unreadable_file() {
        for history in 0..4_usize.pow(5) {
            let later = (0..5).map(|step| [100, 75, 55, 0][(history >> (2 * step)) % 4]);
            let sizes = Vec::from_iter([100].into_iter().chain(later));
            let mut decline = sizes[1..=STEPS_MAX].iter().take_while(|size| **size < 90);
            if !decline.any(|size| *size < 50) {
                continue;
            }
            for keep in 1..=STEPS_MAX {
                for unreadable in (0..6).map(Some).chain([None]) {
                    let oldest = oldest_remaining(&sizes, keep, unreadable);
                    assert_eq!(oldest, 0, "{sizes:?}, keep {keep}, unreadable {unreadable:?}");
                }
            }
        }
    }

    /// Makes one backup of each size, with one key per byte, and returns the oldest remaining hour.
    fn oldest_remaining(sizes: &[u64], keep: usize, unreadable: Option<u64>) -> u64 {
        let count = |file: &File| {
            let is_readable = file.name.parse().ok() != unreadable;
            Ok(is_readable.then_some(plain(file.bytes)))
        };
        let mut backups = Vec::new();
        for (hour, &bytes) in (0..).zip(sizes) {
            let at_ms = hour * HOUR_MS;
            let name = Name { at_ms, index: hour, cluster: "aa".to_owned(), shards: 0 };
            backups.push((name, File { name: hour.to_string(), bytes }));
            let mut surplus = backups.iter().rev().skip(keep).map(|it| it.1.clone()).collect();
            protect(Duration::from_hours(WEEK), (&backups, at_ms), &mut surplus, &count).unwrap();
            backups.retain(|(_, file)| !surplus.contains(file));
        }
        backups[0].0.index
    }

    #[test]
    fn backups_that_can_not_be_compared_stay() {
        let failing =
            |kind: ErrorKind| move |hour| if hour == 5 { Err(kind.into()) } else { Ok(plain(9)) };
        assert_eq!(protected(32, failing(ErrorKind::PermissionDenied)), [4, 5]);
        assert_eq!(protected(32, failing(ErrorKind::TimedOut)), [4, 5, 6, 7, 8]);
    }
}
