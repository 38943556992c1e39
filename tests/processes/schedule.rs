//! Tests scheduled backups to a directory and to a real S3 server.

mod archive;
pub(crate) mod coverage;
mod encrypted;
mod faults;
mod retention;
mod role;
mod s3;
mod unreliable;
mod usable;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::Value;

use self::s3::{KEY, PREFIX, Proxy, SECRET, Server, certificate};
use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES, JoinMode, ON_DISK};
use crate::patience::{LONG, until};
use crate::quorate::binary;
use crate::{http, quorate};

/// Waits until the `backup` field of the node's status satisfies `wanted`, and returns that field.
#[track_caller]
pub(crate) fn shown(
    cluster: &Cluster,
    node: usize,
    what: &str,
    wanted: impl Fn(&Value) -> bool,
) -> Value {
    until(what, 2 * LONG, || {
        let answer = http::get(cluster.addr(node), "/v1/node").map_err(|it| it.to_string())?;
        let backup = answer.json()["backup"].take();
        if wanted(&backup) { Ok(backup) } else { Err(backup.to_string()) }
    })
}

/// Waits for a successful backup that contains all writes made before this call.
#[track_caller]
pub(crate) fn next_backup(cluster: &Cluster, node: usize) -> Value {
    cluster.ask::<i64>(node, &["DBSIZE"]);
    let applied = cluster.status(node).unwrap().number("/applied");
    let is_new =
        |it: &Value| it["last"]["index"].as_u64() > Some(applied) && it["failure"].is_null();
    shown(cluster, node, "another backup", is_new)["last"].take()
}

fn fails_with(words: &str) -> impl Fn(&Value) -> bool {
    move |backup| backup["failure"]["reason"].as_str().is_some_and(|it| it.contains(words))
}

fn metric(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let page = http::get(cluster.addr(node), "/metrics").unwrap().text();
    let value = page.lines().find_map(|line| line.strip_prefix(&format!("quorate_backup_{name} ")));
    value.unwrap_or_else(|| panic!("no {name} in {page}")).parse().unwrap()
}

/// Lists the files in `dir`, except for the members' retention policies.
pub(crate) fn names(dir: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(dir).into_iter().flatten();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.starts_with("retention-")).collect()
}

/// Waits until `dir` has `count` backups, and nothing else but `others`.
#[track_caller]
fn only_has(dir: &Path, count: usize, others: &[&str]) {
    until("old files are removed", LONG, || {
        let names = names(dir);
        let ours = Vec::from_iter(names.iter().filter(|name| !others.contains(&name.as_str())));
        assert_eq!(names.len() - ours.len(), others.len(), "another's file is gone: {names:?}");
        let is_so = ours.len() == count && ours.iter().all(|name| name.ends_with(".qbk"));
        if is_so { Ok(()) } else { Err(format!("{names:?}")) }
    });
}

/// Waits until `source` lists exactly one backup, with `keys` keys. An S3 server lists a deleted
/// file until its disk has removed it.
#[track_caller]
fn only_lists(source: &[&str], keys: u64) {
    until("one backup is listed, with its keys", LONG, || {
        let listed = quorate::json(&[&["backup", "list"], source].concat());
        let is_so = listed["backups"][0]["keys"] == keys && listed["backups"][1].is_null();
        if is_so { Ok(()) } else { Err(listed.to_string()) }
    });
}

/// Writes values that can't be compressed.
fn fill(cluster: &Cluster, node: usize, megabytes: u64) {
    let (mut connection, mut state) = (connect(cluster.addr(node)).unwrap(), cluster.seed() | 1);
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    for key in 0..4 * megabytes {
        let value = Vec::from_iter((0..32 * 1024).flat_map(|_| next()));
        let mut set = command(&["SET", &format!("k{key}")]);
        set.arg(value);
        until("a write", LONG, || set.exec(&mut connection).map_err(|error| error.to_string()));
    }
}

pub(crate) fn contents(cluster: &Cluster, node: usize) -> BTreeMap<String, Vec<u8>> {
    let keys: Vec<String> = cluster.ask(node, &["KEYS", "*"]);
    keys.iter().map(|key| (key.clone(), cluster.ask(node, &["DUMP", key]))).collect()
}

/// Restores the backup that `source` names, and starts a node on it.
pub(crate) fn restored(source: &[&str], flags: &[&str]) -> Cluster {
    let engine = if flags == ON_DISK { "disk" } else { "memory" };
    let mut new = Cluster::empty(if flags.is_empty() { &["--engine", "memory"] } else { flags });
    let data = new.dir().join("restored");
    let place = ["--data-dir", data.to_str().unwrap(), "--id", "n1", "--engine", engine];
    quorate::done(&[&["backup", "restore"], source, &place].concat());
    new.add_as(JoinMode::Wait, |recipe| recipe.data_dir = data);
    new.wait_until_ready();
    new
}

#[test]
fn no_interval_gets_two_backups_across_a_leader_kill_and_restore_uses_the_newest() {
    for engine in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().to_str().unwrap();
        let others = ["notes.txt", "quorate-00ff-20200101T000000Z-1.qbk"];
        others.iter().for_each(|name| fs::write(dir.path().join(name), "x").unwrap());
        let flags = ["--backup-to", place, "--backup-every", "2s", "--backup-keep", "2"];
        let mut cluster = Cluster::with_flags(3, &[&flags, engine].concat());
        fill(&cluster, 0, 1);
        cluster.tell(0, &["RPUSH", "list", "a", "b"]);
        let leader = cluster.leader();
        let by_follower = |it: &Value| it["last"]["by"].as_str().is_some_and(|by| by != "n1");
        let first = shown(&cluster, leader, "another member makes one", by_follower);
        assert_eq!((&first["destination"], &first["every_ms"]), (&place.into(), &2000.into()));
        let findings =
            http::get(cluster.addr(cluster.followers()[0]), "/v1/doctor").unwrap().text();
        assert!(findings.contains(r#""backups""#), "{findings}");
        assert!(!findings.contains("has no backup schedule"), "{findings}");

        cluster.kill(&[leader]);
        next_backup(&cluster, cluster.leader());
        cluster.restart(leader);
        cluster.tell(leader, &["SET", "late", "1"]);
        let last = next_backup(&cluster, leader);
        only_has(dir.path(), 2, &others);
        let expected = contents(&cluster, 0);
        assert_eq!(expected.len(), 6, "the record of backups is no key");
        cluster.kill(&cluster.running());

        let logs = String::from_iter((0..3).map(|node| cluster.log_text(node)));
        let stored = logs.lines().filter(|line| line.contains("backup stored and verified"));
        let name = |line: &str| quorate_backup::Name::parse(line.split('"').nth(3)?);
        let intervals = Vec::from_iter(stored.map(|line| name(line).expect(line).at_ms / 2000));
        assert!(intervals.len() >= 2, "{logs}");
        assert_eq!(BTreeSet::from_iter(&intervals).len(), intervals.len(), "{logs}");

        let listed = quorate::json(&["backup", "list", place])["backups"].take();
        let newest = listed.as_array().unwrap().last().unwrap();
        assert!(newest["index"].as_u64() >= last["index"].as_u64(), "{listed}");
        let file = dir.path().join(newest["name"].as_str().unwrap());
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(quorate::json(&["backup", "verify", place])["file"], file.to_str().unwrap());
        let data = cluster.dir().join("never").display().to_string();
        let restore = ["backup", "restore", place, "--data-dir", &data, "--id", "n1"];
        assert!(quorate::refused(&restore).contains("several clusters: name a file"));
        fs::remove_file(dir.path().join(others[1])).unwrap();
        assert!(contents(&restored(&[place], engine), 0) == expected);
    }
}

#[test]
fn restore_suggests_and_retention_keeps_the_last_backup_before_a_flushall() {
    let mut cluster = Cluster::of(1);
    let dir = cluster.dir().join("ann's backups");
    let place = format!("{}/", dir.display());
    let create = || {
        let created = quorate::json(&["backup", "create", &place, "--addr", cluster.addr(0)]);
        created["file"].as_str().unwrap().to_owned()
    };
    cluster.tell(0, &["MSET", "a", "1", "b", "2", "c", "3"]);
    cluster.tell(0, &["VKV.PUT", "versioned", "v"]);
    let (_, good) = (create(), create());
    cluster.tell(0, &["FLUSHALL"]);
    let empty = create();
    let listed = quorate::json(&["backup", "list", &place])["backups"].take();
    let all = |field: &str| {
        Value::from_iter(listed.as_array().unwrap().iter().map(|it| it[field].clone()))
    };
    assert_eq!((all("keys"), all("versioned_keys")), ([3, 3, 0].into(), [1, 1, 1].into()));

    let data = cluster.dir().join("restored").display().to_string();
    let restore = quorate::run(&["backup", "restore", &place, "--data-dir", &data, "--id", "n1"]);
    assert!(restore.code == Some(0) && restore.out.contains(&empty), "{restore:?}");
    assert!(restore.err.contains("far more keys: 3 at"), "{restore:?}");
    let advice = restore.err.lines().last().unwrap().trim().strip_prefix("quorate").unwrap();
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", &format!("\"$0\"{advice}"), binary()]).env_clear();
    let advised = shell.output().unwrap();
    assert!(advised.stderr.is_empty(), "{advised:?}");
    assert!(String::from_utf8_lossy(&advised.stdout).contains(&good), "{advised:?}");

    // Create older backups. In the first week, only Monday's backup has the data. On 9 January,
    // only the backup at 11:00 has the data. The other backups are empty.
    let id = listed[0]["cluster"].as_str().unwrap();
    let old = |time: &str| format!("quorate-{id}-202401{time}0000Z-1.qbk");
    let (mut stay, go) = (names(&dir), ["02T10", "09T10", "09T12"].map(old));
    stay.extend(["01T10", "09T11"].map(old));
    for name in stay.difference(&names(&dir)) {
        fs::copy(&good, dir.join(name)).unwrap();
    }
    for name in go {
        fs::copy(&empty, dir.join(name)).unwrap();
    }
    let keep = ["--backup-keep", "1", "--backup-keep-daily", "1", "--backup-keep-weekly", "1"];
    cluster.recipe_mut(0).flags.extend(keep.map(str::to_owned));
    cluster.recipe_mut(0).set(&["--backup-to", &place, "--backup-every", "999999d"]);
    cluster.restart_after_kill(0);
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    only_has(&dir, 1, &Vec::from_iter(stay.iter().map(String::as_str)));
}

#[test]
fn members_report_failing_backups_while_the_backup_directory_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let (place, away) = (dir.path().join("new/backups"), dir.path().join("away"));
    let flags = ["--backup-to", place.to_str().unwrap(), "--backup-every", "1s"];
    let mut cluster = Cluster::with_flags(2, &[&flags[..], &["--backup-max-age", "1s"]].concat());
    let without = cluster.add_as(JoinMode::Join, |recipe| drop(recipe.flags.drain(..6)));
    shown(&cluster, without, "no schedule", Value::is_null);
    next_backup(&cluster, 0);
    fs::rename(&place, &away).unwrap();
    for node in 0..2 {
        let backup = shown(&cluster, node, "it is overdue", |it| it["overdue"] == true);
        assert!(fails_with("No such file")(&backup), "{backup}");
        assert_eq!(metric(&cluster, node, "last_success_index"), backup["last"]["index"]);
        assert_eq!(["failing", "overdue"].map(|name| metric(&cluster, node, name)), [1, 1]);
    }
    let doctor = quorate::run(&["doctor", "--addr", cluster.addr(without)]);
    let line = doctor.out.lines().find(|line| line.starts_with("backups ")).unwrap_or_default();
    assert!(line.contains("WRONG") && line.contains("No such file"), "{doctor:?}");
    let findings = http::get(cluster.addr(0), "/v1/doctor").unwrap().text();
    assert!(findings.contains("overdue: n"), "{findings}");

    let old = names(&away);
    fs::rename(&away, &place).unwrap();
    next_backup(&cluster, 1);
    assert_eq!(metric(&cluster, 1, "overdue"), 0);
    assert!(metric(&cluster, 1, "failures_total") >= 2);
    until("the old ones are removed", LONG, || {
        if names(&place).is_disjoint(&old) { Ok(()) } else { Err(format!("{old:?}")) }
    });
}

#[test]
fn a_node_does_not_start_with_a_bucket_and_no_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let words = ["serve", "--listen", "127.0.0.1:0", "--stop-on-eof", "--backup-to", "s3://bucket"];
    let mut serve = quorate::command(&words);
    serve.args(["--s3-endpoint", "http://127.0.0.1:1"]).env_clear().env("HOME", dir.path());
    let ended = serve.current_dir(dir.path()).output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.code() == Some(2) && said.contains("needs credentials"), "{said}");
}

#[test]
fn over_https_wrong_credentials_fail_until_their_file_is_corrected() {
    let [cert, key, ca] = ["server.pem", "server.key", "authority.pem"].map(certificate);
    let Some(server) = Server::start(&["--cert", &cert, "--key", &key]) else { return };
    let (endpoint, credentials) = (format!("https://{}", server.addr), server.credentials());
    let s3 = ["--s3-endpoint", &endpoint, "--s3-ca", &ca, "--s3-credentials-file", &credentials];
    let plan = ["--backup-to", PREFIX, "--backup-every", "1s", "--backup-keep", "2"];
    server.give_secret("a/wrong+secret");
    let cluster = Cluster::with_flags(1, &[&s3[..], &plan, &["--log-level", "debug"]].concat());
    cluster.tell(0, &["HSET", "h", "f", "v"]);
    let failed = shown(&cluster, 0, "it is refused", fails_with("403 SignatureDoesNotMatch"));
    assert!(failed["last"].is_null());

    server.give_secret(SECRET);
    let first = next_backup(&cluster, 0);
    until("the first one is removed", LONG, || {
        let names = names(&server.objects());
        if names.contains(first["name"].as_str().unwrap()) {
            Err(format!("{names:?}"))
        } else {
            Ok(())
        }
    });
    only_has(&server.objects(), 2, &[]);
    let config: Vec<String> = cluster.ask(0, &["CONFIG", "GET", "*"]);
    let told = format!("{}{failed}{config:?}", cluster.log_text(0));
    assert!(["+secret", "/secret", "X-Amz"].iter().all(|it| !told.contains(it)), "{told}");

    let own = format!("{PREFIX}/by hand.qbk");
    let create = [&["backup", "create", &own, "--addr", cluster.addr(0)], &s3[..]].concat();
    assert_eq!(quorate::json(&create)["file"], own.as_str());
    assert!(quorate::refused(&create).contains("already exists"));
    assert!(contents(&restored(&[&[&*own], &s3[..]].concat(), &[]), 0) == contents(&cluster, 0));

    let create = [&["backup", "create", PREFIX, "--addr", cluster.addr(0)], &s3[..]].concat();
    let named = quorate::json(&create)["file"].take();
    let listed = quorate::json(&[&["backup", "list", PREFIX], &s3[..]].concat())["backups"].take();
    let is_named = |it: &&Value| named == format!("{PREFIX}/{}", it["name"].as_str().unwrap());
    assert_eq!(listed.as_array().unwrap().iter().find(is_named).unwrap()["keys"], 1, "{listed}");

    let mut list = quorate::command(&["backup", "list", PREFIX, "--s3-endpoint", &endpoint]);
    list.env_clear().envs([("AWS_ACCESS_KEY_ID", KEY), ("AWS_SECRET_ACCESS_KEY", SECRET)]);
    let untrusted = list.output().unwrap();
    assert_eq!(untrusted.status.code(), Some(1), "{untrusted:?}");
    let listed = String::from_utf8(list.args(["--s3-ca", &ca]).output().unwrap().stdout).unwrap();
    assert!(listed.contains(".qbk") && !listed.contains("by hand"), "{listed}");
}

/// Restarts a node with a schedule that makes one backup immediately and no further backups.
fn schedule(cluster: &mut Cluster, node: usize, server: &Server, proxy: &Proxy) {
    let s3 = ["--s3-endpoint", &proxy.endpoint, "--s3-credentials-file", &server.credentials()];
    let flags = [s3, ["--backup-to", PREFIX, "--backup-every", "999999d"]].concat();
    cluster.recipe_mut(node).flags.extend(flags.into_iter().map(str::to_owned));
    cluster.restart_after_kill(node);
}

#[test]
fn when_the_uploader_is_killed_another_member_aborts_its_upload_and_backs_up() {
    let Some(server) = Server::start(&[]) else { return };
    let mut cluster = Cluster::empty(&[]);
    cluster.add(JoinMode::Bootstrap);
    let maker = cluster.add(JoinMode::Join);
    let other = cluster.add_with_flags(JoinMode::Join, &["--engine", "disk"]);
    cluster.wait_for_voters(3);
    fill(&cluster, 0, 9);
    let (stalling, open) = (Proxy::to(&server, "partNumber=2"), Proxy::to(&server, "never"));
    schedule(&mut cluster, maker, &server, &stalling);
    let held = until("an upload stalls", LONG, || stalling.held().ok_or("none".to_owned()));
    schedule(&mut cluster, other, &server, &open);
    assert_eq!(names(&server.objects()), BTreeSet::new());
    cluster.kill(&[maker]);

    let backup = shown(&cluster, other, "a backup", |it| it["last"].is_object());
    assert_eq!((&backup["last"]["by"], &backup["failure"]), (&"n3".into(), &Value::Null));
    assert!(backup["last"]["bytes"].as_u64() > Some(9 << 20), "{backup}");
    assert_eq!(metric(&cluster, other, "failures_total"), 1);
    let upload = held.split('&').find(|part| part.starts_with("uploadId=")).unwrap();
    let aborts = |line: &String| line.starts_with("DELETE") && line.contains(upload);
    assert!(open.passed().iter().any(aborts), "{upload}: {:?}", open.passed());
    only_has(&server.objects(), 1, &[]);

    let (endpoint, credentials) = (&open.endpoint, &server.credentials());
    let source = [PREFIX, "--s3-endpoint", endpoint, "--s3-credentials-file", credentials];
    only_lists(&source, 36);
    assert!(contents(&restored(&source, ON_DISK), 0) == contents(&cluster, other));
}

#[test]
fn a_stalled_backup_is_aborted_before_retained_old_values_exceed_the_memory_limit() {
    for (nodes, reason) in [(1, "take the leader beyond"), (2, "exceed the memory limit")] {
        let Some(server) = Server::start(&[]) else { return };
        let mut cluster = Cluster::empty(&["--engine", "memory", "--max-memory", "24mb"]);
        let mut maker = cluster.add(JoinMode::Bootstrap);
        if nodes == 2 {
            maker = cluster.add_as(JoinMode::Join, |it| it.flags.push("--learner".to_owned()));
        }
        cluster.wait_until_ready();
        fill(&cluster, 0, 16);
        let proxy = Proxy::to(&server, "partNumber=1");
        schedule(&mut cluster, maker, &server, &proxy);
        until("the upload stalls", LONG, || proxy.held().ok_or("it does not".to_owned()));
        fill(&cluster, 0, 16);
        cluster.wait_for_log(maker, reason);
        proxy.let_go();
        shown(&cluster, maker, "the next attempt succeeds", |it| it["last"].is_object());
        assert_eq!(metric(&cluster, maker, "failures_total"), 1);
    }
}
