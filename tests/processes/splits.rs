//! Tests split-brain detection. Nodes that should form one cluster but have formed several must
//! report the problem, and must not grant the same lock twice.

use std::fs;

use crate::client::Outcome;
use crate::cluster::{Cluster, JoinMode};
use crate::http;
use crate::patience::{LONG, until};
use crate::quorate::{done, run};

const OTHER_CLUSTER: &str = "a peer is in another cluster";

/// Three stopped nodes, each of which has bootstrapped a cluster and stored its name there.
fn bootstrapped_apart() -> Cluster {
    let mut cluster = Cluster::empty(&[]);
    for _ in 0..3 {
        let node = cluster.add(JoinMode::Bootstrap);
        cluster.tell(node, &["SET", "first", &cluster.recipe(node).name]);
        cluster.kill(&[node]);
        cluster.recipe_mut(node).flags.retain(|flag| flag != "--bootstrap");
    }
    cluster
}

fn expect_each_other(cluster: &mut Cluster) {
    let peers = cluster.addrs().join(",");
    for node in 0..3 {
        cluster.recipe_mut(node).set(&["--bootstrap-expect", "3", "--peers", &peers]);
    }
}

fn start_empty(cluster: &mut Cluster, nodes: &[usize]) {
    cluster.kill(nodes);
    for &node in nodes {
        fs::remove_dir_all(&cluster.recipe(node).data_dir).unwrap();
        cluster.restart(node);
    }
}

/// Requests a lock repeatedly from the node's startup, until the node rejects the request with
/// `why`.
#[track_caller]
fn grants_no_lock(cluster: &Cluster, node: usize, why: &str) {
    until("it says why it grants no lock", LONG, || {
        match cluster.try_once(node, &["SET", "lock", "me", "NX"]).0 {
            Outcome::Done(answer) => panic!("it has answered {answer:?}"),
            Outcome::NotApplied(text) if text.contains(why) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    cluster.wait_for_log(node, "not ready: this node is alone");
    let ready = http::get(cluster.addr(node), "/readyz").unwrap();
    assert!(ready.status == 503 && ready.text().contains(why), "{}", ready.text());
    assert_eq!(http::get(cluster.addr(node), "/livez").unwrap().status, 200);
}

/// Asserts that `status` and `doctor` on `node` name the node `other` and its cluster. Returns the
/// exit code of `status`.
#[track_caller]
fn names_the_cluster_of(cluster: &Cluster, node: usize, other: usize) -> Option<i32> {
    cluster.wait_for_log(node, OTHER_CLUSTER);
    let id = until("the other one answers", LONG, || cluster.status(other)).text("/cluster");
    let (name, addr) = (&cluster.recipe(other).name, cluster.addr(other));
    let named = format!("{name} at {addr} is in cluster {id}");
    let status = until("status names it", LONG, || {
        let status = run(&["status", "--addr", cluster.addr(node)]);
        if status.out.contains(&named) { Ok(status) } else { Err(format!("{status:?}")) }
    });
    let doctor = run(&["doctor", "--addr", cluster.addr(node)]);
    assert!(doctor.code == Some(1) && doctor.out.contains(&named), "{doctor:?}");
    status.code
}

#[test]
fn separately_bootstrapped_nodes_that_expect_each_other_serve_only_as_one_cluster() {
    let mut cluster = bootstrapped_apart();
    expect_each_other(&mut cluster);
    for node in 0..3 {
        // The first node starts before any of its peers is reachable.
        cluster.restart(node);
        grants_no_lock(&cluster, node, "3 nodes that it expects");
    }
    for node in 0..3 {
        assert_eq!(names_the_cluster_of(&cluster, node, (node + 1) % 3), Some(1));
    }
    crate::alarms::shows(&cluster, "not-serving", "clients are not being served by", || ());
    start_empty(&mut cluster, &[1, 2]);
    cluster.wait_for_voters(3);
    crate::alarms::has_ended(&cluster, "not-serving");
    assert_eq!(cluster.ask::<String>(2, &["GET", "first"]), "n1");
    until("the split is forgotten", LONG, || {
        let others = cluster.status(0)?.text("/other_clusters");
        if others.is_empty() { Ok(()) } else { Err(others) }
    });
}

#[test]
fn a_node_that_is_told_to_join_another_cluster_than_its_own_serves_nobody() {
    let mut cluster = bootstrapped_apart();
    cluster.restart(0);
    cluster.wait_until_ready();
    let first = cluster.addr(0).to_owned();
    cluster.recipe_mut(1).set(&["--join", &first]);
    cluster.restart(1);
    grants_no_lock(&cluster, 1, OTHER_CLUSTER);
    assert_eq!(names_the_cluster_of(&cluster, 1, 0), Some(1));
    assert_eq!(cluster.ask::<String>(0, &["SET", "lock", "me", "NX"]), "OK");
}

#[test]
fn on_split_brain_a_multi_member_cluster_keeps_serving_and_a_lone_node_refuses() {
    let mut cluster = bootstrapped_apart();
    expect_each_other(&mut cluster);
    (0..3).for_each(|node| cluster.restart(node));
    // The second node must not discover the third node, or it might join that node's cluster.
    let first = cluster.addr(0).to_owned();
    cluster.recipe_mut(1).set(&["--peers", &first]);
    start_empty(&mut cluster, &[1]);
    cluster.tell(1, &["SET", "k", "v"]);
    assert_eq!(names_the_cluster_of(&cluster, 0, 2), Some(0));
    grants_no_lock(&cluster, 2, "nodes that it expects");
}

#[test]
fn nodes_restored_separately_from_one_backup_grant_no_locks_and_restore_warns() {
    let mut cluster = Cluster::empty(&[]);
    let source = Cluster::of(1);
    source.tell(0, &["SET", "k", "v"]);
    let file = source.dir().join("backup.qbk").display().to_string();
    done(&["backup", "create", &file, "--addr", source.addr(0)]);
    for engine in ["memory", "disk", "memory"] {
        let node = cluster.plan(&[]);
        let recipe = cluster.recipe_mut(node);
        recipe.set(&["--engine", engine]);
        let (id, dir) = (&recipe.name, recipe.data_dir.display().to_string());
        let said =
            done(&["backup", "restore", &file, "--data-dir", &dir, "--id", id, "--engine", engine]);
        assert!(said.contains("Do not restore on other machines"), "{said}");
        assert!(said.contains(&format!("quorate serve --data-dir {dir} --id {id}")), "{said}");
    }
    expect_each_other(&mut cluster);
    for node in 0..3 {
        cluster.restart(node);
        grants_no_lock(&cluster, node, "nodes that it expects");
    }
    start_empty(&mut cluster, &[0, 2]);
    cluster.wait_for_voters(3);
    assert_eq!(cluster.ask::<String>(0, &["GET", "k"]), "v");
}

#[test]
fn a_recovered_node_serves_but_a_second_separately_recovered_node_refuses_writes() {
    let mut cluster = Cluster::empty(&[]);
    for _ in 0..3 {
        cluster.plan(&[]);
    }
    expect_each_other(&mut cluster);
    (0..3).for_each(|node| cluster.restart(node));
    cluster.wait_for_voters(3);
    cluster.kill(&[0, 1, 2]);
    for node in [0, 1] {
        let dir = cluster.recipe(node).data_dir.display().to_string();
        done(&["recover", "--data-dir", &dir, "--yes"]);
    }
    cluster.restart(0);
    assert_eq!(cluster.ask::<String>(0, &["SET", "lock", "me", "NX"]), "OK");
    cluster.restart(1);
    grants_no_lock(&cluster, 1, OTHER_CLUSTER);
}
