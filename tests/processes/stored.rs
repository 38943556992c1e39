//! Tests that the current version reads all data stored by earlier releases. Each archive in
//! `tests/data/*/` is opened with the engine that wrote it, and is also restored into the other
//! engine.
//!
//! `tests/release/make_data.py` creates the directory for a release. The directory's
//! `manifest.json` describes the expected contents.

mod case;
mod contents;

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use self::case::{ArchivedNode, Case, is_in};
use self::contents::Contents;
use crate::backup::quorate_json;
use crate::cluster::Cluster;
use crate::http;
use crate::patience::{LONG, until};
use crate::process::{NodeConfig, free_addr};
use crate::tool;

/// The engines for nodes that the tests create.
const ENGINES: [&str; 2] = ["memory", "disk"];

/// Selects `engine`. The disk engine gets a cache that is too small for the data.
fn choose_engine(recipe: &mut NodeConfig, engine: &str) {
    recipe.set(&["--engine", engine]);
    if engine == "disk" {
        recipe.set(&["--cache-size", "1mb"]);
    }
}

fn other(engine: &str) -> &'static str {
    if engine == ENGINES[0] { ENGINES[1] } else { ENGINES[0] }
}

/// Starts all nodes of a case, on different addresses than they originally had.
fn start(case: &Case) -> Cluster {
    let mut cluster = Cluster::empty(&[]);
    let kept = case.nodes();
    for node in &kept {
        let place = cluster.plan(&[]);
        let recipe = cluster.recipe_mut(place);
        recipe.name.clone_from(&node.name);
        recipe.data_dir.clone_from(&node.dir);
        choose_engine(recipe, &node.engine);
    }
    let addrs = cluster.addrs().join(",");
    for place in 0..kept.len() {
        if kept.len() > 1 {
            cluster.recipe_mut(place).set(&["--peers", &addrs]);
        }
        cluster.restart(place);
    }
    cluster.wait_until_ready();
    cluster
}

/// Checks that `inspect` reports the same about a stopped node's directory as the old release did.
/// Replaying the log must produce the original digest, or a mixed-version cluster would stop on the
/// mismatch.
fn looks_as_it_did(case: &Case, node: &ArchivedNode) {
    let dir = node.dir.to_str().unwrap();
    for part in ["log", "snapshot", "engine"] {
        let found = quorate_json(&["inspect", part, "--data-dir", dir]);
        let wrong = node.differences(part, &found);
        assert!(wrong.is_empty(), "{case}: inspect {part} of {}: {}", node.name, wrong.join("\n"));
    }
}

/// Asserts that nodes that were removed from their cluster refuse to start.
fn removed_nodes_stay_away(case: &Case, cluster: &mut Cluster) {
    for node in case.removed() {
        let place = cluster.plan(&[]);
        let mut recipe = cluster.recipe(place).clone();
        (recipe.name, recipe.data_dir) = (node.name, node.dir);
        choose_engine(&mut recipe, &node.engine);
        let code = recipe.start().wait(LONG).code();
        assert_eq!(code, Some(3), "{case}: {}: {}", recipe.name, recipe.log_text());
    }
}

/// Returns the name, voter status and desired role of every member, sorted by name.
fn members(cluster: &Cluster) -> Value {
    let said = http::get(cluster.addr(0), "/v1/cluster/members").unwrap().json();
    let members = said["members"].as_array().unwrap().iter();
    let mut members: Vec<_> =
        members.map(|it| serde_json::json!([it["id"], it["voter"], it["wish"]])).collect();
    members.sort_by_key(ToString::to_string);
    members.into()
}

/// Parses a problem response without its human-readable `detail`. Returns any other body unchanged.
fn body_of(text: &str) -> Value {
    let Ok(Value::Object(mut problem)) = serde_json::from_str(text) else { return text.into() };
    problem.remove("detail");
    problem.into()
}

/// Asserts that retrying a request with its idempotency key returns the original response, and that
/// a different request with that key is rejected.
fn answers_named_requests_again(case: &Case, cluster: &Cluster, has_shards: bool) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    // The recorded `/key` request contains keys from several slots, so skip it with shards.
    for request in case.requests().iter().filter(|it| !(has_shards && it[1] == "/key")) {
        let (line, body) = (format!("{} {}", text(&request[0]), text(&request[1])), &request[2]);
        let headers = request[3].as_object().unwrap();
        let headers: Vec<_> =
            headers.iter().map(|(name, value)| (name.as_str(), value.as_str().unwrap())).collect();
        let send = |body: &str| {
            let answer = http::request(cluster.addr(0), &line, &headers, body.as_bytes()).unwrap();
            let etag = answer.header("etag").map_or(Value::Null, Value::from);
            serde_json::json!([answer.status, etag, body_of(&answer.text())])
        };
        let first = serde_json::json!([request[4], request[5], body_of(&text(&request[6]))]);
        let again = send(&text(body));
        assert!(is_in(&first, &again), "{case}: {line} got {first}, and, repeated, {again}");
        if line.starts_with("PUT ") {
            assert_eq!(send("another value")[0], 422, "{case}: {line}, with another value");
        }
    }
}

/// Restores `file` into a new node with `engine`, and checks that the node holds `wanted`.
fn restores(case: &Case, file: &str, wanted: &Contents, engine: &str) {
    let mut cluster = Cluster::empty(&[]);
    let place = cluster.plan(&[]);
    let recipe = cluster.recipe_mut(place);
    choose_engine(recipe, engine);
    let (dir, name) = (recipe.data_dir.to_str().unwrap().to_owned(), recipe.name.clone());
    quorate_json(&["backup", "verify", file]);
    let words = ["backup", "restore", file, "--data-dir", &dir, "--id", &name, "--engine", engine];
    quorate_json(&words);
    cluster.restart(place);
    cluster.wait_until_ready();
    wanted.assert_in(&cluster, place, &format!("{case}, restored into {engine}"));
}

fn opens_whole(case: &Case) {
    let nodes = case.nodes();
    nodes.iter().for_each(|node| looks_as_it_did(case, node));
    let mut cluster = start(case);
    case.contents().assert_in(&cluster, 0, &case.to_string());
    if nodes.len() > 1 {
        cluster.wait_until_equal();
        assert_eq!(&members(&cluster), case.members(), "{case}");
    }
    answers_named_requests_again(case, &cluster, false);
    let engine = other(&nodes[0].engine);
    match case.backup() {
        Some((file, contents)) => restores(case, &file, &contents, engine),
        None => {
            let file = case.dir().join("made-now").to_str().unwrap().to_owned();
            quorate_json(&["backup", "create", &file, "--addr", cluster.addr(0)]);
            restores(case, &file, &case.contents(), engine);
        }
    }
    // The cluster must accept new writes, and must read them back after a restart.
    let everybody = cluster.running();
    everybody.iter().for_each(|&node| cluster.tell(node, &["SET", "gone:new", "1", "EX", "9999"]));
    cluster.kill(&everybody);
    everybody.iter().for_each(|&node| cluster.restart(node));
    cluster.wait_until_ready();
    assert_eq!(cluster.ask::<i64>(0, &["DEL", "gone:new"]), 1);
    cluster.wait_until_equal();
    everybody.iter().for_each(|&node| assert_eq!(cluster.terminate(node).code(), Some(0)));
    removed_nodes_stay_away(case, &mut cluster);
}

/// Checks that a case survives splits. The first split moves the old release's data into a shard,
/// and the second split halves that shard.
fn splits_whole(case: &Case) {
    let mut cluster = start(case);
    until(&format!("{case} has two shards"), LONG, || {
        // The split is rejected until the cluster has upgraded to the new format.
        let ended =
            crate::quorate::run(&["shard", "grow", "2", "--force", "--addr", cluster.addr(0)]);
        if ended.code == Some(0) { Ok(()) } else { Err(ended.err) }
    });
    answers_named_requests_again(case, &cluster, true);
    // The log of a shard begins with entries of the older version.
    let everybody = cluster.running();
    cluster.kill(&everybody);
    everybody.iter().for_each(|&node| cluster.restart(node));
    cluster.wait_until_ready();
    case.contents().assert_in(&cluster, 0, &format!("{case}, split"));
    crate::shards::wait_until_equal(&cluster);
}

fn unpack_all(kind: &str) -> Vec<Case> {
    if !tool::is_there(&["zstd", "--version"]) || !tool::is_there(&["tar", "--version"]) {
        return Vec::new();
    }
    let cases = Case::all(kind);
    assert!(!cases.is_empty(), "no {kind}");
    cases
}

fn open_all(kind: &str) {
    unpack_all(kind).iter().for_each(opens_whole);
}

#[test]
fn cleanly_stopped_data_directories_of_older_versions_load_fully_in_either_engine() {
    open_all("one-*-stopped");
}

#[test]
fn data_directories_of_nodes_killed_during_a_flush_load_fully_in_either_engine() {
    open_all("one-*-killed");
}

#[test]
fn three_node_clusters_of_older_versions_restart_with_every_acknowledged_write() {
    open_all("three-*");
}

#[test]
fn requests_recorded_by_an_older_version_get_the_same_replies() {
    open_all("later-*");
    open_all("recovered");
}

#[test]
fn what_an_older_version_has_stored_is_split_into_shards() {
    let kinds: &[&str] = if std::env::var_os("QUORATE_TEST_ALL").is_some() {
        &["later-*", "recovered", "three-*", "one-*-stopped", "one-*-killed"]
    } else {
        &["later-*"]
    };
    kinds.iter().flat_map(|kind| unpack_all(kind)).for_each(|case| splits_whole(&case));
}

#[test]
fn quorate_demo_resumes_from_the_directory_of_an_older_version() {
    if !tool::is_there(&["zstd", "--version"]) {
        return;
    }
    for case in Case::all("demo") {
        let addr = free_addr();
        let dir = case.dir().join("demo");
        // The demo reads its nodes' port from this file.
        fs::write(dir.join("port"), addr.split(':').next_back().unwrap()).unwrap();
        goes_on(&case, &dir, &addr);
    }
}

fn goes_on(case: &Case, dir: &Path, addr: &str) {
    let mut demo = crate::quorate::command(&["demo", "--nodes", "1", "--dir"]);
    demo.arg(dir).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut demo = demo.spawn().unwrap();
    until(&format!("{case} is ready"), LONG, || match http::get(addr, "/readyz") {
        Ok(answer) if answer.status == 200 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let found = Contents::of(addr);
    let pid = rustix::process::Pid::from_child(&demo);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    until("the demo ends", LONG, || demo.try_wait().unwrap().ok_or_else(|| "it runs".to_owned()));
    until("its node ends", LONG, || TcpListener::bind(addr).map_err(|error| error.to_string()));
    let wrong = case.contents().differences(&found);
    assert!(wrong.is_empty(), "{case}: {}", wrong.join("\n"));
}
