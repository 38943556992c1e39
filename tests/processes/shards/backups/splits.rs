//! Tests backups, the log archive and disaster recovery in clusters whose shards have split, and
//! whose nodes hold only some of the shards.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_backup::archive::exact_time;
use serde_json::Value;

use super::{KEYS, log, not_restored, set_all, values, wait_until_archived};
use crate::cluster::{Cluster, JoinMode, ON_DISK};
use crate::patience::{LONG, until};
use crate::quorate::{done, json, refused, run};
use crate::schedule::{names, restored, shown};
use crate::shards::machines::alone;
use crate::shards::{shards, three_machines, wait_for_members};

/// Runs a `quorate shard` operation, and waits for it to finish.
#[track_caller]
pub(super) fn order(cluster: &Cluster, words: &[&str]) {
    // A node that has just started may not yet know its free capacity.
    until("the order is accepted", LONG, || {
        let ended = run(&[&["shard"], words, &["--addr", cluster.addr(0)]].concat());
        assert!(ended.code == Some(0) || ended.err.contains("Nothing was changed"), "{ended:?}");
        if ended.code == Some(0) { Ok(()) } else { Err(ended.err) }
    });
}

pub(super) fn count(cluster: &Cluster) -> usize {
    shards(cluster, 0).map_or(0, |shards| shards.len())
}

/// Asserts that each key has `value`, and is in one shard only.
#[track_caller]
pub(super) fn assert_has(cluster: &Cluster, node: usize, value: &str) {
    assert_eq!(values(cluster, node), [value; 4]);
    assert_eq!(cluster.ask::<Vec<String>>(node, &["KEYS", "*"]).len(), KEYS.len());
}

/// Writes `value` to all keys, and returns a restore time that includes these writes but no later
/// ones.
#[track_caller]
pub(super) fn archived(cluster: &Cluster, value: &str) -> String {
    set_all(cluster, 0, value);
    let time = exact_time(quorate::env::real::env().clock.wall_ms());
    wait_until_archived(cluster, 0);
    time
}

pub(super) fn with_archive(place: &str) -> [&str; 6] {
    ["--backup-to", place, "--backup-every", "999999d", "--archive-every", "1s"]
}

#[test]
fn a_backup_from_before_the_first_split_and_the_archive_restore_any_later_time() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let mut cluster = Cluster::with_flags(1, &with_archive(place));
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    let plain = archived(&cluster, "1");
    order(&cluster, &["grow", "3", "--force"]);
    let grown = archived(&cluster, "2");
    order(&cluster, &["split", "--key", "foo"]);
    set_all(&cluster, 0, "3");
    wait_until_archived(&cluster, 0);
    cluster.tell(0, &["FLUSHALL"]);
    archived(&cluster, "4");
    let later = cluster.dir().join("later/").display().to_string();
    let made = json(&["backup", "create", &later, "--addr", cluster.addr(0)]);
    cluster.kill(&[0]);

    // An entry from before a split must be listed only for the parent shard.
    assert_eq!(log(&[place], &["--key", "foo", "--command", "set"]).len(), 4);
    let [flush, _] = &log(&[place], &["--command", "flushall"])[0];
    let spans = json(&["backup", "list", place])["spans"].take();
    assert!(
        spans[1].is_null() && exact_time(spans[0]["to_ms"].as_u64().unwrap()) > grown,
        "{spans}"
    );
    for (target, engine, value, shards) in [
        (["--until", &plain], &[][..], "1", 0),
        (["--until", &grown], ON_DISK, "2", 3),
        (["--before", flush], &[], "3", 4),
    ] {
        let new = restored(&[&[place], &target[..]].concat(), engine);
        assert_has(&new, 0, value);
        assert_eq!(count(&new), shards, "{target:?}");
    }
    let file = Path::new(made["file"].as_str().unwrap());
    fs::copy(file, dir.path().join(file.file_name().unwrap())).unwrap();
    let verified = json(&["backup", "verify", place, "--replay"]);
    let is_replayed = |shard: &Value| shard["entries"].as_u64() > Some(0) && shard["backups"] == 1;
    assert!(verified["shards"].as_array().unwrap().iter().all(is_replayed), "{verified}");

    let new = restored(&[place, "--until", "end"], &[]);
    order(&new, &["grow", "5"]);
    assert_has(&new, 0, "4");
    let of_root = format!("archive-{}-", verified["cluster"].as_str().unwrap());
    let last = names(dir.path()).into_iter().filter(|name| name.starts_with(&of_root));
    last.for_each(|name| fs::remove_file(dir.path().join(name)).unwrap());
    assert!(not_restored(&[place, "--until", &grown]).contains("the root: "));
}

#[test]
fn backups_taken_during_splits_contain_each_key_once() {
    let cluster = Cluster::of(1);
    let (file, addr) = (cluster.dir().join("now.qbk").display().to_string(), cluster.addr(0));
    set_all(&cluster, 0, "v");
    order(&cluster, &["grow", "4", "--force", "--no-wait"]);
    let mut seen = Vec::new();
    until("a backup has four shards", 2 * LONG, || {
        fs::remove_file(&file).unwrap_or_default();
        let made = run(&["backup", "create", &file, "--addr", addr]);
        assert!(!made.err.contains("LOADING"), "{}", made.err);
        // The backup may fail if a slow node takes too long to finish a split.
        if made.code != Some(0) {
            return Err(made.err);
        }
        let verified = json(&["backup", "verify", &file]);
        assert_eq!(verified["keys"], KEYS.len(), "{verified}");
        if seen.is_empty() {
            let new = restored(&[&file], &[]);
            assert_has(&new, 0, "v");
        }
        seen.push(verified["shards"].clone());
        if verified["shards"] == 4 { Ok(()) } else { Err(format!("{seen:?}")) }
    });
}

pub(super) fn copy(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap_or_default();
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[test]
fn directories_from_before_and_after_a_split_are_recovered_together() {
    let mut cluster = alone(&["--shards", "1"]);
    let own = cluster.recipe(0).data_dir.clone();
    let [before, after] = ["before", "after"].map(|name| cluster.dir().join(name));
    set_all(&cluster, 0, "1");
    cluster.kill(&[0]);
    copy(&own, &before);
    cluster.restart(0);
    cluster.wait_until_ready();
    order(&cluster, &["split", "--key", "foo"]);
    set_all(&cluster, 0, "2");
    until("the parent has ended the split", LONG, || {
        let log = cluster.log_text(0);
        if log.contains("the split has ended") { Ok(()) } else { Err(log) }
    });
    set_all(&cluster, 0, "2");
    cluster.kill(&[0]);
    copy(&own, &after);

    let recover = ["recover", "--data-dir", own.to_str().unwrap(), "--yes"];
    copy(&before, &own);
    copy(&after.join("shards/1"), &own.join("shards/1"));
    assert!(refused(&recover).contains("shard 2: "));
    for root in [&before, &after] {
        copy(root, &own);
        copy(&before.join("shards/1"), &own.join("shards/1"));
        copy(&after.join("shards/2"), &own.join("shards/2"));
        done(&recover);
        cluster.restart(0);
        cluster.wait_until_ready();
        assert_eq!(values(&cluster, 0), ["1", "1", "2", "1"]);
        assert_eq!(cluster.ask::<usize>(0, &["DBSIZE"]), KEYS.len());
        cluster.kill(&[0]);
    }
}

/// Starts four nodes and four shards, so that each node stores only three of the shards.
fn spread(flags: &[&str]) -> Cluster {
    let mut cluster = three_machines(flags);
    set_all(&cluster, 0, "1");
    order(&cluster, &["balance"]);
    cluster.add(JoinMode::Join);
    until("each machine has three shards", 2 * LONG, || {
        let ended = run(&["shard", "balance", "--addr", cluster.addr(0)]);
        let all = Vec::from_iter((0..4).map(|node| names(&cluster.on_disk(node, "shards"))));
        if all.iter().all(|it| it.len() == 3) {
            Ok(())
        } else {
            Err(format!("{all:?} {}", ended.err))
        }
    });
    cluster
}

#[test]
fn no_machine_needs_all_shards_for_a_backup_an_export_the_archive_or_a_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let mut cluster = spread(&with_archive(place));
    // A shard move may have caused the first backup attempt to fail.
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    // Make each shard's part of the backup span several blocks.
    KEYS.iter().for_each(|key| cluster.tell(3, &["SETRANGE", key, "3000000", "v"]));
    let [file, rdb] = ["all.qbk", "all.rdb"].map(|it| cluster.dir().join(it).display().to_string());
    done(&["backup", "create", &file, "--addr", cluster.addr(3)]);
    assert_eq!(json(&["backup", "verify", &file])["keys"], KEYS.len());
    assert_eq!(json(&["export", &rdb, "--addr", cluster.addr(3)])["keys"], KEYS.len());
    let time = archived(&cluster, "2");
    wait_until_archived(&cluster, 3);
    cluster.kill(&[0, 1, 2, 3]);
    done(&["backup", "verify", place, "--replay"]);
    let new = restored(&[place, "--until", &time], &[]);
    assert_has(&new, 0, "2");
    wait_for_members(&new, "n1");

    let own = cluster.recipe(0).data_dir.display().to_string();
    let missing = json(&["recover", "--data-dir", &own, "--dry-run"])["survivor"]["missing"].take();
    let recover = ["recover", "--data-dir", &own, "--engine", "disk", "--yes"];
    assert!(missing[1].is_null() && refused(&recover).contains("its voters were n"), "{missing}");
    let shard = format!("shards/{}", missing[0]["shard"]);
    let of_shard = |node: usize| cluster.recipe(node).data_dir.join(&shard);
    // Only two of the shard's three voters are guaranteed to have each write, so copy the longest
    // log.
    let last = |node: &usize| {
        let dir = of_shard(*node).display().to_string();
        json(&["inspect", "log", "--data-dir", &dir])["last"].as_u64().unwrap()
    };
    copy(&of_shard((1..4).max_by_key(last).unwrap()), &of_shard(0));
    done(&recover);
    cluster.recipe_mut(0).set(&["--engine", "disk"]);
    cluster.restart(0);
    wait_for_members(&cluster, "n1");
    assert_has(&cluster, 0, "2");
}

#[test]
fn a_shard_that_has_lost_its_majority_is_recovered_while_the_others_keep_serving() {
    let mut cluster = spread(&[]);
    let has = |node: usize| names(&cluster.on_disk(node, "shards"));
    // The root group keeps two voters, and so does every shard that is stored on only one of the
    // lost nodes.
    let voters = cluster.status(0).unwrap().voters();
    let spare = (0..4).find(|node| !voters.contains(&format!("n{}", node + 1))).unwrap();
    let [one, other, lost] = Vec::from_iter((0..4).filter(|it| *it != spare)).try_into().unwrap();
    let is_lost = |shard: &String| has(lost).contains(shard) && has(spare).contains(shard);
    let work = [one, other].map(|node| (node, has(node).into_iter().find(is_lost).unwrap()));
    cluster.kill(&[lost, spare]);

    let recover = |cluster: &mut Cluster, (node, shard): &(usize, String)| {
        cluster.kill(&[*node]);
        let dir = cluster.recipe(*node).data_dir.display().to_string();
        let ended = run(&["recover", "--data-dir", &dir, "--shard", shard, "--yes"]);
        cluster.restart(*node);
        ended
    };
    assert!(recover(&mut cluster, &work[0]).err.contains("must have left the cluster"));
    for name in [spare, lost].map(|node| format!("n{}", node + 1)) {
        until("the machine is removed", 2 * LONG, || {
            let ended = run(&["member", "remove", &name, "--force", "--addr", cluster.addr(other)]);
            let is_known = |node| cluster.status(node).map(|it| it.member(&name).is_some());
            if is_known(one)? || is_known(other)? { Err(ended.err) } else { Ok(()) }
        });
    }
    for shard in &work {
        let ended = recover(&mut cluster, shard);
        assert_eq!(ended.code, Some(0), "{}", ended.err);
    }
    wait_for_members(&cluster, &format!("n{} n{}", one + 1, other + 1));
    assert_has(&cluster, other, "1");
    set_all(&cluster, one, "2");
}
