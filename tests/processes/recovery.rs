//! Tests `quorate recover` after the permanent loss of a majority. The command turns a surviving
//! node into a new cluster and reports the data loss.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::http;
use crate::patience::{LONG, until};
use crate::quorate::{binary, done, json, refused, run};
use crate::tool;

/// Every file below `dir`, with its bytes.
fn content(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().unwrap().is_dir() {
            found.extend(
                content(&entry.path())
                    .into_iter()
                    .map(|(below, bytes)| (format!("{name}/{below}"), bytes)),
            );
        } else {
            found.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    found
}

fn revision(addr: &str, key: &str) -> u64 {
    let answer = http::get(addr, &format!("/v1/kv/{key}")).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.header("etag").unwrap().trim_matches('"').parse().unwrap()
}

/// Checks a recovered or restored cluster whose predecessor had the key `versioned`.
pub(crate) fn assert_versioned_key_is_kept_and_revisions_are_skipped(cluster: &Cluster) {
    let (_, revision, _, deleted, _, _): (String, i64, String, i64, String, Vec<String>) =
        cluster.ask(0, &["VKV.DEL", "versioned"]);
    assert!(deleted == 1 && revision > 1 << 30, "{deleted} deleted at {revision}");
}

/// Starts three nodes with `flags`, writes data, and leaves only the first node's directory as the
/// survivor.
pub(crate) fn survivor(flags: &[&str]) -> (Cluster, String) {
    let mut cluster = Cluster::with_flags(3, flags);
    // The first value is large enough to trigger a flush or snapshot at low thresholds. Small
    // writes follow it.
    cluster.tell(0, &["SET", "large", &"v".repeat(100_000)]);
    for at in 0..100 {
        cluster.tell(at % 3, &["SET", &format!("k{at}"), &at.to_string()]);
    }
    cluster.tell(0, &["SET", "leased", "v", "EX", "10000"]);
    cluster.tell(0, &["VKV.PUT", "versioned", "v"]);
    cluster.wait_until_equal();
    let old = cluster.status(0).unwrap().text("/cluster");
    cluster.kill(&[0, 1, 2]);
    (cluster, old)
}

#[test]
fn a_survivor_becomes_a_cluster_that_the_others_join_anew() {
    for flags in ENGINES {
        a_survivor_becomes_a_cluster(flags);
    }
}

/// Asserts that a recovery shows a progress bar on a terminal, and clears the bar at the end.
fn how_far_it_is_shows_on_a_terminal(dir: &str) {
    if !tool::is_there(&["script", "--version"]) {
        return;
    }
    let command = format!("{} recover --data-dir {dir} --dry-run", binary());
    let said = tool::output_of(&["script", "-qec", &command, "/dev/null"], "", LONG);
    let (bar, found) = said.rsplit_once("\r\u{1b}[K").expect("a bar that is gone in the end");
    assert!(bar.contains("of the snapshot read") || bar.contains("of the log applied"), "{said:?}");
    assert!(found.contains("n1 of cluster") && found.contains("Nothing was changed"), "{said:?}");
}

/// Checks that a dry run modifies nothing, and returns the survivor's last log index.
fn last_of_a_dry_run(dir: &Path, old: &str) -> u64 {
    let text = dir.to_str().unwrap();
    let before = content(dir);
    let said = done(&["recover", "--data-dir", text, "--dry-run"]);
    for words in [
        "n1 of cluster",
        "n2 (",
        "n3 (",
        "last entry",
        "last write",
        "Lost:",
        "Nothing was changed",
    ] {
        assert!(said.contains(words), "{words}: {said}");
    }
    how_far_it_is_shows_on_a_terminal(text);
    let look = json(&["recover", "--data-dir", text, "--dry-run"]);
    assert_eq!(
        (&look["survivor"]["cluster"], &look["survivor"]["keys"]),
        (&old.into(), &102.into())
    );
    assert!(
        look["survivor"]["last"].as_u64() > Some(100)
            && look["survivor"]["term"].as_u64() > Some(0),
        "{look}"
    );
    assert!(look["recovered"].is_null() && content(dir) == before, "a dry run changes nothing");
    assert_eq!(run(&["recover", "--data-dir", text]).code, Some(2));
    look["survivor"]["last"].as_u64().unwrap()
}

fn a_survivor_becomes_a_cluster(flags: &[&str]) {
    let (mut cluster, old) = survivor(flags);
    let dir = cluster.recipe(0).data_dir.clone();
    let text = dir.display().to_string();
    cluster.restart(0);
    until("it answers", LONG, || cluster.status(0));
    // The survivor alone has no quorum, but it cannot be recovered while it is running.
    assert!(
        refused(&["recover", "--data-dir", &text, "--yes"]).contains("in use by another process")
    );
    cluster.kill(&[0]);

    let last = last_of_a_dry_run(&dir, &old);
    let made = json(&["recover", "--data-dir", &text, "--yes"]);
    let new = made["recovered"]["cluster"].as_str().unwrap().to_owned();
    assert_ne!(new, old);
    cluster.restart(0);
    cluster.wait_until_ready();
    let status = cluster.status(0).unwrap();
    assert_eq!((status.text("/cluster"), status.voters()), (new.clone(), vec!["n1".to_owned()]));
    for at in 0..100 {
        assert_eq!(cluster.ask::<String>(0, &["GET", &format!("k{at}")]), at.to_string());
    }
    assert!(cluster.ask::<i64>(0, &["TTL", "leased"]) > 9_000);
    assert_versioned_key_is_kept_and_revisions_are_skipped(&cluster);
    // New revisions are far higher than old ones, so a client with an old revision can detect the
    // recovery.
    let addr = cluster.addr(0).to_owned();
    let kept = revision(&addr, "k1");
    assert!(kept >> 20 <= last, "what was there keeps its revision");
    cluster.tell(0, &["SET", "k1", "new"]);
    assert!(
        revision(&addr, "k1") >> 20 > last + (1 << 29),
        "{} after {last}",
        revision(&addr, "k1") >> 20
    );
    let answer =
        http::request(&addr, "PUT /v1/kv/k1", &[("If-Match", &format!("\"{kept}\""))], b"x")
            .unwrap();
    assert_eq!(answer.status, 412, "{}", answer.text());

    the_others_come_back_empty(&mut cluster, &new);
}

/// Asserts that an old member is rejected with its old directory, but can join under its old name
/// with an empty directory.
fn the_others_come_back_empty(cluster: &mut Cluster, new: &str) {
    let addr = cluster.addr(0).to_owned();
    cluster.restart(1);
    cluster.wait_for_log(1, "one of them is configured with the wrong address");
    assert_ne!(cluster.status(1).unwrap().text("/cluster"), new);
    cluster.kill(&[1]);
    for node in [1, 2] {
        fs::remove_dir_all(&cluster.recipe(node).data_dir).unwrap();
        let recipe = cluster.recipe_mut(node);
        let at = recipe.flags.iter().position(|flag| flag == "--join").unwrap();
        addr.clone_into(&mut recipe.flags[at + 1]);
        cluster.restart(node);
    }
    cluster.wait_for_voters(3);
    assert_eq!(cluster.ask::<String>(2, &["GET", "k99"]), "99");
    assert_eq!(cluster.ask::<i64>(2, &["STRLEN", "large"]), 100_000);
    cluster.wait_until_equal();
}

#[test]
fn a_node_refuses_to_start_until_an_interrupted_recovery_is_rerun() {
    for flags in ENGINES {
        an_interrupted_recovery_is_finished(flags);
    }
}

fn an_interrupted_recovery_is_finished(flags: &[&str]) {
    let (mut cluster, _) = survivor(flags);
    let dir = cluster.recipe(0).data_dir.clone();
    let text = dir.display().to_string();
    let made = json(&["recover", "--data-dir", &text, "--yes"]);
    let new = made["recovered"]["cluster"].as_str().unwrap().to_owned();
    let at = |name: &str| dir.join(name);
    let aside = |name: &str| dir.join(format!("{name}.before-recovery-{new}"));
    // The parts of the directory, in the order in which the recovery moves them into place.
    let state = if aside("engine").exists() { "engine" } else { "snapshots" };
    let parts = ["log", state];
    let kept: Vec<_> = parts.iter().map(|part| aside(part).display().to_string()).collect();
    assert_eq!(made["recovered"]["kept"], serde_json::json!(kept));
    // Simulate a crash at each step of the recovery, starting with the last step.
    for undone in 1..=2 * parts.len() {
        fs::copy(at("identity"), at("recovering/identity")).unwrap();
        let steps = parts.iter().rev().flat_map(|part| [(part, true), (part, false)]);
        for (part, into_place) in steps.take(undone - 1) {
            if into_place {
                fs::rename(at(part), at(&format!("recovering/{part}"))).unwrap();
            } else {
                fs::rename(aside(part), at(part)).unwrap();
            }
        }
        cluster.restart(0);
        let ended = cluster.wait_for_end(0, LONG);
        assert_eq!(ended.code(), Some(1));
        assert!(cluster.log_text(0).contains("a recovery of"), "{}", cluster.log_text(0));
        let again = json(&["recover", "--data-dir", &text, "--yes"]);
        assert_eq!(again["recovered"], made["recovered"], "{undone}");
        assert!(parts.iter().all(|part| aside(part).exists()), "{undone}");
    }
    cluster.restart(0);
    cluster.wait_until_ready();
    assert_eq!(cluster.ask::<String>(0, &["GET", "k7"]), "7");
    assert_eq!(cluster.ask::<i64>(0, &["STRLEN", "large"]), 100_000);
}

#[test]
fn recover_rejects_a_missing_directory_and_a_node_that_never_joined_a_cluster() {
    let mut cluster = Cluster::empty(&[]);
    let dir = cluster.dir().join("nothing");
    let nothing = dir.display().to_string();
    assert!(
        refused(&["recover", "--data-dir", &nothing, "--dry-run"])
            .contains("is not the data directory")
    );
    assert!(!dir.exists(), "asking makes nothing");
    let waiting = cluster.add(JoinMode::Wait);
    cluster.wait_for_log(waiting, "listening on");
    cluster.kill(&[waiting]);
    let dir = cluster.recipe(waiting).data_dir.display().to_string();
    assert!(refused(&["recover", "--data-dir", &dir, "--yes"]).contains("in no cluster"));
}

#[test]
fn a_node_that_has_applied_its_own_removal_is_recovered() {
    let mut cluster = Cluster::of(2);
    cluster.tell(0, &["SET", "k", "v"]);
    cluster.wait_until_equal();
    let removed = cluster.leader();
    let name = format!("n{}", removed + 1);
    done(&["member", "remove", &name, "--addr", cluster.addr(1 - removed)]);
    assert_eq!(cluster.wait_for_end(removed, LONG).code(), Some(3));
    cluster.kill(&[1 - removed]);
    let dir = cluster.recipe(removed).data_dir.display().to_string();
    done(&["recover", "--data-dir", &dir, "--yes"]);
    cluster.restart(removed);
    assert_eq!(cluster.ask::<String>(removed, &["GET", "k"]), "v");
    cluster.tell(removed, &["SET", "k", "w"]);
}
