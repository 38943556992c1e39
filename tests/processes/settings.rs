//! Tests that a running node immediately applies settings changed through `CONFIG SET`,
//! `quorate config` or SIGHUP.

mod caches;
mod cluster_wide;
mod operator;

use std::fs;

use redis::{Connection, RedisResult};
use rustix::process::Signal;
use serde_json::Value;

use crate::client::{command, connect};
use crate::cluster::{Cluster, ON_DISK};
use crate::patience::{LONG, until};
use crate::quorate;

fn ask<T: redis::FromRedisValue>(connection: &mut Connection, words: &[&str]) -> RedisResult<T> {
    command(words).query(connection)
}

#[test]
fn the_smallest_maxmemory_of_all_members_is_in_force_as_soon_as_it_is_set() {
    let cluster = Cluster::with_flags(3, &["--engine", "memory"]);
    let mut nodes: Vec<_> = (0..3).map(|node| connect(cluster.addr(node)).unwrap()).collect();
    ask::<()>(&mut nodes[0], &["SET", "k", &"v".repeat(10_000)]).unwrap();
    ask::<()>(&mut nodes[1], &["CONFIG", "SET", "maxmemory", "1kb"]).unwrap();
    let shown: Vec<String> = ask(&mut nodes[1], &["CONFIG", "GET", "maxmemory"]).unwrap();
    assert_eq!(shown, ["maxmemory", "1024"]);
    for node in &mut nodes {
        until("writes are refused", LONG, || match ask::<()>(node, &["SET", "a", "1"]) {
            Err(error) if error.code() == Some("OOM") => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
    for words in [&["MULTI"][..], &["GET", "k"], &["SET", "a", "1"]] {
        ask::<redis::Value>(&mut nodes[0], words).unwrap();
    }
    let error = ask::<redis::Value>(&mut nodes[0], &["EXEC"]).unwrap_err();
    assert!(error.to_string().contains("because of: OOM"), "{error}");
    ask::<()>(&mut nodes[1], &["CONFIG", "SET", "maxmemory", "0"]).unwrap();
    for node in &mut nodes {
        until("writes are taken again", LONG, || {
            ask::<()>(node, &["SET", "a", "1"]).map_err(|error| error.to_string())
        });
    }
}

#[test]
fn a_node_with_the_disk_engine_rejects_maxmemory() {
    let cluster = Cluster::with_flags(1, ON_DISK);
    let mut node = connect(cluster.addr(0)).unwrap();
    let shown: Vec<String> = ask(&mut node, &["CONFIG", "GET", "maxmemory"]).unwrap();
    assert_eq!(shown, ["maxmemory", "0"]);
    ask::<()>(&mut node, &["CONFIG", "SET", "maxmemory", "0"]).unwrap();
    let error = ask::<()>(&mut node, &["CONFIG", "SET", "maxmemory", "100mb"]).unwrap_err();
    assert!(error.to_string().contains("uses the disk engine"), "{error}");
}

/// Returns the value of the setting `name`, its source and its value after a restart, for each
/// member that responds.
fn everywhere(addr: &str, name: &str) -> Vec<String> {
    let shown = quorate::json(&["config", name, "--addr", addr]);
    let settings =
        shown["members"].as_array().unwrap().iter().flat_map(|it| it["settings"].as_array());
    let words =
        |it: &Value| ["value", "source", "after_restart"].map(|field| it[field].to_string());
    let found = settings.flatten().filter(|it| it["name"] == name);
    found.map(|it| words(it).join(" ").replace('"', "")).collect()
}

#[test]
fn config_set_max_memory_ends_oom_on_all_members_and_survives_a_restart() {
    let mut cluster = Cluster::with_flags(3, &["--engine", "memory", "--max-memory", "4mb"]);
    let addr = cluster.addr(cluster.followers()[0]).to_owned();
    let config = |words: &[&str]| quorate::run(&[&["config"], words, &["--addr", &addr]].concat());
    let (value, mut keys) = ("v".repeat(200_000), 0..);
    let mut write = || {
        let key = keys.next().unwrap().to_string();
        let mut node = connect(&addr).map_err(|error| error.to_string())?;
        ask::<()>(&mut node, &["SET", &key, &value]).map_err(|error| error.to_string())
    };
    until("the store is full", LONG, || match write() {
        Err(error) if error.contains("OOM") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    for (name, value, why) in [
        ("max-memory", "1mb", "add --force"),
        ("max-memory", "999tb", "has only"),
        ("max-memory", "lots", "512mb"),
        ("tcp-keepalive", "99999999", "nothing was changed. n1, n2, n3: tcp-keepalive is"),
        ("slowlog-max-len", "many", "nothing was changed"),
        ("engine", "disk", "needs a restart"),
        ("backup-to", "/tmp", "SIGHUP"),
        ("backup-every", "2h", "needs --backup-to"),
    ] {
        let ended = config(&["set", name, value]);
        assert!(ended.code == Some(1) && ended.err.contains(why), "{name} {value}: {ended:?}");
    }
    assert_eq!(everywhere(&addr, "max-memory"), ["4mb --max-memory null"; 3]);
    for words in
        [["maxmemory", "0.25 GiB"], ["timeout", "5m"], ["max-memory-policy", "volatile-lru"]]
    {
        let ended = config(&["set", words[0], words[1]]);
        assert!(
            ended.code == Some(0) && ended.out.contains("persists across restarts"),
            "{ended:?}"
        );
    }
    until("writes are taken again", LONG, &mut write);

    cluster.kill(&[0, 1, 2]);
    (0..3).for_each(|node| cluster.restart(node));
    cluster.wait_until_ready();
    until("writes are still taken", LONG, &mut write);
    assert_eq!(cluster.ask::<Vec<String>>(2, &["CONFIG", "GET", "timeout"]), ["timeout", "300"]);
    cluster.tell(1, &["CONFIG", "SET", "maxmemory", "1gb"]);
    let stored = "256mb quorate config set null";
    let expected = [stored, "1gb CONFIG SET 256mb", stored];
    assert_eq!(everywhere(&addr, "max-memory"), expected);
    assert!(config(&[]).out.ends_with("The members differ in: max-memory\n"), "{:?}", config(&[]));

    let down = (0..3).find(|node| cluster.addr(*node) != addr).unwrap();
    cluster.kill(&[down]);
    let ended = config(&["reset", "max-memory", "--force"]);
    let missed = format!("n{} may still have the old max-memory", down + 1);
    assert!(ended.code == Some(1) && ended.err.contains(&missed), "{ended:?}");
    assert_eq!(everywhere(&addr, "max-memory"), ["4mb --max-memory null"; 2]);
}

#[test]
fn sighup_reloads_settings_and_a_later_file_edit_overrides_config_set() {
    let dir = tempfile::tempdir().unwrap();
    let (file, backups) = (dir.path().join("q.toml"), dir.path().join("backups"));
    let first = "max-memory = '64mb'\ntls-ca = 'ca.pem'\n";
    fs::write(&file, first).unwrap();
    let mut cluster = Cluster::with_flags(1, &["--config", file.to_str().unwrap()]);
    let addr = cluster.addr(0).to_owned();
    let mut reload = |text: &str, said: &str| {
        fs::write(&file, text).unwrap();
        cluster.process(0).signal(Signal::HUP);
        cluster.wait_for_log(0, said);
    };
    let from_file = |value: &str, later: &str| [format!("{value} {} {later}", file.display())];
    let edited = "max-memory = '65mb'\nmax-connections = 77\nio-threads = 1";
    fs::write(&file, edited).unwrap();
    quorate::done(&["config", "set", "max-memory", "128mb", "--addr", &addr]);
    reload(edited, "io-threads needs a restart");
    assert_eq!(everywhere(&addr, "max-memory"), ["128mb quorate config set null"]);
    assert_eq!(everywhere(&addr, "io-threads"), ["0 default 1"]);
    let shown: Vec<String> =
        ask(&mut connect(&addr).unwrap(), &["CONFIG", "GET", "maxclients"]).unwrap();
    assert_eq!(shown, ["maxclients", "77"]);

    reload("max-memory = '96mb'\nbackup-every = 'often'", "SIGHUP: nothing was changed");
    assert_eq!(everywhere(&addr, "max-connections"), from_file("77", "null"));
    let with_backups = format!("max-memory = '96mb'\nbackup-to = '{}'", backups.display());
    reload(&with_backups, "backup-to is now");
    assert_eq!(everywhere(&addr, "max-memory"), from_file("96mb", "null"));
    let often = ["config", "set", "backup-every", "1s", "--addr", &addr];
    assert!(quorate::refused(&often).contains("raise backup-keep first"));
    quorate::done(&["config", "set", "backup-keep", "100000", "--addr", &addr]);
    quorate::done(&often);
    until("backups follow the new interval", LONG, || {
        let count = fs::read_dir(&backups).map_or(0, Iterator::count);
        if count >= 3 { Ok(()) } else { Err(format!("{count} files")) }
    });
    // The `max-memory` from `config set` must not apply again when the file returns to the value
    // that `config set` had overridden.
    reload(first, "backup-to is now \"\"");
    assert_eq!(everywhere(&addr, "max-memory"), from_file("64mb", "null"));
    let info: String = ask(&mut connect(&addr).unwrap(), &["INFO", "everything"]).unwrap();
    assert!(!info.contains("backup_keep"), "{info}");
}
