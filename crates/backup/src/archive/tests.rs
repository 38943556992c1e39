//! Tests the archive logic, mainly the parts that depend only on file names. The simulator and the
//! process tests cover the rest.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use quorate_api::backup::RecoveryStart;
use quorate_api::backup::archive::UploadRequest;
use quorate_api::shards::{ShardMap, Slots};
use quorate_offline::archive::ReplayState;
use quorate_offline::backup::ShardSummary;

use super::listing::{reach, way_from};
use super::*;
use crate::{Destination, Directory, File, Name, Upload};

fn point(index: u64) -> RecoveryPoint {
    RecoveryPoint { index, at_ms: index * 1000 }
}

fn run(first: u64, last: u64) -> EntryRange {
    EntryRange { cluster: "aa".to_owned(), first, end: point(last) }
}

fn backup(cluster: &str, index: u64) -> Name {
    Name { at_ms: index * 1000, index, cluster: cluster.to_owned(), shards: 0 }
}

/// Creates a location with empty files for backups at these indexes, and for these entry ranges.
fn place(backups: &[u64], runs: &[(u64, u64)]) -> (tempfile::TempDir, Directory) {
    let dir = tempfile::tempdir().unwrap();
    let backups = backups.iter().map(|index| backup("aa", *index).to_string());
    let runs = runs.iter().map(|(first, last)| name::of(&run(*first, *last)));
    backups.chain(runs).for_each(|name| std::fs::write(dir.path().join(name), "").unwrap());
    let directory = Directory::new(dir.path());
    (dir, directory)
}

fn runs(destination: &dyn Destination) -> Vec<(u64, u64)> {
    let runs = runs_after(destination, "aa", 0).map(|found| found.unwrap().0);
    runs.map(|run| (run.first, run.end.index)).collect()
}

#[test]
fn an_overlapping_archive_file_fills_the_gap_between_two_other_files() {
    let (_dir, place) = place(&[5, 45], &[(2, 10), (15, 18), (8, 20), (9, 20), (40, 50)]);
    let found = Vec::from_iter(spans(&place, "aa").unwrap().iter().map(|it| (it.from, it.to)));
    assert_eq!(found, [(point(5), point(20)), (point(45), point(50))]);
    let way = way_from(&place, "aa", point(5), |_| false).unwrap();
    assert_eq!((way.files.len(), way.end, way.resumes_at), (2, point(20), Some(40)));
    let missing = |since| reach(&place, "aa", since).unwrap().missing;
    assert_eq!([missing(5), missing(45)], [Gap { first: 21, last: 39 }, Gap::default()]);
    assert_eq!(reach(&place, "aa", 1 << 40).unwrap().end, point(50));
    assert_eq!(reach(&place, "a", 5).unwrap().end, RecoveryPoint::default());
}

#[test]
fn retention_removes_entries_only_up_to_the_oldest_scheduled_backup_and_never_the_last_file() {
    let all = [(2, 10), (11, 20), (21, 30), (31, 40)];
    for (backups, left) in [(&[][..], 0), (&[19, 35], 1), (&[20], 2), (&[99], 3)] {
        let (dir, place) = place(backups, &all);
        let others = [backup("aa", 3).manual(), backup("bb", 3).to_string()];
        others.iter().for_each(|name| std::fs::write(dir.path().join(name), "").unwrap());
        prune(&place, "aa", &|| true).unwrap();
        assert_eq!(runs(&place), all[left..], "{backups:?}");
    }
    let (_dir, place) = place(&[99], &all);
    let allowed = std::cell::Cell::new(true);
    prune(&place, "aa", &|| allowed.replace(false)).unwrap();
    assert_eq!(runs(&place), all[1..], "the oldest goes first");
}

#[test]
fn upkeep_finds_the_oldest_backup_without_a_later_gap_and_removes_abandoned_uploads() {
    let (dir, place) = place(&[5, 25, 45], &[(2, 10), (21, 30), (31, 50)]);
    let partial = [run(31, 35), run(51, 60)].map(|run| dir.path().join(name::partial(&run, 1)));
    partial.iter().for_each(|path| std::fs::write(path, "").unwrap());
    let found = |known| restorable(&place, "aa", known, &|| ()).unwrap().unwrap();
    let known = |from, checked| RecoveryStart { from: point(from), checked };
    assert_eq!(found(None), known(25, 50));
    assert_eq!(partial.map(|path| path.exists()), [false, true]);
    assert_eq!(found(Some(known(5, 10))), known(25, 50), "there is a gap after what was checked");
    assert_eq!(found(Some(known(20, 30))), known(25, 50), "that backup was removed");
    assert_eq!(found(Some(known(45, 50))), known(45, 50));
}

#[test]
fn end_of_all_returns_the_highest_index_of_any_cluster_in_the_backup_location() {
    let (dir, place) = place(&[5], &[(2, 10)]);
    assert_eq!(end_of_all(&place).unwrap(), point(10));
    std::fs::write(dir.path().join(backup("bb", 70).to_string()), "").unwrap();
    assert_eq!(end_of_all(&place).unwrap(), point(70));
}

/// Copies a real backup and the first two files of its archive to a temporary location. Returns the
/// location and the two archive files.
fn real() -> (tempfile::TempDir, Directory, Vec<(EntryRange, File)>) {
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/archives/0.4.0");
    let (stored, dir) = (Directory::new(&from), tempfile::tempdir().unwrap());
    let (name, backup) = crate::backups_among(&stored.list(Name::PREFIX).unwrap()).remove(0);
    let files = Vec::from_iter(runs_after(&stored, &name.cluster, 0).take(2).map(Result::unwrap));
    for File { name, .. } in files.iter().map(|(_, file)| file).chain([&backup]) {
        std::fs::copy(from.join(name), dir.path().join(name)).unwrap();
    }
    let directory = Directory::new(dir.path());
    (dir, directory, files)
}

#[test]
fn verification_counts_the_backups_after_the_end_of_the_archive() {
    let (dir, place, files) = real();
    let (EntryRange { cluster, end, .. }, last) = &files[1];
    let name = Name { at_ms: end.at_ms, index: end.index, cluster: cluster.clone(), shards: 0 };
    let mut later = Vec::new();
    let mut take = |replay: &ReplayState| replay.write_backup(&mut later);
    state_at(&place, (cluster, Target::End), None, &mut take, &mut |_| ()).unwrap();
    std::fs::write(dir.path().join(name.to_string()), later).unwrap();
    let counts = || {
        let replayed = verify(&place, (cluster, 0), None, &mut |_| ()).unwrap().remove(0);
        (replayed.backups, replayed.backups_after_end)
    };
    assert_eq!(counts(), (2, 0));
    place.remove(&last.name).unwrap();
    assert_eq!(counts(), (2, 1));
}

#[test]
fn log_timestamps_ahead_of_the_wall_clock_are_detected_from_archive_or_backup() {
    let (dir, place, files) = real();
    let EntryRange { cluster, end, .. } = &files[1].0;
    let ahead = |now_ms| log_ahead_ms(&place, (cluster, end.at_ms), now_ms).unwrap();
    assert_eq!([ahead(end.at_ms), ahead(end.at_ms - 60_000)], [None, Some(60_000)]);

    // Only the start of a backup is read.
    let (name, file) = listing::backups_of(&place, cluster).unwrap().remove(0);
    let mut contents = contents_of(&place, &file).unwrap();
    contents.header.taken_ms = end.at_ms - 90_000;
    contents.shards.push(ShardSummary { state: *end, keys: 0 });
    contents.map = ShardMap::new(vec![Slots::new(vec![0..=16_383]).unwrap()]).unwrap();
    let name = Name { shards: 1, ..name };
    let root = std::fs::read(dir.path().join(file.name)).unwrap();
    std::fs::write(dir.path().join(name.to_string()), [contents.encode(), root].concat()).unwrap();
    assert_eq!(ahead(u64::MAX), Some(90_000));
}

#[test]
fn a_log_search_skips_expired_files_and_reports_each_other_unreadable_file() {
    let (_dir, place) = place(&[10], &[(2, 10), (11, 20), (21, 30)]);
    let groups = groups(&place, "aa").unwrap();
    let mut entries = Entries::since(&place, &groups[0], 0);
    for unreadable in [run(11, 20), run(21, 30)] {
        assert!(entries.read().unwrap_err().to_string().contains(&name::of(&unreadable)));
    }
    assert!(entries.read().unwrap().is_none());
}

#[test]
fn a_damaged_file_of_end_points_fails_verify_and_restore_to_end_but_not_to_a_time() {
    let (dir, place, files) = real();
    let EntryRange { cluster, end, .. } = &files[1].0;
    let cluster = cluster.as_str();
    let damaged = ends::name(cluster);
    std::fs::write(dir.path().join(&damaged), "").unwrap();
    let restore = |target| state_at(&place, (cluster, target), None, &mut |_| Ok(()), &mut |_| ());

    assert_eq!(groups(&place, cluster).unwrap().len(), 1);
    assert_eq!(restore(Target::Until(end.at_ms)).unwrap().root.header.index.0, end.index);
    assert!(restore(Target::End).unwrap_err().to_string().contains(&damaged));
    let verified = verify(&place, (cluster, 0), None, &mut |_| ());
    assert!(verified.unwrap_err().to_string().contains(&damaged));
}

#[test]
fn pruning_keeps_the_highest_watermark_until_the_oldest_backup_covers_its_index() {
    for (highest, remaining) in [(10, 0), (20, 20)] {
        let (dir, place) = place(&[10, 30], &[(2, 10)]);
        for index in [highest, 9, highest] {
            watermark::raise(&place, "aa", index).unwrap();
        }
        prune(&place, "aa", &|| true).unwrap();
        assert_eq!(groups(&place, "aa").unwrap()[0].watermark, remaining);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 3 + usize::from(remaining > 0));
    }
}

#[test]
fn a_watermark_is_ignored_while_its_archive_file_is_still_a_partial_upload() {
    let (dir, place) = place(&[5], &[(2, 10)]);
    let partial = dir.path().join(name::partial(&run(11, 20), 1));
    std::fs::write(&partial, "").unwrap();
    for index in [10, 20] {
        watermark::raise(&place, "aa", index).unwrap();
    }
    assert_eq!(watermark::read(&place, "aa").unwrap(), 10);
    std::fs::remove_file(partial).unwrap();
    assert_eq!(watermark::read(&place, "aa").unwrap(), 20);
}

#[test]
fn the_archive_end_point_stored_by_an_earlier_release_is_read_as_the_watermark() {
    let (_dir, place) = place(&[5], &[(2, 10)]);
    ends::store(&place, ("aa", "n1"), &[RecoveryPoint { index: 31, at_ms: 0 }]).unwrap();
    assert_eq!(groups(&place, "aa").unwrap()[0].watermark, 31);
}

#[test]
fn a_search_a_replay_and_a_restore_detect_the_loss_of_the_file_that_was_just_uploaded() {
    let (dir, place, files) = real();
    for (run, file) in files.clone() {
        let content = std::fs::read(dir.path().join(&file.name)).unwrap();
        place.remove(&file.name).unwrap();
        let (sender, pieces) = tokio::sync::mpsc::channel(1);
        sender.try_send(Ok(content.into())).unwrap();
        drop(sender);
        let (done, mut answer) = tokio::sync::oneshot::channel();
        carry_out(&place, UploadRequest::Store { run, token: 1, pieces, done });
        answer.try_recv().unwrap().unwrap();
    }
    assert_eq!(place.list("").unwrap().len(), 4, "one backup, two files and one watermark");

    let (EntryRange { cluster, first, end }, last_file) = &files[1];
    let searched = || {
        let groups = groups(&place, cluster).unwrap();
        let mut entries = Entries::since(&place, &groups[0], 0);
        while entries.read().unwrap().is_some() {}
        entries.missing_at_end()
    };
    let replayed = || verify(&place, (cluster, 0), None, &mut |_| ()).unwrap().remove(0).gaps.pop();
    let restore = || state_at(&place, (cluster, Target::End), None, &mut |_| Ok(()), &mut |_| ());
    assert_eq!([searched(), replayed()], [None; 2]);
    assert_eq!(restore().unwrap().complete_until_ms(), end.at_ms);

    place.remove(&last_file.name).unwrap();
    assert_eq!([searched(), replayed()], [Some(Gap { first: *first, last: end.index }); 2]);
    let error = restore().unwrap_err().to_string();
    assert!(error.contains(&format!("move archive-{cluster}--*.watermark out")), "{error}");
    watermark::remove(&place, cluster, end.index).unwrap();
    assert_eq!(restore().unwrap().complete_until_ms(), files[0].0.end.at_ms);
}

#[test]
fn only_a_scheduled_backup_extends_the_restorable_time_of_an_idle_raft_group() {
    let (dir, place, files) = real();
    for (_, file) in &files {
        place.remove(&file.name).unwrap();
    }
    let EntryRange { cluster, end, .. } = &files[1].0;
    let (name, file) = listing::backups_of(&place, cluster).unwrap().remove(0);
    let an_hour_later = Name { at_ms: (end.at_ms / 1000 + 3600) * 1000, ..name };
    let scheduled = dir.path().join(an_hour_later.to_string());
    let restore = || state_at(&place, (cluster, Target::End), None, &mut |_| Ok(()), &mut |_| ());

    std::fs::rename(dir.path().join(file.name), &scheduled).unwrap();
    assert_eq!(restore().unwrap().complete_until_ms(), an_hour_later.at_ms);

    std::fs::rename(scheduled, dir.path().join(an_hour_later.manual())).unwrap();
    let restored = restore().unwrap();
    assert_eq!(restored.complete_until_ms(), restored.root.header.timestamp_ms);
}

#[test]
fn a_sharded_archive_without_a_time_range_suggests_restoring_a_backup() {
    let (dir, place) = place(&[], &[]);
    let name = Name { shards: 2, ..backup("aa", 5) };
    std::fs::write(dir.path().join(name.to_string()), "").unwrap();
    let restored = state_at(&place, ("aa", Target::Until(1)), None, &mut |_| Ok(()), &mut |_| ());
    let error = restored.unwrap_err().to_string();
    assert!(error.ends_with("and no restore target"), "{error}");
}

#[test]
fn an_upload_is_removed_if_its_rename_fails() {
    let (dir, place, mut files) = real();
    let (run, File { name, .. }) = files.remove(0);
    let (path, (sender, pieces)) = (dir.path().join(name), tokio::sync::mpsc::channel(1));
    sender.try_send(Ok(std::fs::read(&path).unwrap().into())).unwrap();
    drop(sender);
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    let (before, (done, mut answer)) = (place.list("").unwrap(), tokio::sync::oneshot::channel());
    carry_out(&place, UploadRequest::Store { run, token: 1, pieces, done });
    let error = answer.try_recv().unwrap().unwrap_err();
    assert!(error.contains("Is a directory"), "{error}");
    let mut added = place.list("").unwrap();
    added.retain(|file| !before.contains(file));
    assert!(matches!(&added[..], [file] if file.name.ends_with(".watermark")), "{added:?}");
}

/// A bucket that lists one backup with shards, and fails to open it.
#[derive(Debug)]
struct BrokenBucket(io::ErrorKind);

impl std::fmt::Display for BrokenBucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("bucket")
    }
}

impl Destination for BrokenBucket {
    fn is_directory(&self) -> bool {
        false
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<File>> {
        let name = Name { shards: 2, ..backup("aa", 5) }.to_string();
        Ok(Vec::from_iter(name.starts_with(prefix).then_some(File { name, bytes: 9 })))
    }

    fn create(&self, _: &str, _: u64) -> io::Result<Box<dyn Upload + '_>> {
        unreachable!("nothing is written")
    }

    fn open(&self, _: &File) -> io::Result<Box<dyn Read>> {
        Err(self.0.into())
    }

    fn rename(&self, _: &File, _: &str) -> io::Result<()> {
        unreachable!("nothing is written")
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        unreachable!("nothing is removed")
    }

    fn abort_uploads(&self, _: &str, _: &dyn Fn(&str) -> bool) -> io::Result<()> {
        unreachable!("nothing is removed")
    }
}

#[test]
fn a_backup_in_cold_storage_fails_only_the_restore_but_a_timeout_fails_the_listing() {
    let cold = BrokenBucket(io::ErrorKind::PermissionDenied);
    assert_eq!(groups(&cold, "aa").unwrap().len(), 3);
    let needed = state_at(&cold, ("aa", Target::End), None, &mut |_| Ok(()), &mut |_| ());
    assert!(needed.unwrap_err().to_string().contains("-2shards.qbk"));
    assert!(groups(&BrokenBucket(io::ErrorKind::TimedOut), "aa").is_err());
}

/// A fake location with a year of archive files of ten entries each. It counts the listed names.
#[derive(Debug, Default)]
struct FakeArchive {
    listed: AtomicUsize,
    removed: Mutex<BTreeSet<String>>,
}

const YEAR_FILES: u64 = 365 * 8640;
const LAST_BACKUP: u64 = 10 * (YEAR_FILES - 360);

impl std::fmt::Display for FakeArchive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("year")
    }
}

impl Destination for FakeArchive {
    fn is_directory(&self) -> bool {
        false
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<File>> {
        if prefix == ends::name("aa") || prefix.ends_with("--") {
            return Ok(Vec::new());
        }
        assert!(prefix.starts_with(Name::PREFIX), "all of the archive is listed at once");
        Ok([3600, LAST_BACKUP]
            .map(|it| File { name: backup("aa", it).to_string(), bytes: 0 })
            .into())
    }

    fn list_after(&self, prefix: &str, after: &str, count: usize) -> io::Result<Vec<File>> {
        let index: u64 = after[prefix.len()..][..20].parse().unwrap();
        let names =
            (index.div_ceil(10)..=YEAR_FILES).map(|it| name::of(&run(10 * it - 9, 10 * it)));
        let names = names.filter(|name| name.as_str() > after).take(count);
        let files = Vec::from_iter(names.map(|name| File { name, bytes: 0 }));
        self.listed.fetch_add(files.len(), Relaxed);
        Ok(files)
    }

    fn create(&self, _: &str, _: u64) -> io::Result<Box<dyn Upload + '_>> {
        unreachable!("nothing is written")
    }

    fn open(&self, _: &File) -> io::Result<Box<dyn Read>> {
        unreachable!("nothing is read")
    }

    fn rename(&self, _: &File, _: &str) -> io::Result<()> {
        unreachable!("nothing is written")
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.removed.lock().unwrap().insert(name.to_owned());
        Ok(())
    }

    fn abort_uploads(&self, _: &str, _: &dyn Fn(&str) -> bool) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn with_a_year_of_files_a_restore_an_upload_and_retention_list_only_a_few_pages() {
    let (year, end) = (FakeArchive::default(), point(10 * YEAR_FILES));
    assert_eq!(end_of_all(&year).unwrap(), end);
    let way = way_from(&year, "aa", point(3600), |way| way.end.index >= 4000).unwrap();
    assert_eq!(way.files.len(), 40);
    let known = RecoveryStart { from: point(3600), checked: LAST_BACKUP };
    let found = restorable(&year, "aa", Some(known), &|| ()).unwrap();
    assert_eq!(found, Some(RecoveryStart { checked: end.index, ..known }));
    prune(&year, "aa", &|| true).unwrap();
    assert_eq!(year.removed.lock().unwrap().len(), 360);
    assert!(year.listed.load(Relaxed) < 5000, "{:?}", year.listed);
}
