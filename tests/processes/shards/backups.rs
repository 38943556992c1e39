//! Tests backups, the log archive and disaster recovery in sharded clusters. With four shards, the
//! keys `b`, `bar`, `foo` and `a` belong to shards 1 to 4, respectively.

mod namespaces;
mod quotas;
mod splits;
mod undo;
mod unsharded;

use std::fs;
use std::path::Path;

use quorate_api::shards::ShardId;
use quorate_consensus::peers::ClusterId;
use quorate_node::shards::cluster_of_shard;
use serde_json::Value;

use super::{three_machines, wait_for_members, wait_until_equal};
use crate::client::Outcome;
use crate::cluster::{Cluster, ENGINES, JoinMode, ON_DISK};
use crate::http;
use crate::patience::{LONG, until};
use crate::quorate::{done, json, refused, run};
use crate::schedule::{contents, names, restored, shown};

const KEYS: [&str; 4] = ["b", "bar", "foo", "a"];

fn set_all(cluster: &Cluster, node: usize, value: &str) {
    KEYS.iter().for_each(|key| cluster.tell(node, &["SET", key, value]));
}

fn values(cluster: &Cluster, node: usize) -> [String; 4] {
    KEYS.map(|key| cluster.ask::<Option<String>>(node, &["GET", key]).unwrap_or_default())
}

/// Loads a function `version`, which returns `number`.
fn load_function(cluster: &Cluster, node: usize, number: u8) {
    let code = format!(
        "#!lua name=lib\nredis.register_function('version', function() return {number} end)"
    );
    cluster.tell(node, &["FUNCTION", "LOAD", "REPLACE", &code]);
}

#[track_caller]
fn wait_for_function(cluster: &Cluster, node: usize, number: u8) {
    until("every shard has the root's function", LONG, || {
        let found = KEYS.map(|key| cluster.ask::<u8>(node, &["FCALL", "version", "1", key]));
        if found == [number; 4] { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// Runs a restore that must fail and leave no files, and returns its error output.
#[track_caller]
fn not_restored(source: &[&str]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("new").display().to_string();
    let said =
        refused(&[&["backup", "restore", "--data-dir", &data, "--id", "n1"], source].concat());
    assert!(names(dir.path()).is_empty(), "{said}");
    said
}

/// Splits a backup file into its leading section and its parts.
fn parts(file: &[u8]) -> Vec<&[u8]> {
    let mut starts =
        Vec::from_iter((0..file.len()).filter(|at| file[*at..].starts_with(b"QUORBKUP")));
    starts.push(file.len());
    starts.windows(2).map(|pair| &file[pair[0]..pair[1]]).collect()
}

fn check_bad_backups(path: &Path, good: &[u8], later: &[u8]) {
    let ([start, root, one, two, three, four], later) =
        (parts(good).try_into().unwrap(), parts(later));
    let mut flipped = two.to_vec();
    flipped[two.len() / 2] ^= 1;
    for (bad, words) in [
        (&[start, root, one, two, three][..], "shard 4: the file ends early"),
        (&[start, root, one, &flipped, three, four], "shard 2: block"),
        (&[start, root, two, one, three, four], "shard 1: its section of the file belongs"),
        (&[start, root, one, two, later[4], four], "shard 3: its section of the file belongs"),
        (&[root], "shard map lists 4 shards"),
        (&[two], "only shard 2"),
    ] {
        fs::write(path, bad.concat()).unwrap();
        let path = path.to_str().unwrap();
        for said in [refused(&["backup", "verify", path]), not_restored(&[path])] {
            assert!(said.contains(words), "{said}");
        }
    }
}

#[test]
fn one_backup_file_restores_all_shards_into_a_cluster_that_new_nodes_can_join() {
    for (engine, other) in ENGINES.into_iter().zip([ON_DISK, &[]]) {
        let mut old = Cluster::empty(engine);
        old.add_with_flags(JoinMode::Bootstrap, &["--shards", "4"]);
        wait_for_members(&old, "n1");
        set_all(&old, 0, "v");
        // Make this shard's part of the backup span several blocks.
        old.tell(0, &["SETRANGE", "foo", "1500000", "v"]);
        old.tell(0, &["VKV.PUT", "versioned", "v"]);
        old.tell(0, &["ACL", "SETUSER", "ann", "on", ">secret", "+get", "~*"]);
        load_function(&old, 0, 1);
        let (place, expected) = (format!("{}/backups/", old.dir().display()), contents(&old, 0));
        let made = json(&["backup", "create", &place, "--addr", old.addr(0)]);
        let file = made["file"].as_str().unwrap();
        assert!(file.ends_with("-4shards.manual.qbk") && made["shards"] == 4, "{made}");
        let listed = json(&["backup", "list", &place])["backups"][0].take();
        assert!(listed["keys"] == 4 && listed["versioned_keys"] == 1, "{listed}");
        assert_eq!(json(&["backup", "verify", &place])["keys"], 4);
        set_all(&old, 0, "later");
        if engine != ON_DISK {
            let later = http::get(old.addr(0), "/v1/backup").unwrap().body;
            check_bad_backups(&old.dir().join("bad"), &fs::read(file).unwrap(), &later);
        }

        let mut new = restored(&[&place], other);
        let second = new.add(JoinMode::Join);
        wait_for_members(&new, "n1 n2");
        wait_until_equal(&new);
        assert!(contents(&new, second) == expected);
        assert!(new.ask::<Vec<String>>(second, &["ACL", "USERS"]).contains(&"ann".to_owned()));
        assert!(
            format!("{:?}", new.ask::<redis::Value>(0, &["VKV.RANGE", "versioned"]))
                .contains("versioned")
        );
        wait_for_function(&new, second, 1);
        load_function(&new, second, 2);
        wait_for_function(&new, 0, 2);
    }
}

/// Waits until all writes made before this call are restorable in every shard.
#[track_caller]
pub(crate) fn wait_until_archived(cluster: &Cluster, node: usize) {
    let now_ms = quorate::env::real::env().clock.wall_ms();
    until("a later write is archived", 2 * LONG, || {
        cluster.tell(node, &["PERSIST", "b"]);
        let mut status =
            http::get(cluster.addr(node), "/v1/node").map_err(|it| it.to_string())?.json();
        let archive = status["backup"]["archive"].take();
        let is_there = archive["restorable"]["to_ms"].as_u64() > Some(now_ms);
        if is_there { Ok(()) } else { Err(archive.to_string()) }
    });
}

/// The entries and the times that `backup log` shows.
fn log(source: &[&str], filter: &[&str]) -> Vec<[String; 2]> {
    let out = done(&[&["backup", "log"], source, filter].concat());
    let words = |line: &str| Vec::from_iter(line.split("  ").take(2).map(str::to_owned));
    out.lines().map(|line| words(line).try_into().unwrap()).collect()
}

/// Asserts that a restore fails, instead of silently stopping early, if a shard's archive file or
/// the `.ends` file is missing.
fn check_missing_files(place: &Path, source: &[&str], time: &str) {
    let verified = json(&[&["backup", "verify", "--replay"], source].concat());
    let (root, shard) = (verified["cluster"].as_str().unwrap(), &verified["shards"][2]);
    let last = format!("-{:020}-", shard["to_index"].as_u64().unwrap());
    let is_of_shard = |name: &&String| name.contains(&last) && name.ends_with(".qar");
    let all = names(place);
    let (ends, aside) = (place.join(format!("archive-{root}.ends")), place.join("aside"));
    let end = [source, &["--until", "end"]].concat();
    // Another shard may have a file that ends with the same index.
    let is_reported = |name: &String| {
        fs::rename(place.join(name), &aside).unwrap();
        let verified = run(&[&["backup", "verify", "--replay"], source].concat());
        let is_reported = verified.code == Some(1) && verified.err.contains(" of shard 3");
        assert!(!is_reported || not_restored(&end).contains("shard 3: "));
        if is_reported {
            let searched = run(&[&["backup", "log"], source].concat());
            assert!(
                searched.code == Some(1) && searched.err.contains("entries 3:"),
                "{searched:?}"
            );
        }
        fs::rename(&aside, place.join(name)).unwrap();
        is_reported
    };
    assert!(all.iter().filter(is_of_shard).any(is_reported), "{verified}: {all:?}");
    fs::remove_file(&ends).unwrap();
    let said = not_restored(&[source, &["--until", time]].concat());
    assert!(said.contains("the root: ") && said.contains(".ends does not show"), "{said}");
}

#[test]
fn a_flush_and_a_deletion_are_undone_in_all_shards_although_most_of_them_are_idle() {
    let dir = tempfile::tempdir().unwrap();
    let (place, key) = (dir.path().join("place"), dir.path().join("key"));
    let source = [place.to_str().unwrap(), "--backup-key-file", key.to_str().unwrap()];
    done(&["backup", "keygen", source[2]]);
    let every = ["--backup-every", "999999d", "--archive-every", "1s"];
    let mut cluster = three_machines(&[&["--backup-to"], &source[..], &every].concat());
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    load_function(&cluster, 0, 1);
    set_all(&cluster, 0, "1");
    wait_until_archived(&cluster, 0);
    cluster.kill(&[0]);
    set_all(&cluster, 1, "2");
    cluster.tell(1, &["DEL", "foo"]);
    // Entries of the same millisecond have no order.
    wait_until_archived(&cluster, 1);
    set_all(&cluster, 1, "3");
    cluster.tell(1, &["FLUSHALL"]);
    wait_until_archived(&cluster, 1);
    cluster.tell(1, &["SET", "a", "later"]);
    wait_until_archived(&cluster, 1);
    cluster.kill(&[1, 2]);

    let flushes = log(&source, &["--since", "1h", "--command", "flushall"]);
    let deletion = &log(&source, &["--key", "foo", "--command", "del"])[0];
    assert!(flushes.len() >= 4 && flushes.is_sorted_by_key(|[_, time]| time), "{flushes:?}");
    assert!(deletion[0].starts_with("3:"), "{deletion:?}");
    // There is one entry per shard. More than four mean that a flush with an unknown outcome was
    // retried.
    let flush = if flushes.len() == 4 { &flushes[3] } else { &flushes[0] };
    for (target, engine, expected) in [
        (["--before", &flush[0]], ON_DISK, ["3", "3", "3", "3"]),
        (["--before", &deletion[0]], &[], ["2", "2", "2", "2"]),
        (["--until", &deletion[1]], &[], ["2", "2", "", "2"]),
        (["--until", "end"], ON_DISK, ["", "", "", "later"]),
    ] {
        let new = restored(&[&source[..], &target].concat(), engine);
        assert_eq!(values(&new, 0), expected, "{target:?}");
        wait_for_function(&new, 0, 1);
    }
    let plain = Cluster::of(1);
    let import = [
        &["import", "--addr", plain.addr(0), "--spool-dir", plain.dir().to_str().unwrap()],
        &source[..],
    ];
    for (flags, expected) in [
        (&["--until", &deletion[1], "--merge", "--match", "b*,foo"][..], ["2", "2", "", ""]),
        (&["--before", &flush[0], "--missing"], ["2", "2", "3", "3"]),
    ] {
        done(&[&import.concat(), flags].concat());
        assert_eq!(values(&plain, 0), expected, "{flags:?}");
    }
    for (target, words) in [
        (["--before", &deletion[0][2..]], "each shard has its own log"),
        (["--before", "5:9"], "there is no shard 5"),
        (["--before", "1:999999"], "no entry 999999 of shard 1"),
        (["--until", "2099-01-01T00:00Z"], "nearest possible target is the time '"),
    ] {
        let said = not_restored(&[&source[..], &target].concat());
        assert!(said.contains(words), "{said}");
    }
    let spans = json(&[&["backup", "list"], &source[..]].concat())["spans"].take();
    assert!(spans[0]["to_ms"].is_u64() && spans[1].is_null(), "{spans}");
    check_missing_files(&place, &source, &flush[1]);
}

#[test]
fn every_shard_is_restorable_to_its_last_write_after_retention_and_a_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let every = ["--backup-every", "2s", "--backup-keep", "2", "--archive-every", "1s"];
    let mut cluster =
        Cluster::empty(&[&["--shards", "4", "--backup-to", place], &every[..]].concat());
    cluster.add(JoinMode::Bootstrap);
    wait_for_members(&cluster, "n1");
    set_all(&cluster, 0, "1");
    wait_until_archived(&cluster, 0);
    let first = Vec::from_iter(names(dir.path()).into_iter().filter(|it| it.ends_with(".qar")));
    until("the first files of the shards are removed", 2 * LONG, || {
        set_all(&cluster, 0, "2");
        let left = Vec::from_iter(first.iter().filter(|name| dir.path().join(name).exists()));
        // The root group is idle, so its last archive file remains.
        if left.len() <= 1 { Ok(()) } else { Err(format!("{left:?}")) }
    });
    set_all(&cluster, 0, "3");
    assert!(cluster.terminate(0).success());
    let verified = json(&["backup", "verify", place, "--replay"]);
    let oldest = json(&["backup", "list", place])["backups"].as_array().unwrap().len();
    let has_all = |shard: &Value| shard["backups"] == oldest;
    assert!(verified["shards"].as_array().unwrap().iter().all(has_all), "{verified}");
    assert_eq!(values(&restored(&[place, "--until", "end"], &[]), 0), ["3"; 4]);
    let data = cluster.dir().join("totals");
    let node = ["--data-dir", data.to_str().unwrap(), "--id", "n1"];
    let totals = json(&[&["backup", "restore", place, "--until", "end"][..], &node].concat());
    let shards = totals["shards"].as_array().unwrap();
    let replayed: u64 = shards.iter().map(|it| it["replayed"].as_u64().unwrap()).sum();
    assert!(totals["replayed"].as_u64() >= Some(replayed), "{totals}");
    let last_write_ms = shards.iter().filter_map(|it| it["last_write_ms"].as_u64()).max();
    assert!(totals["last_write_ms"].as_u64() >= last_write_ms, "{totals}");
}

#[test]
fn replay_tolerates_wrong_backup_times_and_restore_reports_a_shard_missing_a_flush() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let every = ["--backup-every", "999999d", "--archive-every", "1s"];
    let mut cluster =
        Cluster::empty(&[&["--shards", "4", "--backup-to", place], &every[..]].concat());
    cluster.add(JoinMode::Bootstrap);
    wait_for_members(&cluster, "n1");
    wait_until_archived(&cluster, 0);
    let [first, _] = ["1", "2"].map(|value| {
        set_all(&cluster, 0, value);
        json(&["backup", "create", place, "--addr", cluster.addr(0)])["file"].take()
    });
    cluster.tell(0, &["FLUSHALL"]);
    wait_until_archived(&cluster, 0);
    cluster.kill(&[0]);

    // The root group is idle, so only the times in their file names order the two backups.
    let first = Path::new(first.as_str().unwrap());
    let mut words = Vec::from_iter(first.file_name().unwrap().to_str().unwrap().split('-'));
    words[2] = "20990101T000000Z";
    fs::rename(first, dir.path().join(words.join("-"))).unwrap();
    let verified = json(&["backup", "verify", place, "--replay"]);

    let root = ClusterId(u64::from_str_radix(verified["cluster"].as_str().unwrap(), 16).unwrap());
    let of_shard = format!("archive-{}-", cluster_of_shard(root, ShardId(4)));
    let is_lost = |name: &String| name.starts_with(&of_shard) && name.ends_with(".qar");
    let lost = names(dir.path()).into_iter().filter(is_lost);
    lost.for_each(|name| fs::remove_file(dir.path().join(name)).unwrap());
    let listed = run(&["backup", "log", place, "--command", "flushall"]);
    assert!(listed.code == Some(1) && listed.err.contains("are missing"), "{listed:?}");
    let flush = listed.out.split(' ').next().unwrap();
    let said = not_restored(&[place, "--before", flush]);
    assert!(said.contains("shard 4 has no matching command within 10 s"), "{said}");
}

#[test]
fn recover_with_a_newer_shard_copy_gives_it_the_lua_functions_of_the_root_group() {
    for engine in ENGINES {
        let mut cluster = three_machines(engine);
        load_function(&cluster, 0, 1);
        set_all(&cluster, 0, "1");
        wait_until_equal(&cluster);
        cluster.wait_until_equal();
        cluster.kill(&[0]);
        load_function(&cluster, 1, 2);
        set_all(&cluster, 1, "2");
        cluster.kill(&[1, 2]);

        let [own, other] = [0, 1].map(|node| cluster.recipe(node).data_dir.clone());
        let (dir, shard) = (own.to_str().unwrap(), own.join("shards/3"));
        let recover = ["recover", "--data-dir", dir, "--yes"];
        let said = refused(&["recover", "--data-dir", shard.to_str().unwrap(), "--yes"]);
        assert!(said.contains("is recovered with its root"), "{said}");
        for (from, words) in
            [(None, "is not the data directory"), (Some("shards/2"), "belongs to another shard")]
        {
            fs::remove_dir_all(&shard).unwrap_or_default();
            from.iter().for_each(|from| fs::rename(other.join(from), &shard).unwrap());
            let said = refused(&recover);
            assert!(said.contains("shard 3: ") && said.contains(words), "{said}");
        }
        fs::remove_dir_all(&shard).unwrap();
        fs::rename(other.join("shards/3"), &shard).unwrap();
        let found = json(&["recover", "--data-dir", dir, "--dry-run"])["survivor"]["shards"].take();
        assert!(
            found[2]["id"] == "n2" && found[3]["id"] == "n1" && found[2]["keys"] == 1,
            "{found}"
        );
        let state = json(&["inspect", "engine", "--data-dir", dir, "--shard", "3"]);
        assert!(state["owner"]["shard"] == 3 && state["databases"][0]["keys"] == 1, "{state}");
        assert!(done(&["inspect", "log", "--data-dir", dir]).contains("--shard shows shards 1-4"));
        assert!(
            refused(&["inspect", "log", "--data-dir", dir, "--shard", "5"]).contains("no shard 5")
        );
        assert!(done(&recover).contains("SHARD  FROM"));

        cluster.restart(0);
        assert_eq!(values(&cluster, 0), ["1", "1", "2", "1"]);
        wait_for_function(&cluster, 0, 1);
        fs::remove_dir_all(&other).unwrap();
        cluster.restart(1);
        wait_for_members(&cluster, "n1 n2");
        wait_until_equal(&cluster);
    }
}

#[test]
fn after_a_take_over_the_old_nodes_reject_shard_writes_and_exit() {
    let mut cluster = Cluster::empty(&[]);
    cluster.add_with_flags(JoinMode::Bootstrap, &["--shards", "4"]);
    cluster.add(JoinMode::Join);
    let flags = ["--learner", "--zone", "far"].map(str::to_owned);
    let standby = cluster.add_as(JoinMode::Join, |recipe| recipe.flags.extend(flags));
    wait_for_members(&cluster, "n1 n2 (n3)");
    set_all(&cluster, 0, "1");
    // Shards report their state periodically, so equal reports can all predate the writes.
    assert_eq!(values(&cluster, standby), ["1"; 4]);
    wait_until_equal(&cluster);
    cluster.kill(&[0, 1, standby]);
    let dir = cluster.recipe(standby).data_dir.display().to_string();
    done(&["recover", "--data-dir", &dir, "--take-over", "--yes"]);
    cluster.restart(standby);
    assert_eq!(values(&cluster, standby), ["1"; 4]);

    (0..2).for_each(|node| cluster.restart(node));
    cluster.wait_for_log(0, "was taken over");
    until("its shards serve nobody", LONG, || match cluster.try_once(0, &["SET", "foo", "2"]).0 {
        Outcome::Done(_) => Err("one takes a write".to_owned()),
        _ => Ok(()),
    });
    for node in 0..2 {
        assert_eq!(cluster.wait_for_end(node, LONG).code(), Some(3));
    }
    set_all(&cluster, standby, "3");
    assert_eq!(values(&cluster, standby), ["3"; 4]);
}
