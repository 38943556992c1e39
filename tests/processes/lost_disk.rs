//! Tests that a member that has lost its disk can rejoin with the same name and address but a new
//! node ID.

use std::fs;
use std::path::PathBuf;

use crate::client::Outcome;
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::patience::{LONG, until};
use crate::quorate::{done, refused, run};
use crate::writer::WriteLoad;

/// Bootstraps three members, each with `flags`.
fn bootstrapped(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::empty(flags);
    for _ in 0..3 {
        cluster.plan(&[]);
    }
    let peers = cluster.addrs().join(",");
    for node in 0..3 {
        cluster.recipe_mut(node).set(&["--bootstrap-expect", "3", "--peers", &peers]);
        cluster.restart(node);
    }
    cluster.wait_for_voters(3);
    cluster
}

/// Kills `node` and moves its data directory away. Returns the directory's new path.
fn lose_disk(cluster: &mut Cluster, node: usize) -> PathBuf {
    cluster.kill(&[node]);
    let dir = &cluster.recipe(node).data_dir;
    let lost = tempfile::tempdir_in(cluster.dir()).unwrap().keep().join("lost");
    fs::rename(dir, &lost).unwrap();
    lost
}

/// Waits until `node` is a voter with the node ID `number`.
#[track_caller]
fn votes_as(cluster: &Cluster, node: usize, number: u64) {
    until("it votes under a new number", LONG, || {
        let status = cluster.status(node)?;
        let is_voter = ["follower", "leader"].contains(&status.text("/role").as_str());
        if is_voter && status.number("/node") == number {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    });
    cluster.wait_for_voters(3);
}

#[test]
fn one_command_replaces_a_member_with_an_empty_node_of_the_same_name() {
    for flags in ENGINES {
        let mut cluster = bootstrapped(flags);
        let load = WriteLoad::start(&cluster, 2);
        load.go_on(30);
        let lost = lose_disk(&mut cluster, 2);
        cluster.restart(2);
        cluster.wait_for_log(2, "quorate member replace n3");
        cluster.leader_among(&[0, 1]);
        let addr = cluster.addr(0).to_owned();
        let doctor = run(&["doctor", "--addr", &addr]).out;
        assert!(doctor.contains("is called n3 and is in no cluster"), "{doctor}");

        done(&["member", "replace", "n3", "--addr", &addr]);
        votes_as(&cluster, 2, 4);
        cluster.wait_for_log(0, "n3 came back with an empty disk, and copies the data");
        load.go_on(30);
        load.stop().verify(&cluster);
        cluster.wait_until_equal();

        // A node that starts from the old disk must not give the member a second vote.
        let old = cluster.plan(&["--peers", &addr, "--replace-lost"]);
        let engine = cluster.status(2).unwrap().text("/engine/kind");
        let recipe = cluster.recipe_mut(old);
        (recipe.name, recipe.data_dir) = ("n3".to_owned(), lost);
        recipe.set(&["--engine", &engine]);
        cluster.restart(old);
        assert_eq!(cluster.wait_for_end(old, LONG).code(), Some(3));
        votes_as(&cluster, 2, 4);
    }
}

#[test]
fn an_empty_node_with_a_new_name_replaces_the_lost_member_at_the_same_address() {
    let mut cluster = bootstrapped(&["--engine", "disk"]);
    cluster.tell(0, &["SET", "k", "v"]);
    lose_disk(&mut cluster, 2);
    cluster.restart(2);
    cluster.wait_for_log(2, "a member is called");
    cluster.kill(&[2]);
    "n3b".clone_into(&mut cluster.recipe_mut(2).name);
    cluster.recipe_mut(2).set(&["--engine", "memory"]);
    cluster.restart(2);
    cluster.wait_for_log(2, "has the address");
    let (addr, same) = (cluster.addr(0), cluster.addr(2));
    let doctor = run(&["doctor", "--addr", addr]).out;
    assert!(doctor.contains("is called n3b and is in no cluster"), "{doctor}");
    done(&["member", "replace", "n3", same, "--addr", addr]);
    assert_eq!(cluster.status(cluster.leader()).unwrap().voters(), ["n1", "n2", "n3b"]);
    votes_as(&cluster, 2, 4);
    assert_eq!(cluster.ask::<String>(2, &["GET", "k"]), "v");
}

#[test]
fn with_replace_lost_each_member_in_turn_rejoins_automatically() {
    let mut cluster = bootstrapped(&["--replace-lost"]);
    cluster.tell(0, &["SET", "k", "v"]);
    for (node, number) in [(0, 4), (1, 5), (2, 6), (0, 7)] {
        lose_disk(&mut cluster, node);
        cluster.restart(node);
        votes_as(&cluster, node, number);
        assert_eq!(cluster.ask::<String>(node, &["GET", "k"]), "v");
    }
    cluster.wait_until_equal();
}

#[test]
fn a_member_that_runs_is_not_replaced_by_a_node_of_its_name() {
    let mut cluster = bootstrapped(&[]);
    let (first, third) = (cluster.addr(0).to_owned(), cluster.addr(2).to_owned());
    let namesake = |cluster: &mut Cluster, flags: &[&str]| {
        let node = cluster.plan(&[&["--join", &first, "--replace-lost"], flags].concat());
        "n3".clone_into(&mut cluster.recipe_mut(node).name);
        cluster.restart(node);
        node
    };
    // Start a node with a copy of n3's settings, as if on another machine.
    let copy = namesake(&mut cluster, &["--advertise", &third]);
    cluster.wait_for_log(copy, "member n3 is still running");
    cluster.kill(&[copy]);
    let other = namesake(&mut cluster, &[]);
    let elsewhere = cluster.addr(other).to_owned();
    cluster.wait_for_log(other, &format!("quorate member replace n3 {elsewhere}"));
    let replace = ["member", "replace", "n3", &elsewhere, "--addr", &first];
    assert!(refused(&replace).contains("member n3 is still running"));
    assert!(refused(&["member", "replace", "n3", "--addr", &first]).contains("replace itself"));
    assert_eq!(cluster.status(2).unwrap().number("/node"), 3);

    // A replacement at a different address requires the command, even after the member has stopped.
    cluster.kill(&[2]);
    until("the command replaces it", LONG, || {
        let ended = run(&replace);
        if ended.code == Some(0) { Ok(()) } else { Err(format!("{ended:?}")) }
    });
    votes_as(&cluster, other, 4);
}

#[test]
fn without_a_majority_no_member_is_replaced_and_reachable_members_are_reported() {
    let mut cluster = bootstrapped(&["--replace-lost"]);
    cluster.tell(0, &["SET", "k", "v"]);
    // The initial state contains no addresses, so a node may serve before it has connected to all
    // peers.
    until("n1 has met n3", LONG, || {
        cluster.status(0)?.is_alive("n3").then_some(()).ok_or_else(|| "not yet".to_owned())
    });
    cluster.kill(&[1]);
    lose_disk(&mut cluster, 2);
    until("the last member knows no leader", LONG, || {
        let leader = cluster.status(0)?.text("/leader/id");
        if leader.is_empty() { Ok(()) } else { Err(leader) }
    });
    cluster.restart(2);
    until("it says who answers", LONG, || match cluster.try_once(0, &["GET", "k"]).0 {
        Outcome::NotApplied(why)
            if why.contains("a different node is listening at n3's address") =>
        {
            Ok(())
        }
        other => Err(format!("{other:?}")),
    });
    assert_eq!(cluster.status(2).unwrap().text("/role"), "waiting");
    cluster.restart(1);
    votes_as(&cluster, 2, 4);
    assert_eq!(cluster.ask::<String>(2, &["GET", "k"]), "v");
}

#[test]
fn a_first_node_that_has_lost_its_disk_and_bootstraps_again_rejects_clients() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, "a secret of sufficient length").unwrap();
    bootstrap_again(&["--cluster-secret-file", secret.path().to_str().unwrap()]);
}

#[test]
fn a_first_node_that_bootstraps_again_rejects_clients_on_loopback_even_without_a_secret() {
    bootstrap_again(&[]);
}

fn bootstrap_again(flags: &[&str]) {
    let mut cluster = Cluster::empty(flags);
    let first_node = cluster.plan(&["--bootstrap"]);
    cluster.restart(first_node);
    let addr = cluster.addr(first_node).to_owned();
    for _ in 0..2 {
        let node = cluster.plan(&["--join", &addr]);
        cluster.restart(node);
    }
    cluster.wait_for_voters(3);
    let lost = lose_disk(&mut cluster, first_node);
    cluster.restart(first_node);
    cluster.wait_for_log(first_node, "another cluster has a member at this node's address");
    let doctor = run(&["doctor", "--addr", &addr]);
    assert!(doctor.code == Some(1) && doctor.out.contains("n1 peers"), "{doctor:?}");
    let read = crate::http::get(&addr, "/v1/kv/k").unwrap();
    assert!(read.status == 503 && read.text().contains("in place of bootstrap"), "{}", read.text());

    let dir = lost.to_str().unwrap();
    let both =
        run(&["serve", "--listen", &addr, "--data-dir", dir, "--bootstrap", "--replace-lost"]);
    assert!(
        both.code == Some(2) && both.err.contains("a second cluster after losing its"),
        "{both:?}"
    );
    let embedded = quorate::Builder::new("n1").in_memory().bootstrap().replace_lost();
    let error = quorate::blocking::run(embedded.start()).unwrap_err();
    assert!(error.to_string().contains("a second cluster after losing its"), "{error}");
}

#[test]
fn a_learner_that_has_lost_its_disk_comes_back_as_a_learner() {
    let mut cluster = Cluster::of(1);
    cluster.tell(0, &["SET", "k", "v"]);
    let node = cluster.add(JoinMode::Wait);
    cluster.wait_for_log(node, "listening on");
    let addr = cluster.addr(0).to_owned();
    done(&["member", "add", cluster.addr(node), "--learner", "--addr", &addr]);
    lose_disk(&mut cluster, node);
    cluster.restart(node);
    until("the empty node answers", LONG, || cluster.status(node));
    done(&["member", "replace", "n2", "--addr", &addr]);
    assert_eq!(cluster.ask::<String>(node, &["GET", "k"]), "v");
    let status = cluster.status(node).unwrap();
    assert_eq!((status.text("/role").as_str(), status.number("/node")), ("learner", 3));
}
