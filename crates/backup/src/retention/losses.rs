//! Keeps the last backup from before a large loss of keys, such as a FLUSHALL.
//!
//! Nothing is recorded about a loss. Instead, the backups that show it are kept as well, so every
//! member finds the loss again, even after the number of keys has recovered.
//!
//! In a sharded cluster, a flush that clients have refilled is detected only in the default
//! namespace, and only if shard 1 had a key in the flushed database and the versioned keys take
//! less than 64 MiB in the backup. A split that moves most keys to a new namespace counts as a
//! loss.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::time::Duration;

use quorate_offline::backup::{BackupError, Census, KeyCounts};

use crate::{File, Name};

/// A loss may be spread over this many backups.
const STEPS_MAX: usize = 4;
/// This many of the oldest losses are protected, and this many of the largest others. Without a
/// limit, a queue that fills and drains would keep every backup.
const LOSSES_MAX: usize = 4;
/// Counting downloads the start of a backup. Backups beyond this many stay until a later round.
const COUNTED_MAX: usize = 1000;

type Backups<'a> = &'a [(Name, File)];
/// Counts the keys of a backup; `None` if the backup is damaged or no longer exists.
type Counter<'a> = &'a dyn Fn(&File) -> io::Result<Option<Census>>;

/// Which keys of a later backup are compared with the keys of an earlier backup. Each measure has
/// its own limit of losses, so that a cache that is flushed regularly displaces no other loss.
#[derive(Clone, Copy)]
enum Measure {
    AllKeys,
    /// Only the keys that can remain from the earlier backup, so that a refill can't hide a flush.
    RemainingKeys,
}

struct Loss<'a> {
    /// From the last backup before the loss to the first backup that shows it.
    backups: Backups<'a>,
    /// The number of lost keys, or 0 while later backups must decide whether this is a large loss.
    keys: u64,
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
    count: Counter<'_>,
) -> io::Result<()> {
    let names = BTreeSet::from_iter(surplus.iter().map(|file| &file.name));
    let Some(last) = backups.iter().rposition(|(_, file)| names.contains(&file.name)) else {
        return Ok(());
    };
    let mut search = Search { count, counted: BTreeMap::new() };
    let mut outcome = Ok(());
    for measure in [Measure::AllKeys, Measure::RemainingKeys] {
        let (kept, judged) = protected_files(period, (backups, now_ms), last, measure, &mut search);
        surplus.retain(|file| !kept.contains(&file.name));
        outcome = outcome.and(judged);
    }
    outcome
}

/// Returns the names of the files that the losses after `backups[..=last]` protect, and any failure
/// of the destination.
fn protected_files<'a>(
    period: Duration,
    (backups, now_ms): (Backups<'a>, u64),
    last: usize,
    measure: Measure,
    search: &mut Search<'_>,
) -> (BTreeSet<&'a String>, io::Result<()>) {
    let is_current = |backups: Backups<'_>| {
        let age = |name: &Name| Duration::from_millis(now_ms.saturating_sub(name.at_ms));
        backups.last().is_some_and(|(name, _)| age(name) < period)
    };
    let (mut losses, mut kept, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
    let mut compared = 0;
    for rest in (0..=last).filter_map(|start| backups.get(start..)) {
        let window = rest.get(..=STEPS_MAX).unwrap_or(rest);
        if !is_current(window) {
            continue;
        }
        match search.loss_at_start(window, measure) {
            Ok(loss) => losses.extend(loss.filter(|loss| is_current(loss.backups))),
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
    // Only the newest backups can be undecided, so they need no limit.
    kept.extend(losses.extract_if(.., |loss| loss.keys == 0).flat_map(|loss| loss.backups));
    if let Some(later) = losses.get_mut(LOSSES_MAX..) {
        later.sort_by_key(|loss| Reverse(loss.keys));
    }
    kept.extend(losses.iter().take(2 * LOSSES_MAX).flat_map(|loss| loss.backups));
    (kept.into_iter().map(|(_, file)| &file.name).collect(), outcome)
}

/// Compares backups, and counts the keys of each only once.
struct Search<'a> {
    count: Counter<'a>,
    counted: BTreeMap<String, Option<Census>>,
}

impl Search<'_> {
    /// `None` if the file is damaged, is gone, or needs another key.
    fn keys(&mut self, file: &File) -> io::Result<Option<Census>> {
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

    /// Finds a loss that begins right after the first backup of `window`: the next backup is
    /// missing more than a tenth of the keys, and it or a later one more than half.
    fn loss_at_start<'a>(
        &mut self,
        window: Backups<'a>,
        measure: Measure,
    ) -> io::Result<Option<Loss<'a>>> {
        let Some((_, first)) = window.first() else { return Ok(None) };
        let before = self.keys(first)?;
        let mut is_declining = false;
        for (position, (_, file)) in window.iter().enumerate().skip(1) {
            let loss = |keys| window.get(..=position).map(|backups| Loss { backups, keys });
            let Some((before, after)) = before.as_ref().zip(self.keys(file)?) else {
                // One of the files is damaged or needs another key, so compare their sizes instead.
                if file.bytes < first.bytes / 2 {
                    return Ok(loss(before.map_or(1, |census| census.counts.keys.max(1))));
                }
                if file.bytes < first.bytes - first.bytes / 10 {
                    is_declining = true;
                } else if before.is_none() {
                    return Ok(None);
                }
                continue;
            };
            let after = match measure {
                Measure::AllKeys => after.counts,
                Measure::RemainingKeys => after.remaining_from(before),
            };
            if let Some(keys) = lost_keys(before.counts, after, 2) {
                return Ok(loss(keys));
            }
            is_declining = lost_keys(before.counts, after, 10).is_some();
            if !is_declining {
                break;
            }
        }
        // Backups that do not exist yet may show that this decline is a large loss.
        let is_undecided = is_declining && window.len() <= STEPS_MAX;
        Ok(is_undecided.then_some(Loss { backups: window, keys: 0 }))
    }
}

/// The number of lost keys or versioned keys, if more than one in `parts` of them was lost.
fn lost_keys(before: KeyCounts, after: KeyCounts, parts: u64) -> Option<u64> {
    let versioned = before.versioned_keys.zip(after.versioned_keys).unwrap_or_default();
    let lost = |(then, now): (u64, u64)| then.checked_sub(now).filter(|lost| *lost > then / parts);
    lost((before.keys, after.keys)).max(lost(versioned))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const WEEK: u64 = 7 * 24;

    /// Makes hourly backups up to the hour `last`, and keeps 24. Returns the hours of the older
    /// backups that remain.
    fn protected(last: u64, keys: impl Fn(u64) -> io::Result<Census>) -> Vec<u64> {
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

    fn census(database_id: u64, keys: u64, versioned_keys: u64) -> Census {
        let counts = KeyCounts { keys, versioned_keys: Some(versioned_keys) };
        Census { counts, databases: vec![(database_id.try_into().unwrap(), keys)] }
    }

    fn plain(keys: u64) -> Census {
        census(0, keys, 0)
    }

    #[test]
    fn the_backup_before_a_flush_stays_even_if_the_next_backup_has_more_keys() {
        let keys = |hour| Ok(census(u64::from(hour > 10), 100 + hour, 0));
        assert_eq!(protected(10 + WEEK, keys), [10, 11]);
        assert!(protected(11 + WEEK, keys).is_empty());
    }

    #[test]
    fn a_cache_that_is_flushed_regularly_keeps_few_backups_and_hides_no_smaller_loss() {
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
    fn a_loss_over_several_backups_counts_and_a_slow_decline_does_not() {
        let steps = |hour: u64| Ok(plain(100 - 20 * (hour.clamp(10, 13) - 10)));
        assert_eq!(protected(99, steps), [10, 11, 12, 13]);
        assert!(protected(99, |hour| Ok(plain(200 - hour))).is_empty());
    }

    #[test]
    fn a_queue_that_fills_and_drains_keeps_few_backups_and_hides_no_larger_loss() {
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
