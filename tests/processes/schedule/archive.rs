//! Tests point-in-time recovery: finding an accidental write in the log archive and restoring the
//! state before that write.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::s3::{PREFIX, Proxy, Server};
use super::{contents, names, next_backup, restored, shown};
use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES, JoinMode, ON_DISK};
use crate::patience::{LONG, until};
use crate::writer::WriteLoad;
use crate::{http, quorate};

/// Flags for one backup at startup and one archive file per second.
pub(super) fn flags(place: &str) -> [&str; 6] {
    ["--backup-to", place, "--backup-every", "999999d", "--archive-every", "1s"]
}

/// Waits until all writes made before this call are restorable. Returns the archive's status.
#[track_caller]
pub(super) fn archived(cluster: &Cluster, node: usize) -> Value {
    cluster.tell(node, &["DEL", "no such key"]);
    let applied = Some(cluster.status(node).unwrap().number("/applied"));
    let has_all = |it: &Value| {
        it["archive"]["index"].as_u64() >= applied && it["archive"]["restorable"].is_object()
    };
    shown(cluster, node, "it is archived", has_all)["archive"].take()
}

/// The lines of `backup log`, each as its index, its time and its writes.
#[track_caller]
pub(super) fn log(source: &[&str], filter: &[&str]) -> Vec<[String; 3]> {
    let out = quorate::done(&[&["backup", "log"], source, filter].concat());
    let parts = |line: &str| Vec::from_iter(line.splitn(3, "  ").map(str::to_owned)).try_into();
    out.lines().map(|line| parts(line).unwrap()).collect()
}

#[track_caller]
fn writes(place: &str, filter: &[&str]) -> Vec<String> {
    log(&[place], filter).into_iter().map(|[.., writes]| writes).collect()
}

/// Runs a restore that must fail and leave no files, and returns its error output.
#[track_caller]
fn refused(place: &str, target: &[&str]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("new").display().to_string();
    let restore =
        ["backup", "restore", place, "--data-dir", &data, "--id", "n1", "--engine", "disk"];
    let said = quorate::refused(&[&restore, target].concat());
    assert!(names(dir.path()).is_empty(), "{said}: {:?}", names(dir.path()));
    said
}

fn uploader(archive: &Value) -> usize {
    archive["by"].as_str().unwrap().trim_start_matches('n').parse::<usize>().unwrap() - 1
}

/// Flushes a cluster under load whose uploader was killed, and restores it into the `other` engine.
fn undo_a_flush(
    cluster: &mut Cluster,
    source: &[&str],
    other: &[&str],
    kill: impl Fn(&mut Cluster, usize),
) {
    let load = WriteLoad::start(cluster, 2);
    load.go_on(30);
    let leader = cluster.leader();
    archived(cluster, leader);
    let first = uploader(&archived(cluster, leader));
    assert_ne!(first, leader, "a follower uploads");
    kill(cluster, first);
    load.go_on(30);
    assert_ne!(uploader(&archived(cluster, cluster.leader())), first);
    cluster.restart(first);
    let (ledger, leader) = (load.stop(), cluster.leader());
    let expected = contents(cluster, leader);
    cluster.tell(leader, &["FLUSHALL"]);
    cluster.tell(leader, &["SET", "later", "v"]);
    let end = archived(cluster, leader)["index"].as_u64().unwrap();
    cluster.kill(&cluster.running());

    let found = log(source, &["--since", "1h", "--command", "flushall"]);
    let [[index, _, flush]] = &found[..] else { panic!("{found:?}") };
    assert_eq!(flush, "db 0  FLUSHALL");
    let new = restored(&[source, &["--before", index]].concat(), other);
    assert!(contents(&new, 0) == expected && ledger.missing(&new, 0) == 0);
    assert!(new.status(0).unwrap().number("/applied") >= end + (1 << 30));
    let verified = quorate::json(&[&["backup", "verify", "--replay"], source].concat());
    assert!(verified["to_index"].as_u64() >= Some(end), "{verified}");
}

#[test]
fn a_restore_into_the_other_engine_undoes_a_flush_after_the_uploader_was_killed() {
    for (engine, other) in ENGINES.into_iter().zip([ON_DISK, &[]]) {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().to_str().unwrap();
        let mut cluster = Cluster::with_stable_leader(3, &[&flags(place), engine].concat());
        undo_a_flush(&mut cluster, &[place], other, |cluster, node| cluster.kill(&[node]));
    }
}

#[test]
fn a_restore_from_s3_undoes_a_flush_although_the_uploader_was_killed_mid_upload() {
    let Some(server) = Server::start(&[]) else { return };
    let (proxy, credentials) = (Proxy::to(&server, "never"), server.credentials());
    let s3 = ["--s3-endpoint", &proxy.endpoint, "--s3-credentials-file", &credentials];
    let mut cluster = Cluster::empty(&[&s3[..], &flags(PREFIX)].concat());
    cluster.add(JoinMode::Bootstrap);
    cluster.add_with_flags(JoinMode::Join, ON_DISK);
    cluster.add(JoinMode::Join);
    cluster.wait_for_voters(3);
    undo_a_flush(&mut cluster, &[&[PREFIX], &s3[..]].concat(), ON_DISK, |cluster, node| {
        // Hold the request that copies an uploaded file to its final name.
        proxy.hold(".qar?");
        until("an upload stalls before its file has a name", LONG, || {
            let names = names(&server.objects());
            let has_file = names.iter().any(|name| name.ends_with(".partial"));
            proxy.held().filter(|_| has_file).ok_or(format!("{names:?}"))
        });
        cluster.kill(&[node]);
        proxy.let_go();
    });
}

#[test]
fn backup_log_lists_archived_writes_of_every_protocol_and_shows_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let cluster = Cluster::with_flags(1, &flags(place));
    let request =
        |line, body: &str| http::request(cluster.addr(0), line, &[], body.as_bytes()).unwrap();
    // Wait for the first backup, because archive files from before it are removed.
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    cluster.tell(0, &["ACL", "SETUSER", "ann", "on", ">hunter2"]);
    cluster.tell(0, &["SET", "user:\x1b[2J", "hunter2"]);
    request("PUT /v1/kv/user:1", "hunter2");
    request("DELETE /v1/kv/user:1", "");
    // The keys are `a/`, `a0` and `b`.
    request("POST /v3/kv/deleterange", r#"{"key": "YS8=", "range_end": "YTA="}"#);
    request("POST /v3/kv/txn", r#"{"success": [{"request_delete_range": {"key": "Yg=="}}]}"#);
    cluster.tell(0, &["EVAL", "return redis.call('FLUSHALL')", "0"]);
    let mut connection = connect(cluster.addr(0)).unwrap();
    redis::pipe().atomic().cmd("SELECT").arg(2).cmd("flushall").exec(&mut connection).unwrap();
    archived(&cluster, 0);

    let flushes = ["db 0  FLUSHALL (in a script)", "db 2  FLUSHALL (in MULTI)"];
    assert_eq!(writes(place, &["--command", "FlushAll,flushdb"]), flushes);
    let deletes = ["db 0  KV.DELETE user:1", "VKV.DEL a/ TO a0", "VKV.DEL b (in VKV.TXN)"];
    assert_eq!(writes(place, &["--command", "del"])[..3], deletes);
    assert_eq!(writes(place, &["--key", "a/pods/*"]), [deletes[1], flushes[0], flushes[1]]);
    let sets = [r#"db 0  SET "user:\x1b[2J""#, "db 0  KV.PUT user:1"];
    assert_eq!(writes(place, &["--key", "user:*", "--command", "set"]), sets);
    assert_eq!(writes(place, &["--command", "acl"]), ["db 0  ACL.PUT ann"]);
    let all = quorate::run(&["backup", "log", place, "--output", "json"]);
    assert!(
        all.err.contains("The archive ends with entry") && !all.out.contains("hunter"),
        "{all:?}"
    );
    assert!(
        all.out.lines().all(|line| serde_json::from_str::<Value>(line).unwrap()["index"].is_u64())
    );
    let [_, at, _] = &log(&[place], &["--command", "flushall"])[0];
    assert_eq!(writes(place, &["--since", at, "--key", "user:*"])[..], flushes);
    let none = quorate::run(&["backup", "log", place, "--since", at, "--command", "lpush"]);
    assert!(none.out.is_empty() && none.err.contains(&format!("of {at}. The archive")), "{none:?}");
    for name in ["flushal", "sort"] {
        let ended = quorate::run(&["backup", "log", place, "--command", name]);
        assert!(ended.code == Some(2) && ended.err.contains("no write is logged as"), "{ended:?}");
    }
    let plain = quorate::run(&[
        "import",
        place,
        "--check",
        "--spool-dir",
        place,
        "--addr",
        cluster.addr(0),
    ]);
    assert!(plain.code == Some(1) && plain.err.contains("Choose a state"), "{plain:?}");
}

/// Checks how a corrupt, missing or foreign archive `file` is reported. `before` is a restore
/// target that needs the file.
fn check_bad_files(place: &str, file: &Path, before: &str) {
    let (name, good) = (file.to_str().unwrap(), fs::read(file).unwrap());
    let mut flipped = good.clone();
    flipped[good.len() - 40] ^= 1;
    let others = names(Path::new(place));
    let other = |suffix| others.iter().find(|it| it.ends_with(suffix) && !name.ends_with(*it));
    let other = |suffix| fs::read(Path::new(place).join(other(suffix).unwrap())).unwrap();
    for (bytes, words) in [
        (flipped, "the file is damaged"),
        (good[..good.len() - 1].to_vec(), "it ends early"),
        (b"PK something else".to_vec(), "not a log archive file"),
        (other(".qbk"), "not a log archive file"),
        (other(".qar"), "does not match its name"),
    ] {
        fs::write(file, bytes).unwrap();
        let verified = quorate::refused(&["backup", "verify", place, "--replay"]);
        for said in [refused(place, &["--before", before]), verified] {
            assert!(said.contains(name) && said.contains(words), "{said}");
        }
    }
    fs::remove_file(file).unwrap();
    for target in [["--before", before], ["--until", "end"]] {
        let said = refused(place, &target);
        assert!(
            said.contains("missing the archive file after") && said.contains("before entry"),
            "{said}"
        );
    }
    assert!(
        quorate::refused(&["backup", "verify", place, "--replay"])
            .contains("missing the archive files")
    );
    let searched = quorate::run(&["backup", "log", place]);
    assert!(searched.code == Some(1) && searched.err.contains("are missing"), "{searched:?}");
    assert!(searched.out.lines().any(|line| line.starts_with(before)), "{searched:?}");
    fs::write(file, good).unwrap();
}

#[test]
fn restore_rejects_a_bad_archive_file_or_a_target_outside_the_archive() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let mut cluster = Cluster::with_flags(1, &flags(place));
    for value in ["1", "2", "3"] {
        archived(&cluster, 0);
        cluster.tell(0, &["SET", "k", value]);
    }
    // The last write is archived only because the node is shut down.
    assert_eq!(cluster.terminate(0).code(), Some(0));
    let sets = log(&[place], &["--key", "k"]);
    let [_, [second, at, _], [third, ..]] = &sets[..] else { panic!("{sets:?}") };
    let span = quorate::json(&["backup", "list", place])["spans"][0].take();
    let end = span["to_index"].as_u64().unwrap();
    assert_eq!(end.to_string(), *third);
    assert!(quorate::done(&["backup", "list", place]).contains("RESTORABLE FROM"));

    let nearest = format!("nearest possible target is before entry {} (", end + 1);
    for target in [["--before", &(end + 2).to_string()], ["--until", "2999-01-01T00:00Z"]] {
        let said = refused(place, &target);
        assert!(said.contains("before the target") && said.contains(&nearest), "{said}");
        assert!(said.contains("An idle cluster adds no files"), "{said}");
    }
    let first = format!("before entry {} (", span["from_index"].as_u64().unwrap() + 1);
    assert!(refused(place, &["--until", "2001-01-01T00:00Z"]).contains(&first));
    let last_of = |name: &str| name.split('-').nth(2)?.parse::<u64>().ok();
    let file = names(dir.path()).into_iter().find(|it| last_of(it) >= second.parse().ok());
    check_bad_files(place, &dir.path().join(file.unwrap()), third);

    let get = |new: &Cluster| new.ask::<String>(0, &["GET", "k"]);
    assert_eq!(get(&restored(&[place, "--until", at], &[])), "2");
    assert_eq!(get(&restored(&[place], &[])), "3", "a location includes its archive");

    // The restored cluster archives to the same location, and a second restore must start at a
    // higher index than that cluster has reached.
    let new = restored(
        &[place, "--until", "end"],
        &[&["--engine", "memory"], &flags(place)[..]].concat(),
    );
    assert_eq!(get(&new), "3");
    let new_end = archived(&new, 0)["index"].as_u64().unwrap();
    assert!(refused(place, &["--before", third]).contains("several clusters"));
    let data = cluster.dir().join("again").display().to_string();
    let old = ["--cluster", span["cluster"].as_str().unwrap(), "--before", third];
    let restore =
        [&["backup", "restore", place, "--data-dir", &data, "--id", "n1"], &old[..]].concat();
    let said = quorate::done(&restore);
    let index = said.lines().find_map(|line| line.strip_prefix("new index")?.trim().parse().ok());
    assert!(index >= Some(new_end + (1 << 30)) && said.contains("revoked passwords"), "{said}");
}

#[test]
fn a_missing_last_archive_file_is_detected_and_restore_reports_its_recovery_point() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let mut cluster = Cluster::with_flags(1, &flags(place));
    archived(&cluster, 0);
    let early = archived(&cluster, 0)["restorable"]["to_ms"].take();
    let kept = names(dir.path());
    cluster.tell(0, &["SET", "payment", "1"]);
    let is_new = |name: &String| name.ends_with(".qar") && !kept.contains(name);
    let last = until("the write is uploaded", LONG, || {
        names(dir.path()).into_iter().find(is_new).ok_or_else(|| "no new file".to_owned())
    });
    cluster.kill(&[0]);
    fs::remove_file(dir.path().join(last)).unwrap();

    assert!(quorate::refused(&["backup", "log", place]).contains("are missing"));
    assert!(quorate::refused(&["backup", "verify", place, "--replay"]).contains("is missing"));
    for target in [&["--until", "end"][..], &[]] {
        assert!(refused(place, target).contains(".watermark out of the backup location"));
    }

    for name in names(dir.path()).iter().filter(|name| name.ends_with(".watermark")) {
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    let data = cluster.dir().join("new").display().to_string();
    let node = ["--data-dir", &data, "--id", "n1", "--output", "json"];
    let ended =
        quorate::run(&[&["backup", "restore", place, "--until", "end"][..], &node].concat());
    assert!(ended.code == Some(0) && ended.err.contains("complete only until 2"), "{ended:?}");
    assert_eq!(serde_json::from_str::<Value>(&ended.out).unwrap()["complete_to_ms"], early);
}

#[test]
fn restore_replays_an_archive_with_a_format_upgrade_a_join_and_huge_writes() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let mut cluster = Cluster::empty(&flags(place));
    let old = vec![("QUORATE_TEST_FORMATS".to_owned(), "1-3".to_owned())];
    cluster.add_as(JoinMode::Bootstrap, |recipe| recipe.variables = old);
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    let members = Vec::from_iter((0..20_000).map(|number| number.to_string()));
    let words = ["SADD", "set"].into_iter().chain(members.iter().map(String::as_str));
    cluster.tell(0, &Vec::from_iter(words));
    assert_eq!(names(dir.path()).len(), 1, "there is no archive before format 4");
    cluster.recipe_mut(0).variables.clear();
    cluster.restart_after_kill(0);
    cluster.tell(0, &["SUNIONSTORE", "union", "set"]);
    let mut set = command(&["SET", "huge"]);
    set.arg(Vec::from_iter((0..=250_u8).cycle().take(32 << 20)));
    until("a write", LONG, || {
        set.exec(&mut connect(cluster.addr(0)).unwrap()).map_err(|it| it.to_string())
    });
    cluster.tell(0, &["SETRANGE", "huge", "7", "x"]);
    let length = cluster.ask::<u64>(0, &["BITCOUNT", "huge", "0", "-1"]);
    let joined = cluster.add(JoinMode::Join);
    cluster.wait_for_voters(2);
    cluster.wait_until_equal();
    assert_eq!(archived(&cluster, joined)["gap"], Value::Null);
    cluster.kill(&cluster.running());

    let staged = log(&[place], &["--command", "sunionstore"]);
    let [[index, _, words]] = &staged[..] else { panic!("{staged:?}") };
    assert_eq!(words, "db 0  SUNIONSTORE union set");
    let before = restored(&[place, "--before", index], &[]);
    assert_eq!(before.ask::<Vec<String>>(0, &["KEYS", "*"]), ["set"]);
    let new = restored(&[place, "--until", "end"], ON_DISK);
    assert_eq!(new.ask::<u64>(0, &["SCARD", "union"]), 20_000);
    assert_eq!(new.ask::<u64>(0, &["BITCOUNT", "huge", "0", "-1"]), length);
}

#[test]
fn the_archive_is_turned_on_at_run_time_follows_retention_and_shows_its_failures() {
    let dir = tempfile::tempdir().unwrap();
    let (place, away) = (dir.path().join("backups"), dir.path().join("away"));
    let flags =
        ["--backup-to", place.to_str().unwrap(), "--backup-every", "2s", "--backup-keep", "2"];
    let cluster = Cluster::with_flags(1, &flags);
    let ask = |words: &[&str]| quorate::run(&[words, &["--addr", cluster.addr(0)]].concat()).out;
    ask(&["config", "set", "archive-every", "1s"]);
    let first = archived(&cluster, 0)["index"].as_u64();
    let files = names(&place).into_iter().filter(|name| name.ends_with(".qar"));
    let files = files.collect();
    until("the first files are removed", LONG, || {
        let from = archived(&cluster, 0)["restorable"]["from_index"].as_u64();
        let is_so = from > first && names(&place).is_disjoint(&files);
        is_so.then_some(()).ok_or_else(|| format!("{:?}", names(&place)))
    });
    assert!(ask(&["status"]).contains("the archive can restore 2"));

    fs::rename(&place, &away).unwrap();
    cluster.tell(0, &["SET", "k", "v"]);
    let failed = shown(&cluster, 0, "it fails", |it| it["archive"]["failure"].is_string());
    assert!(failed["archive"]["failure"].as_str().unwrap().contains("No such file"), "{failed}");
    let doctor = ask(&["doctor"]);
    assert!(
        doctor.lines().any(|it| it.starts_with("archive ") && it.contains("WRONG")),
        "{doctor}"
    );
    let metrics = http::get(cluster.addr(0), "/metrics").unwrap().text();
    assert!(
        metrics.contains("\nquorate_archive_lag_seconds ")
            && !metrics.contains("archive_failures_total 0")
    );
    fs::rename(&away, &place).unwrap();
    next_backup(&cluster, 0);
    assert_eq!(archived(&cluster, 0)["failure"], Value::Null);
    // Retention must not remove files during the replay.
    drop(cluster);
    let verified = quorate::json(&["backup", "verify", flags[1], "--replay", "--engine", "disk"]);
    assert!(verified["backups"].as_u64() >= Some(2) && verified["entries"] != 0, "{verified}");
}

#[test]
fn deleted_backups_are_replaced_and_restore_suggests_a_fallback_for_a_corrupt_one() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let mut cluster = Cluster::with_flags(1, &flags(place));
    archived(&cluster, 0);
    names(dir.path()).iter().for_each(|name| fs::remove_file(dir.path().join(name)).unwrap());
    cluster.tell(0, &["SET", "k", "1"]);
    let status = shown(&cluster, 0, "it is missed", |it| it.to_string().contains("has vanished"));
    let first = status["last"]["name"].as_str().unwrap();
    cluster.tell(0, &["SET", "k", "2"]);
    let second = quorate::json(&["backup", "create", place, "--addr", cluster.addr(0)]);
    let second = second["file"].as_str().unwrap();
    cluster.tell(0, &["SET", "k", "3"]);
    assert_eq!(archived(&cluster, 0)["restorable"]["from_index"], status["last"]["index"]);
    cluster.kill(&[0]);

    let good = fs::read(second).unwrap();
    for bytes in [0, good.len() - 1] {
        fs::write(second, &good[..bytes]).unwrap();
        let said = refused(place, &["--until", "end"]);
        assert!(said.contains(second) && said.contains(&format!("state from {first}")), "{said}");
    }
    fs::remove_file(second).unwrap();
    assert_eq!(restored(&[place, "--until", "end"], &[]).ask::<String>(0, &["GET", "k"]), "3");
}
