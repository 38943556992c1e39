//! Tests that cluster-wide settings reach members that were down or that join later, and that a
//! joining node never lowers the cluster's memory limit.

use std::fs;

use serde_json::json;

use super::everywhere;
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, until};
use crate::{http, quorate};

/// Together, these keys take about 24 MB.
const KEYS: u64 = 24;

fn run(cluster: &Cluster, node: usize, words: &[&str]) -> quorate::ExitOutput {
    quorate::run(&[words, &["--addr", cluster.addr(node)]].concat())
}

#[track_caller]
fn done(cluster: &Cluster, node: usize, words: &[&str]) -> String {
    quorate::done(&[words, &["--addr", cluster.addr(node)]].concat())
}

/// Waits until the running members, ordered by name, have the `expected` values.
#[track_caller]
fn wait_for_values(cluster: &Cluster, name: &str, expected: &[&str]) {
    cluster.wait_until_ready();
    until(&format!("{name} is {expected:?}"), LONG, || {
        let found = everywhere(&cluster.running_addrs()[0], name);
        let values = Vec::from_iter(found.iter().filter_map(|line| line.split(' ').next()));
        if values == expected { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

fn cache(max_memory: &str, more: &[&str]) -> Cluster {
    let flags = ["--engine", "memory", "--max-memory-policy", "allkeys-lru"];
    Cluster::with_flags(3, &[&flags[..], &["--max-memory", max_memory], more].concat())
}

/// Repeats the writes until all keys fit, because shards receive a new limit with a short delay.
fn fill(cluster: &Cluster) {
    until("all keys fit", LONG, || {
        for key in 0..KEYS {
            cluster.tell(0, &["SETRANGE", &format!("key{key}"), "1000000", "x"]);
        }
        let count: u64 = cluster.ask(0, &["DBSIZE"]);
        if count == KEYS { Ok(()) } else { Err(format!("{count} keys")) }
    });
}

#[test]
fn members_that_return_or_join_with_an_old_limit_adopt_the_new_one_and_evict_nothing() {
    for flags in [&[][..], &["--shards", "2"]] {
        let mut cluster = cache("8mb", flags);
        cluster.kill(&[2]);
        let ended = run(&cluster, 0, &["config", "set", "max-memory", "64mb"]);
        assert!(ended.err.contains("adopts the change when it reconnects"), "{ended:?}");
        fill(&cluster);
        cluster.restart(2);
        cluster.add(JoinMode::Join);
        cluster.wait_for_voters(4);
        let waiting = cluster.add(JoinMode::Wait);
        cluster.wait_for_log(waiting, "listening on");
        done(&cluster, 0, &["member", "add", cluster.addr(waiting)]);
        cluster.wait_for_voters(5);
        wait_for_values(&cluster, "max-memory", &["64mb"; 5]);
        assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), KEYS, "{flags:?}");
    }
}

#[test]
fn a_node_with_less_memory_joins_only_after_the_operator_lowers_the_limit() {
    for flags in [&[][..], &["--shards", "2"]] {
        let mut cluster = cache("64mb", flags);
        fill(&cluster);
        let small = cluster.add_with_flags(JoinMode::Join, &["--max-memory", "8mb"]);
        cluster.wait_for_log(small, "would lower the cluster's max-memory from 64mb to 8mb");
        until("the doctor reports the rejected join", LONG, || {
            let out = run(&cluster, 0, &["doctor"]).out;
            if out.contains("n4 could not join: n4 would lower") { Ok(()) } else { Err(out) }
        });
        assert_eq!(cluster.status(0).unwrap().names().len(), 3);
        done(&cluster, 0, &["config", "set", "max-memory", "56mb"]);
        cluster.wait_for_voters(4);
        wait_for_values(&cluster, "max-memory", &["56mb"; 4]);
        assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), KEYS, "{flags:?}");
    }
}

#[test]
fn a_new_member_ignores_a_config_set_max_memory_that_a_later_flag_change_overrode() {
    let mut cluster = Cluster::with_flags(1, &["--max-memory", "8mb"]);
    done(&cluster, 0, &["config", "set", "max-memory", "16mb"]);
    done(&cluster, 0, &["config", "set", "timeout", "600"]);
    cluster.recipe_mut(0).set(&["--max-memory", "32mb"]);
    cluster.restart_after_kill(0);
    cluster.add_with_flags(JoinMode::Join, &["--max-memory", "32mb"]);
    wait_for_values(&cluster, "timeout", &["600"; 2]);
    wait_for_values(&cluster, "max-memory", &["32mb"; 2]);
}

#[test]
fn a_returning_member_skips_a_max_memory_reset_that_would_evict_keys() {
    let mut cluster = cache("64mb", &[]);
    done(&cluster, 0, &["config", "set", "max-memory", "96mb"]);
    let small = cluster.add_with_flags(JoinMode::Join, &["--max-memory", "8mb"]);
    wait_for_values(&cluster, "max-memory", &["96mb"; 4]);
    cluster.kill(&[small]);
    fill(&cluster);
    run(&cluster, 0, &["config", "reset", "max-memory"]);
    cluster.restart(small);
    cluster.wait_for_log(small, "`config reset max-memory` is not applied here");
    cluster.restart_after_kill(small);
    wait_for_values(&cluster, "max-memory", &["64mb", "64mb", "64mb", "96mb"]);
    assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), KEYS);
}

#[test]
fn a_node_with_memory_for_only_some_shards_joins_a_balanced_cluster_of_disk_nodes() {
    let mut cluster = Cluster::empty(&[]);
    cluster.add_with_flags(JoinMode::Bootstrap, &["--engine", "disk", "--shards", "2"]);
    cluster.wait_until_ready();
    fill(&cluster);
    done(&cluster, 0, &["member", "policy", "--voters", "3"]);
    done(&cluster, 0, &["shard", "balance", "--no-wait"]);
    cluster.add_with_flags(JoinMode::Join, &["--engine", "memory", "--max-memory", "20mb"]);
    cluster.wait_for_voters(2);
}

#[test]
fn a_returning_members_outdated_max_memory_is_ignored_and_evicts_nothing() {
    let mut cluster = cache("8mb", &[]);
    cluster.kill(&[2]);
    run(&cluster, 0, &["config", "set", "max-memory", "16mb"]);
    for node in 0..2 {
        cluster.recipe_mut(node).set(&["--max-memory", "64mb"]);
        cluster.restart_after_kill(node);
    }
    cluster.wait_until_ready();
    fill(&cluster);
    cluster.restart(2);
    cluster.wait_for_log(2, "the other members ignore this node's max-memory");
    wait_for_values(&cluster, "max-memory", &["64mb", "64mb", "16mb"]);
    assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), KEYS);
}

#[test]
fn a_restored_cluster_uses_its_own_max_memory_instead_of_the_original_clusters() {
    let original = Cluster::of(1);
    done(&original, 0, &["config", "set", "max-memory", "16mb"]);
    let file = original.dir().join("backup").display().to_string();
    done(&original, 0, &["backup", "create", &file]);
    let mut restored = Cluster::empty(&["--max-memory", "32mb"]);
    let node = restored.plan(&[]);
    let dir = restored.recipe(node).data_dir.display().to_string();
    quorate::done(&["backup", "restore", &file, "--data-dir", &dir, "--id", "n1"]);
    restored.restart(node);
    wait_for_values(&restored, "max-memory", &["32mb"]);
}

#[test]
fn a_member_that_cannot_persist_a_setting_reports_it_and_readopts_it_on_restart() {
    let mut cluster = Cluster::of(2);
    fs::create_dir(cluster.recipe(1).data_dir.join("settings.json.tmp")).unwrap();
    let output = done(&cluster, 0, &["config", "set", "timeout", "600"]);
    assert!(output.contains("n2: the settings can't be stored"), "{output}");
    cluster.restart_after_kill(1);
    wait_for_values(&cluster, "timeout", &["600"; 2]);
}

#[test]
fn a_member_reports_rejected_setting_updates_and_applies_the_valid_updates() {
    let mut cluster = Cluster::of(1);
    cluster.kill(&[0]);
    let update = |value: &str| json!({ "version": 5, "value": value, "refusal": "not yet tried" });
    let updates = json!({
        "backup-to": update(cluster.dir().join("backups").to_str().unwrap()),
        "of-a-later-release": update("1"),
        "max-memory": update("999tb"),
        "backup-keep": update("500"),
    });
    let file = cluster.recipe(0).data_dir.join("cluster-settings.json");
    fs::write(file, updates.to_string()).unwrap();
    cluster.restart(0);
    cluster.add(JoinMode::Join);
    wait_for_values(&cluster, "backup-keep", &["500"; 2]);
    wait_for_values(&cluster, "backup-to", &[""; 2]);
    let output = done(&cluster, 0, &["config", "max-memory", "--node", "n2"]);
    for reason in ["cannot be changed remotely", "there is no setting", "this machine has only"] {
        assert!(output.contains(reason), "{output}");
    }
    for (version, reason) in [(4, "a newer request"), (u64::MAX, "is too high")] {
        let line = format!("POST /v1/settings/backup-keep/reset?version={version}");
        let reply = http::request(cluster.addr(1), &line, &[], b"").unwrap().text();
        assert!(reply.contains(reason), "{reply}");
    }
}
