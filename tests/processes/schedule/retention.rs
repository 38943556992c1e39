//! Tests retention in a backup location that is shared by members with different settings, or by a
//! cluster and its clone.

use std::fs;
use std::process::Command;

use quorate_backup::Name;

use super::{fails_with, names, next_backup, shown};
use crate::cluster::{Cluster, JoinMode};
use crate::import::servers::text;
use crate::patience::{LONG, until};

/// Waits for three more backups, so that retention has run after a backup that began after this
/// call.
fn wait_for_retention(cluster: &Cluster) {
    for _ in 0..3 {
        let before = shown(cluster, 0, "a backup", |it| it["last"].is_object())["last"].take();
        shown(cluster, 0, "another backup", |it| it["last"] != before);
    }
}

#[test]
fn daily_backups_stay_until_no_member_is_configured_to_keep_them() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--backup-to", &text(dir.path()), "--backup-every", "1s", "--backup-keep", "2"];
    let mut cluster = Cluster::empty(&flags);
    cluster.add(JoinMode::Bootstrap);
    cluster.add(JoinMode::Join);
    let keeper = cluster.add_with_flags(JoinMode::Join, &["--backup-keep-daily", "7"]);
    cluster.wait_for_voters(3);
    wait_for_retention(&cluster);
    let last = Name::parse(next_backup(&cluster, 0)["name"].as_str().unwrap()).unwrap();
    let daily = dir.path().join(Name { at_ms: last.at_ms - 3 * 86_400_000, ..last }.to_string());
    fs::write(&daily, "x").unwrap();

    cluster.kill(&[keeper]);
    wait_for_retention(&cluster);
    assert!(daily.exists(), "{:?}", names(dir.path()));

    let flags = &mut cluster.recipe_mut(keeper).flags;
    let at = flags.iter().position(|it| it == "--backup-keep-daily").unwrap();
    flags.drain(at..at + 2);
    cluster.restart(keeper);
    until("the daily backup is removed", LONG, || {
        if daily.exists() { Err(format!("{:?}", names(dir.path()))) } else { Ok(()) }
    });
}

#[test]
fn retention_is_suspended_while_a_cluster_and_its_clone_share_a_backup_location() {
    let dir = tempfile::tempdir().unwrap();
    let place = text(dir.path());
    let flags = ["--backup-to", &place, "--backup-every", "1s", "--archive-every", "1s"];
    // The clone's backups are missing a key. Retention would treat that as data loss, and keep the
    // preceding backup.
    let flags = [flags.as_slice(), &["--backup-keep-before-loss", "0s"]].concat();
    let mut original = Cluster::with_flags(1, &[&flags[..], &["--backup-keep", "4"]].concat());
    let mut clone = Cluster::empty(&[&flags[..], &["--backup-keep", "1"]].concat());
    next_backup(&original, 0);
    assert!(original.terminate(0).success());
    let data = clone.dir().join("copy");
    let copied = Command::new("cp").arg("-a").arg(&original.recipe(0).data_dir).arg(&data).status();
    assert!(copied.unwrap().success());
    original.restart(0);
    original.tell(0, &["SET", "only-in-the-original", "1"]);
    wait_for_retention(&original);
    assert!(original.terminate(0).success());
    let mut files = names(dir.path());
    files.retain(|name| name.ends_with(".qbk") || name.ends_with(".qar"));

    // The clone finds the original's backups only once, but retention must stay suspended.
    let addr = original.addr(0).to_owned();
    clone.add_as(JoinMode::Wait, |recipe| (recipe.data_dir, recipe.addr) = (data, addr));
    let has_conflict = fails_with("another cluster with the same ID");
    shown(&clone, 0, "the clone reports the conflict", &has_conflict);
    wait_for_retention(&clone);
    clone.kill(&[0]);
    original.restart(0);
    wait_for_retention(&original);
    shown(&original, 0, "the original reports the conflict", &has_conflict);
    assert!(names(dir.path()).is_superset(&files), "{files:?}: {:?}", names(dir.path()));

    let target = text(&clone.dir().join("restored"));
    let restore = ["backup", "restore", &place, "--data-dir", &target, "--id", "n1"];
    for point in [&[][..], &["--until", "1s"]] {
        let said = crate::quorate::refused(&[&restore[..], point].concat());
        assert!(said.contains("another cluster with the same ID"), "{said}");
    }

    let id = original.status(0).unwrap().text("/cluster");
    fs::remove_file(dir.path().join(format!("conflict-{id}.txt"))).unwrap();
    files.retain(|name| name.ends_with(".qbk"));
    until("retention resumes", LONG, || {
        let names = names(dir.path());
        if names.is_disjoint(&files) { Ok(()) } else { Err(format!("{names:?}")) }
    });
}
