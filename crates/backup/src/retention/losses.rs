//! Keeps the last backup from before a large loss of keys, such as a FLUSHALL.
//!
//! Nothing is recorded about a loss. Instead, the backups that show it are kept as well, so every
//! member finds the loss again, even after the number of keys has recovered.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::time::Duration;

use quorate_offline::backup::{BackupError, KeyCounts};

use super::periods::Counter;
use crate::{File, Name};

/// A loss may be spread over this many backups.
const STEPS_MAX: usize = 4;
/// This many of the oldest losses are protected, and this many of the largest others. Without a
/// limit, a queue that fills and drains would keep every backup.
const LOSSES_MAX: usize = 4;
/// Counting reads up to a megabyte. Backups beyond this many stay until a later round.
const COUNTED_MAX: usize = 1000;

type Backups<'a> = &'a [(Name, File)];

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
    let is_current = |backups: Backups<'_>| {
        let age = |name: &Name| Duration::from_millis(now_ms.saturating_sub(name.at_ms));
        backups.last().is_some_and(|(name, _)| age(name) < period)
    };
    let names = BTreeSet::from_iter(surplus.iter().map(|file| &file.name));
    let Some(last) = backups.iter().rposition(|(_, file)| names.contains(&file.name)) else {
        return Ok(());
    };
    let mut search = Search { count, counted: BTreeMap::new() };
    let (mut losses, mut kept, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
    for rest in (0..=last).filter_map(|start| backups.get(start..)) {
        let window = rest.get(..=STEPS_MAX).unwrap_or(rest);
        if !is_current(window) {
            continue;
        }
        match search.loss_at_start(window) {
            Ok(loss) => losses.extend(loss.filter(|loss| is_current(loss.backups))),
            // A file in cold storage must not stop the removal of unrelated files.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                kept.extend(window.first());
            }
            Err(error) => outcome = Err(error),
        }
        if outcome.is_err() || search.counted.len() >= COUNTED_MAX {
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
    let kept = BTreeSet::from_iter(kept.into_iter().map(|(_, file)| &file.name));
    surplus.retain(|file| !kept.contains(&file.name));
    outcome
}

/// Compares backups, and counts the keys of each only once.
struct Search<'a> {
    count: Counter<'a>,
    counted: BTreeMap<String, Option<KeyCounts>>,
}

impl Search<'_> {
    /// `None` if the file is damaged, is gone, or needs another key.
    fn keys(&mut self, file: &File) -> io::Result<Option<KeyCounts>> {
        if let Some(counts) = self.counted.get(&file.name) {
            return Ok(*counts);
        }
        let counts = match (self.count)(file).map_err(BackupError::from) {
            Ok(counts) => counts,
            Err(BackupError::Key(_)) => None,
            Err(BackupError::Io(error)) => return Err(error),
            Err(error) => return Err(io::Error::other(error)),
        };
        self.counted.insert(file.name.clone(), counts);
        Ok(counts)
    }

    /// Finds a loss that begins right after the first backup of `window`: the next backup is
    /// missing more than a tenth of the keys, and it or a later one more than half.
    fn loss_at_start<'a>(&mut self, window: Backups<'a>) -> io::Result<Option<Loss<'a>>> {
        let Some((_, first)) = window.first() else { return Ok(None) };
        let before = self.keys(first)?;
        let mut is_declining = false;
        for (position, (_, file)) in window.iter().enumerate().skip(1) {
            let loss = |keys| window.get(..=position).map(|backups| Loss { backups, keys });
            let Some((before, after)) = before.zip(self.keys(file)?) else {
                // One of the files is damaged or needs another key, so compare their sizes instead.
                if file.bytes < first.bytes / 2 {
                    return Ok(loss(before.map_or(1, |counts| counts.keys.max(1))));
                }
                if before.is_none() && file.bytes >= first.bytes - first.bytes / 10 {
                    break;
                }
                continue;
            };
            if let Some(keys) = lost_keys(before, after, 2) {
                return Ok(loss(keys));
            }
            is_declining = lost_keys(before, after, 10).is_some();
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
    fn protected(last: u64, keys: impl Fn(u64) -> io::Result<KeyCounts>) -> Vec<u64> {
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

    fn plain(keys: u64) -> KeyCounts {
        KeyCounts { keys, versioned_keys: Some(0) }
    }

    #[test]
    fn the_backup_before_a_flush_stays_for_a_week_even_if_new_keys_arrive() {
        for counts in [plain, |keys| KeyCounts { keys: 5000, versioned_keys: Some(keys) }] {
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

    /// Tries every history of six backups with four sizes, and every small `backup-keep`. If the
    /// loss is complete before the first backup expires, each file is also made unreadable in turn.
    #[test]
    fn the_backup_before_the_first_loss_survives_a_short_retention_and_one_unreadable_file() {
        for history in 0..4_usize.pow(5) {
            let later = (0..5).map(|step| [100, 75, 55, 0][(history >> (2 * step)) % 4]);
            let sizes = Vec::from_iter([100].into_iter().chain(later));
            let mut decline = sizes[1..=STEPS_MAX].iter().take_while(|size| **size < 90);
            let Some(steps) = decline.position(|size| *size < 50) else { continue };
            for keep in 1..=STEPS_MAX {
                // Sizes alone only reveal a loss that is complete when the backup is due to expire.
                let unreadable = (0..6).filter(|_| steps < keep).map(Some).chain([None]);
                for unreadable in unreadable {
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
