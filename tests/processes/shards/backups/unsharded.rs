//! Tests `backup restore --unsharded`, which merges all shards into an unsharded cluster.

use std::fs;

use redis::Value;

use super::splits::{count, order, with_archive};
use super::{log, wait_until_archived};
use crate::cluster::{Cluster, JoinMode, ON_DISK};
use crate::import::backups::{add, backup, tell};
use crate::import::servers::{assert_equal, text};
use crate::quorate::{done, json, refused};
use crate::schedule::{restored, shown};

const FUNCTION: &str = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";

#[track_caller]
fn force(cluster: &Cluster, line: &str) {
    order(cluster, &Vec::from_iter(line.split(' ').chain(["--force", "--watch", "1ms"])));
}

/// Writes small and large values under `prefix`, in database 0.
fn fill(cluster: &Cluster, prefix: &str) {
    add(cluster, &format!("RPUSH {prefix}list"), 300, |number| format!("{prefix}{number}"));
    add(cluster, &format!("ZADD {prefix}zset"), 300, |number| format!("{number} {prefix}{number}"));
    let lines = "SET @string @ EX 9000; SADD @set @; HSET @hash tag red other 1; \
        HEXPIRE @hash 9000 FIELDS 1 other; XADD @stream 1-1 field @; XGROUP CREATE @stream group 0; \
        XREADGROUP GROUP group worker STREAMS @stream >";
    tell(cluster, &lines.replace('@', prefix));
}

/// Returns the content that a comparison of the keys does not cover.
fn other_content(cluster: &Cluster, node: usize, sha: &str) -> Vec<Value> {
    let lines = [
        "FT.SEARCH mail @tag:{red} LIMIT 0 0",
        "JSON.GET mail:json",
        "HPEXPIRETIME cache:new:hash FIELDS 2 tag other",
        "XPENDING mail:new:stream group",
        "ACL GETUSER ann",
        "FCALL one 0",
        "CONFIG GET notify-keyspace-events",
        &format!("EVALSHA {sha} 1 mail:json"),
    ];
    Vec::from_iter(lines.map(|line| cluster.ask(node, &Vec::from_iter(line.split(' ')))))
}

#[test]
fn an_unsharded_restore_merges_all_shards_into_a_cluster_that_can_be_split_again() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let old = Cluster::with_flags(1, &with_archive(place));
    shown(&old, 0, "a backup", |it| it["last"].is_object());
    let prefixes = ["plain:", "mail:", "cache:"];
    prefixes.iter().for_each(|prefix| fill(&old, &format!("{prefix}old:")));
    tell(&old, "FT.CREATE mail PREFIX 1 mail: SCHEMA tag TAG; SELECT 3; SET job 1");
    let unsplit = backup(&old, "unsplit.qbk", &[]);
    for line in ["split --prefix mail:", "split --database 3", "grow 2 --prefix cache:"] {
        force(&old, line);
    }
    prefixes.iter().for_each(|prefix| fill(&old, &format!("{prefix}new:")));
    tell(&old, "DEL mail:old:list; JSON.SET mail:json $ [1]; VKV.PUT versioned 1");
    tell(&old, "ACL SETUSER ann on >secret +get ~*; CONFIG SET notify-keyspace-events KEn");
    tell(&old, "SELECT 3; FLUSHDB; SET other 2");
    old.tell(0, &["FUNCTION", "LOAD", FUNCTION]);
    let sha: String = old.ask(0, &["SCRIPT", "LOAD", "return 7"]);
    done(&["cache", "add", "--prefix", "cache:", "--addr", old.addr(0)]);
    done(&["quota", "set", "1gb", "--prefix", "mail:", "--addr", old.addr(0)]);
    let file = backup(&old, "all.qbk", &[]);
    wait_until_archived(&old, 0);
    tell(&old, "SET mistake 1; DEL mistake");
    wait_until_archived(&old, 0);
    // A filter by key alone would also list the earlier FLUSHDB.
    let [mistake, _] = &log(&[place], &["--key", "mistake", "--command", "set"])[0];

    let replayed = [place, "--before", mistake.as_str(), "--unsharded"];
    for (source, engine) in [(&[file.as_str(), "--unsharded"][..], ON_DISK), (&replayed, &[])] {
        let mut new = restored(source, engine);
        assert_eq!(count(&new), 0);
        let second = new.add(JoinMode::Join);
        new.wait_for_voters(2);
        new.wait_until_equal();
        assert_equal(&[old.addr(0)], new.addr(second));
        assert_eq!(other_content(&new, second, &sha), other_content(&old, 0, &sha));
        assert!(done(&["cache", "list", "--addr", new.addr(0)]).contains("cache:"));
        tell(&new, "MULTI; GET mail:old:string; GET cache:old:string; EXEC");
        let verified = json(&["backup", "verify", &backup(&new, "again.qbk", &[])]);
        assert!(verified["shards"].is_null() && verified["versioned_keys"] == 1, "{verified}");
        force(&new, "split --prefix plain:");
        assert_equal(&[old.addr(0)], new.addr(0));
    }

    let data = text(&old.dir().join("merged"));
    let restore = ["backup", "restore", "--unsharded", "--id", "n1", "--data-dir", &data];
    let (whole, cut) = (fs::read(&file).unwrap(), text(&old.dir().join("cut.qbk")));
    fs::write(&cut, &whole[..whole.len() - 1]).unwrap();
    assert!(refused(&[&restore[..], &[&cut]].concat()).contains("ends early"));
    let report = json(&[&restore[..], &[&file]].concat());
    assert_eq!(report["merged_shards"], count(&old));
    assert!(report["omitted"][0].as_str().unwrap().contains(r#"(prefix "mail:")"#), "{report}");
    fs::remove_dir_all(&data).unwrap();
    assert!(done(&[&restore[..], &[&unsplit]].concat()).contains("had no effect"));
}
