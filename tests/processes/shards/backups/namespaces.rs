//! Tests backups, the log archive, recovery, import and export in clusters with namespaces.

use super::splits::{archived, assert_has, copy, count, order, with_archive};
use super::{KEYS, log, set_all, values, wait_until_archived};
use crate::cluster::{Cluster, ON_DISK};
use crate::import::ImportProcess;
use crate::import::backups::{add, backup, import, tell};
use crate::import::servers::assert_equal;
use crate::patience::{LONG, until};
use crate::quorate::{done, json, refused};
use crate::schedule::{names, next_backup, restored, shown};
use crate::shards::machines::alone;

#[track_caller]
fn force(cluster: &Cluster, line: &str) {
    order(cluster, &Vec::from_iter(line.split(' ').chain(["--force", "--watch", "1ms"])));
}

#[test]
fn a_restore_has_the_namespaces_of_its_point_in_time_and_can_split_again() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let cluster = Cluster::with_flags(1, &with_archive(place));
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    set_all(&cluster, 0, "0");
    force(&cluster, "split --prefix b");
    let earlier = archived(&cluster, "1");
    force(&cluster, "split --database 3 --prefix p:");
    set_all(&cluster, 0, "2");
    tell(&cluster, "SELECT 3; SET p:1 v; SET other v");
    let file = backup(&cluster, "all.qbk", &[]);
    assert_eq!(json(&["backup", "verify", &file])["keys"], KEYS.len() + 2);
    tell(&cluster, "SELECT 3; FLUSHDB");
    wait_until_archived(&cluster, 0);

    let old = restored(&[place, "--until", &earlier], &[]);
    assert_has(&old, 0, "1");
    assert_eq!(count(&old), 2);

    let flushes = log(&[place], &["--command", "flushdb"]);
    let undone = restored(&[place, "--before", &flushes.last().unwrap()[0]], &[]);
    let new = restored(&[&file], ON_DISK);
    assert_equal(&[new.addr(0)], undone.addr(0));
    force(&new, "split --prefix f");
    assert_has(&new, 0, "2");
}

#[test]
fn retention_keeps_the_backup_before_a_flush_of_a_namespace_unless_it_is_a_cache() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let flags = ["--backup-to", place, "--backup-every", "1s", "--backup-keep", "1"];
    let cluster = Cluster::with_flags(1, &flags);
    done(&["cache", "add", "--database", "5", "--addr", cluster.addr(0)]);
    force(&cluster, "split --database 3");
    set_all(&cluster, 0, "1");
    tell(&cluster, "SELECT 3; SET order old; SELECT 5; MSET a v b v c v d v e v f v g v h v");
    let oldest_after_retention = || {
        // A backup may have started before this call, and retention runs only after a backup
        // completes.
        for _ in 0..3 {
            next_backup(&cluster, 0);
        }
        names(dir.path()).into_iter().find(|name| name.ends_with(".qbk")).unwrap()
    };
    oldest_after_retention();
    tell(&cluster, "SELECT 5; FLUSHDB");
    let without_cache = oldest_after_retention();
    assert_ne!(oldest_after_retention(), without_cache, "no loss protects a backup");

    tell(&cluster, "SELECT 3; FLUSHDB; MSET new:1 v new:2 v");
    let oldest = dir.path().join(oldest_after_retention());
    let content = std::fs::read(&oldest).unwrap();
    assert_eq!(content[20], 5, "the header has a census");
    assert_eq!(json(&["backup", "verify", oldest.to_str().unwrap()])["keys"], KEYS.len() + 1);
}

#[test]
fn recover_removes_a_split_off_prefix_from_an_outdated_copy_of_the_parent_shard() {
    let mut cluster = alone(&["--shards", "1"]);
    let own = cluster.recipe(0).data_dir.clone();
    let [before, after] = ["before", "after"].map(|name| cluster.dir().join(name));
    set_all(&cluster, 0, "1");
    cluster.kill(&[0]);
    copy(&own, &before);
    cluster.restart(0);
    cluster.wait_until_ready();
    force(&cluster, "split --prefix f");
    until("the parent has ended the split", LONG, || {
        let log = cluster.log_text(0);
        if log.contains("the split has ended") { Ok(()) } else { Err(log) }
    });
    set_all(&cluster, 0, "2");
    cluster.kill(&[0]);
    copy(&own, &after);

    let whole = ["recover", "--data-dir", own.to_str().unwrap(), "--yes"];
    let parent = [&whole[..], &["--shard", "1"]].concat();
    copy(&before, &own);
    copy(&after.join("shards/1"), &own.join("shards/1"));
    assert!(refused(&whole).contains("shard 2: "));
    assert!(refused(&parent).contains("root group is outdated"));
    for (root, recover) in [(&before, &whole[..]), (&after, &whole[..]), (&after, &parent[..])] {
        copy(root, &own);
        copy(&before.join("shards/1"), &own.join("shards/1"));
        copy(&after.join("shards/2"), &own.join("shards/2"));
        done(recover);
        cluster.restart(0);
        cluster.wait_until_ready();
        assert_eq!(values(&cluster, 0), ["1", "1", "2", "1"]);
        // This also checks the shards' ownership versions, because a shard refuses DBSIZE unless
        // its version equals the version in the shard map.
        assert_eq!(cluster.ask::<usize>(0, &["DBSIZE"]), KEYS.len());
        cluster.kill(&[0]);
    }
}

#[test]
fn imports_and_an_export_reach_every_namespace() {
    let source = Cluster::of(1);
    tell(&source, "SET a 1; SADD set x; SET q:1 1; SELECT 3; MSET a 1 b 2; SADD c x; SADD d x");
    add(&source, "RPUSH q:large", 4500, |n| n.to_string());
    let cluster = Cluster::of(1);
    // This prefix also matches the import's temporary keys, whose names usually start with
    // `quorate-import:`.
    force(&cluster, "split --prefix q");
    force(&cluster, "grow 2 --database 3");
    assert_eq!(import(&cluster, &[&backup(&source, "all", &[]), "--missing"])["restored"], 8);
    assert_equal(&[source.addr(0)], cluster.addr(0));

    let rdb = cluster.dir().join("all.rdb").display().to_string();
    assert_eq!(json(&["export", &rdb, "--addr", cluster.addr(0)])["keys"], 8);
    cluster.tell(0, &["FLUSHALL"]);
    ImportProcess::start(&cluster, &[&rdb]).succeeds();
    assert_equal(&[source.addr(0)], cluster.addr(0));
}
