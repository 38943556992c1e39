//! Applies the retention policy, which determines the backups to delete from a backup location.

mod comparison;
mod losses;
mod periods;
mod policies;

use std::io::{self, ErrorKind};
use std::time::Duration;

use quorate_offline::backup::BackupError;

use self::periods::KeyCounter;
use crate::destination::{Destination, File, census};
use crate::encryption::HEADER_BYTES_MAX;
use crate::name::{Name, backups_among};

/// The retention policy. A backup that exceeds the count or age limit is removed, unless it is kept
/// as a daily or weekly backup, or because it precedes a loss of keys. The newest good backup is
/// always kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The number of recent backups to keep.
    pub count: usize,
    /// The interval of the schedule. All backups of the last `count` intervals are kept, so that
    /// additional backups don't displace older ones. A `count` of 1 keeps only the newest backup.
    pub every: Duration,
    /// The maximum age of a backup, relative to the last good backup.
    pub age: Option<Duration>,
    /// The number of days for which one backup is kept beyond the count and age limits.
    pub daily: usize,
    /// The number of weeks, before those days, for which one backup is kept.
    pub weekly: usize,
    /// How long the last backup from before a large loss of keys is kept.
    pub before_loss: Duration,
}

/// Converts the error of a backup that is damaged or no longer exists to `None`.
fn unless_damaged<T>(counted: Result<T, BackupError>) -> io::Result<Option<T>> {
    match counted {
        // Another member may have removed the file just now.
        Err(BackupError::Io(error)) if error.kind() != ErrorKind::NotFound => Err(error),
        // A backup from a later version or with another key may be intact, and the best to keep.
        Err(error @ (BackupError::Version(_) | BackupError::Key(_))) => {
            Err(io::Error::other(error))
        }
        counted => Ok(counted.ok()),
    }
}

impl Retention {
    /// Removes the backups of `cluster` that exceed the limits at `now_ms`, and the leftovers of
    /// earlier attempts. The backups to keep are counted from the newest file for which `is_good`
    /// returns true. Newer files are kept but not counted, because a file name does not prove that
    /// the backup is usable.
    ///
    /// # Errors
    /// The first failure. The other files are removed regardless.
    pub(crate) fn apply(
        self,
        destination: &dyn Destination,
        cluster: &str,
        now_ms: u64,
        is_good: &dyn Fn(&Name, &File) -> bool,
    ) -> io::Result<()> {
        let prefix = Name::prefix_of(cluster);
        let files = destination.list(&prefix)?;
        let is_left = |name: &str| Name::parse_partial(name).is_some_and(|it| it.at_ms <= now_ms);
        let mut backups = backups_among(&files);
        backups.retain(|(name, _)| name.at_ms <= now_ms);
        self.pass_over_refused(destination, &mut backups, now_ms)?;
        let census = |file: &File| unless_damaged(census(destination, file));
        let count = |file: &File| Ok(census(file)?.map(|census| census.counts_without_caches()));
        let all = backups.clone();
        // `is_good` may read a whole file, so call it only while something could be removed.
        let (mut surplus, counted) = loop {
            let (surplus, counted) = self.surplus(&backups, now_ms, &count);
            if surplus.is_empty() || backups.pop().is_some_and(|(name, file)| is_good(&name, &file))
            {
                break (surplus, counted);
            }
        };
        let judged = losses::protect(self.before_loss, (&all, now_ms), &mut surplus, &census);
        let mut outcome = counted.and(judged).and(destination.abort_uploads(&prefix, &is_left));
        let mut failures = 0;
        for file in files.iter().filter(|file| is_left(&file.name)).chain(&surplus) {
            match destination.remove(&file.name) {
                Ok(()) => tracing::debug!(file = file.name, "removed from {destination}"),
                Err(error) => (outcome, failures) = (outcome.and(Err(error)), failures + 1),
            }
            if failures == FAILURES_MAX {
                break;
            }
        }
        outcome
    }

    /// Removes the newest files that can't be decrypted with the configured keys from the list
    /// `backups`. Those files stay in the location for now, and do not displace restorable backups.
    fn pass_over_refused(
        self,
        destination: &dyn Destination,
        backups: &mut Vec<(Name, File)>,
        now_ms: u64,
    ) -> io::Result<()> {
        if destination.key_ids().is_empty() || backups.len() <= self.count {
            return Ok(());
        }
        let mut accepted = Vec::new();
        for _ in 0..OPENED_MAX {
            let is_within = |(name, _): &mut (Name, File)| {
                accepted.len() < self.count && self.is_young(name, now_ms)
            };
            let Some((name, file)) = backups.pop_if(is_within) else { break };
            match destination.open(&file.start(HEADER_BYTES_MAX)).map_err(BackupError::from) {
                Err(BackupError::Io(it)) if it.kind() != ErrorKind::NotFound => return Err(it),
                Err(BackupError::Key(_) | BackupError::Io(_)) => {}
                Ok(_) | Err(_) => accepted.push((name, file)),
            }
        }
        backups.extend(accepted.into_iter().rev());
        Ok(())
    }

    fn is_young(self, name: &Name, now_ms: u64) -> bool {
        let age = Duration::from_millis(now_ms.saturating_sub(name.at_ms));
        self.age.is_none_or(|most| age <= most)
    }

    /// True if the backup was made in one of the last `count` intervals.
    fn is_recent(self, name: &Name, now_ms: u64) -> bool {
        let interval = |at_ms| u128::from(at_ms).checked_div(self.every.as_millis());
        let passed =
            interval(now_ms).zip(interval(name.at_ms)).map(|(now, then)| now.saturating_sub(then));
        self.count > 1 && passed.is_some_and(|passed| passed < self.count as u128)
    }

    /// Returns the files to remove from `backups`, which is ordered oldest first, and any error
    /// that prevented a decision about some files.
    fn surplus(
        self,
        backups: &[(Name, File)],
        now_ms: u64,
        count: KeyCounter<'_>,
    ) -> (Vec<File>, io::Result<()>) {
        let is_young = |(name, _): &&(Name, File)| self.is_young(name, now_ms);
        let recent = backups.iter().filter(|(name, _)| self.is_recent(name, now_ms)).count();
        let newest = backups.iter().rev().take(self.count.max(recent));
        let within = newest.take_while(is_young).count().max(1);
        periods::unwanted(self, backups.split_at(backups.len().saturating_sub(within)).0, count)
    }
}

/// Retention stops after this many failed removals, because each may take several timeouts.
const FAILURES_MAX: usize = 3;
/// The maximum number of files checked against the encryption keys, with one request each. Older
/// files are judged only by their names.
const OPENED_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Directory, EncryptedDestination, Keys};

    fn name(cluster: &str, second: u64) -> String {
        Name { at_ms: second * 1000, index: 1, cluster: cluster.to_owned(), shards: 0 }.to_string()
    }

    fn limits(count: usize, age_s: Option<u64>) -> Retention {
        Retention { count, age: age_s.map(Duration::from_secs), ..Retention::default() }
    }

    /// Applies `retention`, and returns the remaining names. A backup counts as good if its time in
    /// seconds is a multiple of ten.
    fn left(retention: Retention, now_s: u64, names: &[String]) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        names.iter().for_each(|name| std::fs::write(dir.path().join(name), "x").unwrap());
        let is_good = |name: &Name, _: &File| name.at_ms.is_multiple_of(10_000);
        retention.apply(&Directory::new(dir.path()), "aa", now_s * 1000, &is_good).unwrap();
        names.iter().filter(|name| dir.path().join(name).exists()).cloned().collect()
    }

    #[test]
    fn backups_beyond_the_count_or_age_limit_are_removed_except_the_newest() {
        let names = [10, 20, 30, 40].map(|second| name("aa", second));
        assert_eq!(left(limits(3, None), 40, &names), names[1..]);
        assert_eq!(left(limits(3, Some(10)), 40, &names), names[2..]);
        assert_eq!(left(limits(9, Some(10)), 999, &names), names[3..]);
        assert_eq!(left(limits(0, None), 40, &names), names[3..]);
    }

    #[test]
    fn a_burst_of_backups_does_not_make_older_backups_expire_early() {
        let names = [100, 200, 310, 320, 330, 340, 400].map(|second| name("aa", second));
        let retention = Retention { every: Duration::from_secs(100), ..limits(3, None) };
        assert_eq!(left(retention, 340, &names[..6]), names[..6]);
        assert_eq!(left(retention, 400, &names), names[1..]);
        assert_eq!(left(retention, 600, &names), names[4..]);
    }

    #[test]
    fn invalid_backups_do_not_displace_the_newest_valid_backup() {
        let names = [10, 20, 21, 22].map(|second| name("aa", second));
        let retention = limits(1, Some(1));
        assert_eq!(left(retention, 99, &names), names[1..]);
        assert_eq!(left(retention, 99, &names[2..]), names[2..]);
    }

    #[test]
    fn files_that_the_key_rejects_displace_no_backup_and_expire_normally() {
        let dir = tempfile::tempdir().unwrap();
        let with = |keys| EncryptedDestination::new(Box::new(Directory::new(dir.path())), keys);
        let fresh = || Keys::parse(&Keys::generate()).unwrap();
        let [own, other, plain] = [fresh(), fresh(), Keys::default()].map(with);
        for (place, second) in [&plain, &other, &own, &plain, &other, &own].into_iter().zip(1..) {
            place.create(&name("aa", second), 0).unwrap().finish().unwrap();
        }
        let left = |retention: Retention| {
            retention.apply(&own, "aa", 6000, &|_, _| true).unwrap();
            Vec::from_iter((1..=6).filter(|it| dir.path().join(name("aa", *it)).exists()))
        };
        // The first two files are unreadable, so their key counts can't be compared.
        assert_eq!(left(Retention { daily: 1, ..limits(2, None) }), [1, 2, 3, 4, 5, 6]);
        assert_eq!(left(limits(2, None)), [3, 4, 5, 6]);
        assert_eq!(left(limits(2, Some(1))), [5, 6]);
        assert_eq!(left(limits(1, None)), [6]);
    }

    #[test]
    fn retention_keeps_manual_backups_newer_partial_uploads_and_other_clusters_files() {
        let names = [
            name("aa", 10),
            name("aa", 15) + ".partial",
            name("aa", 20),
            name("aa", 30) + ".partial",
            name("aa", 9999),
            name("aa", 5) + ".keep",
            name("aa", 5).replace(".qbk", ".manual.qbk"),
            name("aab", 1),
            name("bb", 1),
            name("bb", 1) + ".partial",
            "notes.txt".to_owned(),
        ];
        assert_eq!(left(limits(1, None), 20, &names), names[2..]);
    }
}
