//! Tests that backups remain usable after a database flush, an earlier restore, a change of the
//! backup location, or the loss of one file.

use std::fs;

use quorate_backup::Name;
use rustix::process::Signal;

use super::archive::{archived, flags, log};
use super::{metric, names, next_backup, restored, shown};
use crate::cluster::{Cluster, JoinMode};
use crate::import::servers::text;
use crate::quorate::{json, refused, run};
use crate::shards::backups::wait_until_archived;

#[test]
fn by_default_empty_backups_do_not_replace_the_last_backup_with_keys() {
    let dir = tempfile::tempdir().unwrap();
    let place = text(dir.path());
    let mut cluster = Cluster::with_flags(
        1,
        &["--backup-to", &place, "--backup-every", "1s", "--backup-keep", "1"],
    );
    cluster.tell(0, &["SET", "k", "v"]);
    cluster.tell(0, &["VKV.PUT", "versioned", "v"]);
    next_backup(&cluster, 0);
    cluster.tell(0, &["FLUSHALL"]);
    (0..4).for_each(|_| drop(next_backup(&cluster, 0)));
    cluster.kill(&[0]);
    let listed = json(&["backup", "list", &place])["backups"].take();
    assert!(listed[0]["keys"] == 1 && listed[1]["keys"] == 0 && listed[4].is_null(), "{listed}");
    let newest = json(&["backup", "verify", &place]);
    assert_eq!([&newest["keys"], &newest["versioned_keys"], &newest["revision"]], [0, 1, 2]);
}

#[test]
fn the_backup_before_a_flush_stays_although_the_database_is_refilled_at_once() {
    for shards in [&[][..], &["--shards", "2"]] {
        let dir = tempfile::tempdir().unwrap();
        let place = text(dir.path());
        let schedule = ["--backup-to", &place, "--backup-every", "1s", "--backup-keep", "1"];
        let mut cluster = Cluster::with_flags(1, &[&schedule[..], shards].concat());
        // Keys `a` and `b` belong to different shards.
        for key in ["a", "b"] {
            cluster.tell(0, &["SET", key, "old"]);
        }
        (0..2).for_each(|_| drop(next_backup(&cluster, 0)));
        cluster.tell(0, &["FLUSHALL"]);
        cluster.tell(0, &["MSET", "{a}1", "new", "{a}2", "new", "{a}3", "new"]);
        (0..4).for_each(|_| drop(next_backup(&cluster, 0)));
        cluster.kill(&[0]);
        let listed = json(&["backup", "list", &place])["backups"].take();
        assert!(listed[0]["keys"] == 2 && listed[5].is_null(), "{shards:?}: {listed}");
    }
}

#[test]
fn restore_from_a_location_shared_by_two_clusters_suggests_the_cluster_flag() {
    let dir = tempfile::tempdir().unwrap();
    let place = text(dir.path());
    let mut cluster = Cluster::with_flags(1, &flags(&place));
    let last = shown(&cluster, 0, "a backup", |it| it["last"].is_object())["last"].take();
    let id = cluster.status(0).unwrap().text("/cluster");
    archived(&cluster, 0);
    cluster.kill(&[0]);
    fs::write(dir.path().join("quorate-00ff-20200101T000000Z-1.qbk"), "x").unwrap();
    let file = text(&dir.path().join(last["name"].as_str().unwrap()));
    for (name, source, code, advice) in [
        ("a", &[&*place][..], 1, format!("--cluster {id}")),
        ("b", &[&place, "--cluster", &id], 0, "includes the archived writes".to_owned()),
        ("c", &[&file], 0, format!("{place} --cluster {id}")),
    ] {
        let data = text(&cluster.dir().join(name));
        let ended =
            run(&[&["backup", "restore", "--data-dir", &data, "--id", "n1"], source].concat());
        assert!(ended.code == Some(code) && ended.err.contains(&advice), "{ended:?}");
    }
}

#[test]
fn a_sharded_restore_ignores_corrupt_backups_that_its_target_does_not_need() {
    let mut cluster =
        Cluster::empty(&["--shards", "2", "--backup-every", "1s", "--archive-every", "1s"]);
    let dir = cluster.dir().join("place");
    let place = text(&dir);
    cluster.add_with_flags(JoinMode::Bootstrap, &["--backup-to", &place, "--backup-keep", "999"]);
    let two_backups = |cluster: &Cluster| (0..2).for_each(|_| drop(next_backup(cluster, 0)));
    cluster.tell(0, &["SET", "a", "v"]);
    next_backup(&cluster, 0);
    two_backups(&cluster);
    cluster.tell(0, &["FLUSHALL"]);
    let flushed_ms = quorate::env::real::env().clock.wall_ms();
    two_backups(&cluster);
    assert!(cluster.terminate(0).success());

    let backups = names(&dir).into_iter().filter(|name| name.ends_with(".qbk")).enumerate();
    for (_, name) in backups
        .filter(|(position, name)| *position == 0 || Name::parse(name).unwrap().at_ms > flushed_ms)
    {
        fs::write(dir.join(name), "x").unwrap();
    }
    let [flush, ..] = &log(&[&place], &["--command", "flushall"])[0];
    assert_eq!(restored(&[&place, "--before", flush], &[]).ask::<String>(0, &["GET", "a"]), "v");
    assert!(refused(&["backup", "verify", &place, "--replay"]).contains(".qbk"));
}

#[test]
fn changing_the_backup_location_of_a_sharded_cluster_causes_no_backup_failure() {
    let mut cluster = Cluster::empty(&["--shards", "2", "--archive-every", "1s"]);
    let config = text(&cluster.dir().join("quorate.toml"));
    for number in 0..4 {
        let place = text(&cluster.dir().join(format!("place-{number}")));
        fs::write(&config, format!("backup-to = {place:?}")).unwrap();
        if number == 0 {
            cluster.add_with_flags(JoinMode::Bootstrap, &["--config", &config]);
        } else {
            cluster.process(0).signal(Signal::HUP);
        }
        shown(&cluster, 0, "a backup in the new location", |it| it["last"]["place"] == *place);
        wait_until_archived(&cluster, 0);
    }
    assert_eq!(metric(&cluster, 0, "failures_total"), 0);
}

#[test]
fn the_advice_for_a_key_file_with_a_passphrase_is_to_decrypt_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let key = text(&dir.path().join("key"));
    for content in
        [&b"age-encryption.org/v1\n-> scrypt \xff"[..], b"-----BEGIN AGE ENCRYPTED FILE-----\n"]
    {
        fs::write(&key, content).unwrap();
        let ended = run(&["backup", "list", &text(dir.path()), "--backup-key-file", &key]);
        assert!(ended.code == Some(2) && ended.err.contains("decrypt a copy"), "{ended:?}");
    }
}

#[test]
fn backup_log_uses_the_saved_connection_and_prints_times_that_import_accepts() {
    let dir = tempfile::tempdir().unwrap();
    let [place, saved, config] =
        ["place", "connection.toml", "backups.toml"].map(|name| text(&dir.path().join(name)));
    let cluster = Cluster::with_flags(1, &flags(&place));
    archived(&cluster, 0);
    cluster.tell(0, &["JSON.SET", "order", "$", "1"]);
    archived(&cluster, 0);
    cluster.tell(0, &["JSON.DEL", "order"]);
    archived(&cluster, 0);
    let succeeds = |args: &[&str]| {
        let mut command = crate::quorate::command(args);
        let output = command.env("QUORATE_CONNECTION", &saved).output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    succeeds(&["connection", "save", "--addr", cluster.addr(0)]);
    assert!(succeeds(&["backup", "list"]).contains("RESTORABLE"));
    let log = succeeds(&["backup", "log", "--command", "del", "--key", "order"]);
    let [_, time, _, "JSON.DEL order\n"] = log.split("  ").collect::<Vec<_>>()[..] else {
        panic!("{log}")
    };

    fs::write(&config, format!("backup-to = {place:?}")).unwrap();
    let spool = ["--spool-dir", &text(dir.path())];
    succeeds(&[&["import", &place, "--before", time, "--missing"][..], &spool].concat());
    assert_eq!(cluster.ask::<String>(0, &["JSON.GET", "order"]), "1");
    // An offline command must not depend on the saved connection.
    fs::write(&saved, "not TOML").unwrap();
    assert!(succeeds(&["backup", "list", "--config", &config]).contains("RESTORABLE"));
}
