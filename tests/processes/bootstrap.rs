//! Tests that nodes bootstrap one cluster together, discover each other by host name, and reconnect
//! after their addresses change.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::gate::GatedProxy;
use crate::patience::{LONG, until};
use crate::process::free_addr;
use crate::seed::Random;
use crate::tool;

/// Plans `nodes` nodes that will bootstrap a cluster together, without starting them.
fn expecting(nodes: usize) -> Cluster {
    let mut cluster = Cluster::empty(&[]);
    for _ in 0..nodes {
        cluster.plan(&[]);
    }
    tell_peers(&mut cluster, nodes);
    cluster
}

/// Configures every node with `--bootstrap-expect` and with all listen addresses as `--peers`.
fn tell_peers(cluster: &mut Cluster, nodes: usize) {
    let peers = cluster.addrs().join(",");
    for node in 0..nodes {
        cluster.recipe_mut(node).flags = vec![
            "--bootstrap-expect".to_owned(),
            nodes.to_string(),
            "--peers".to_owned(),
            peers.clone(),
        ];
    }
}

fn ids(cluster: &Cluster) -> BTreeSet<String> {
    // A node that has just started may not respond yet.
    let running = cluster.running().into_iter();
    running.filter_map(|node| Some(cluster.status(node).ok()?.text("/cluster"))).collect()
}

#[test]
fn three_nodes_bootstrap_one_cluster_in_any_order_despite_a_late_start_and_a_crash() {
    let mut cluster = expecting(3);
    let mut random = Random::new(cluster.seed());
    let mut order = [0, 1, 2];
    order.rotate_left(random.below(3));
    let [first, second, late] = order;
    cluster.restart(first);
    cluster.restart(second);
    cluster.wait_for_log(first, "2 of 3 nodes found");
    let status = crate::quorate::run(&["status", "--addr", cluster.addr(first)]);
    assert!(status.out.contains("is waiting: 2 of 3 nodes found"), "{status:?}");
    let doctor = crate::quorate::run(&["doctor", "--addr", cluster.addr(first)]);
    assert!(doctor.out.contains("2 of 3 nodes found"), "{doctor:?}");
    assert!(!doctor.out.contains("voters") && !doctor.out.contains("cluster format"), "{doctor:?}");
    // Kill the second node while it waits, and again at a random moment after the last node starts.
    cluster.restart_after_kill(second);
    cluster.wait_for_log(second, "2 of 3 nodes found");
    assert_eq!(
        ids(&cluster),
        BTreeSet::from([String::new()]),
        "nothing happens before all are there"
    );
    cluster.restart(late);
    thread::sleep(Duration::from_millis(random.below(900) as u64));
    cluster.restart_after_kill(first);
    cluster.wait_for_voters(3);
    assert_eq!(ids(&cluster).len(), 1);
    cluster.tell(late, &["SET", "k", "v"]);
    cluster.wait_until_equal();
    let bootstrapped = ids(&cluster);

    // Restarting with the same flags must not bootstrap again, even if a node has lost its
    // directory.
    for node in 0..3 {
        cluster.kill(&[node]);
    }
    fs::remove_dir_all(&cluster.recipe(late).data_dir).unwrap();
    for node in 0..3 {
        cluster.restart(node);
    }
    cluster.wait_for_log(late, "a member is called");
    assert_eq!(cluster.status(late).unwrap().text("/role"), "waiting");
    assert_eq!(cluster.ask::<String>(first, &["GET", "k"]), "v");
    assert_eq!(cluster.status(first).unwrap().text("/cluster"), *bootstrapped.first().unwrap());
    cluster.kill(&[late]);
}

#[test]
fn ready_initial_members_know_each_others_addresses() {
    let mut cluster = expecting(3);
    (0..3).for_each(|node| cluster.restart(node));
    for node in 0..3 {
        until("it is ready", LONG, || {
            let ready = crate::http::get(cluster.addr(node), "/readyz");
            match ready.map(|ready| ready.status) {
                Ok(200) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        // The addresses must be known immediately, before a log entry records them.
        let status = cluster.status(node).unwrap();
        for (at, addr) in cluster.addrs().iter().enumerate() {
            assert_eq!(
                status.text(&format!("/members/{at}/addr")),
                *addr,
                "as n{} has it",
                node + 1
            );
        }
    }
    for node in 0..3 {
        let log = cluster.log_text(node);
        assert!(!log.contains("no longer at"), "nobody has moved: {log}");
    }
}

#[test]
fn a_surplus_bootstrap_node_is_reported_and_a_later_node_joins() {
    let mut cluster = expecting(2);
    let peers = cluster.addrs().join(",");
    let third = cluster.plan(&["--bootstrap-expect", "2", "--peers", &peers]);
    cluster.restart(0);
    cluster.restart(third);
    // The third node is not in the peer list, so it discovers the first node but not vice versa.
    cluster.wait_for_log(third, "agreeing to bootstrap");
    cluster.restart(1);
    // At most one pair of nodes may agree to bootstrap. The remaining node waits or joins.
    until("no two clusters", LONG, || {
        let found: BTreeSet<_> = ids(&cluster).into_iter().filter(|id| !id.is_empty()).collect();
        assert!(found.len() <= 1, "{found:?}");
        let told =
            |node| cluster.log_text(node).contains("agreed to bootstrap a cluster, but the set");
        if !found.is_empty() || (0..3).any(told) { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

#[test]
fn nodes_that_disagree_on_bootstrap_expect_wait_and_log_the_mismatch() {
    let mut cluster = expecting(3);
    cluster.recipe_mut(2).flags[1] = "2".to_owned();
    for node in 0..3 {
        cluster.restart(node);
    }
    cluster.wait_for_log(0, "n3 expects 2 nodes, but this node expects 3");
    assert_eq!(ids(&cluster), BTreeSet::from([String::new()]));
    cluster.kill(&[2]);
    cluster.recipe_mut(2).flags[1] = "3".to_owned();
    cluster.restart(2);
    cluster.wait_for_voters(3);
}

/// Returns a command prefix that makes a node see the file `hosts` as `/etc/hosts`.
fn with_hosts(hosts: &Path) -> Vec<String> {
    let enclosed = r#"mount --bind "$1" /etc/hosts && shift && exec "$@""#;
    let words = ["unshare", "--map-root-user", "--mount", "sh", "-c", enclosed, "sh"];
    let hosts = hosts.display().to_string();
    words.into_iter().map(str::to_owned).chain([hosts]).collect()
}

#[test]
fn peers_are_found_through_one_dns_name_and_resolved_again_after_a_node_moves() {
    if !tool::is_there(&["unshare", "--map-root-user", "--mount", "true"]) {
        return;
    }
    let mut cluster = Cluster::empty(&[]);
    let hosts = cluster.dir().join("hosts");
    let write = |places: [u8; 3]| {
        let mut text = "127.0.0.1 localhost\n".to_owned();
        for (at, place) in places.into_iter().enumerate() {
            text.push_str(&format!("127.0.0.{place} peers.test n{}.test\n", at + 1));
        }
        // Overwrite the file in place, because the bind mount refers to the inode and not the path.
        fs::write(&hosts, text).unwrap();
    };
    write([2, 3, 4]);
    for place in 2..5 {
        let node = cluster.plan(&[]);
        let port = cluster.addr(0).rsplit(':').next().unwrap().to_owned();
        let wrapper = with_hosts(&hosts);
        let recipe = cluster.recipe_mut(node);
        recipe.addr = format!("127.0.0.{place}:{port}");
        recipe.wrapper = wrapper;
        let (name, peers) = (format!("{}.test:{port}", recipe.name), format!("peers.test:{port}"));
        let flags = ["--bootstrap-expect", "3", "--peers", &peers, "--advertise", &name];
        recipe.flags = flags.map(str::to_owned).to_vec();
        cluster.restart(node);
    }
    cluster.wait_for_voters(3);
    assert_eq!(ids(&cluster).len(), 1);
    cluster.tell(0, &["SET", "k", "v"]);

    // The third node's host name resolves to a new address.
    let ended = cluster.terminate(2);
    assert_eq!(ended.code(), Some(0));
    write([2, 3, 5]);
    let recipe = cluster.recipe_mut(2);
    recipe.addr = recipe.addr.replace("127.0.0.4", "127.0.0.5");
    cluster.restart(2);
    until("the others reach it where it is now", LONG, || {
        let status = cluster.status(cluster.leader())?;
        if status.is_alive("n3") { Ok(()) } else { Err("it is called silent".to_owned()) }
    });
    cluster.tell(0, &["SET", "k", "w"]);
    assert_eq!(cluster.ask::<String>(2, &["GET", "k"]), "w");
    cluster.wait_until_equal();
}

fn move_elsewhere(cluster: &mut Cluster, node: usize) {
    cluster.recipe_mut(node).addr = free_addr();
}

#[test]
fn the_cluster_survives_address_changes_of_one_member_and_of_all_members() {
    let mut cluster = expecting(3);
    (0..3).for_each(|node| cluster.restart(node));
    cluster.wait_for_voters(3);
    cluster.tell(0, &["SET", "k", "v"]);
    let bootstrapped = ids(&cluster);

    // One node changes its address, and the other nodes keep their configuration.
    cluster.terminate(1);
    move_elsewhere(&mut cluster, 1);
    cluster.restart(1);
    let stands_there = |cluster: &Cluster, node: usize| {
        let (name, addr) = (cluster.recipe(node).name.clone(), cluster.addr(node).to_owned());
        until(&format!("{name} is in the table with {addr}"), LONG, || {
            let status = cluster.status(cluster.leader())?;
            let member = status.member(&name).cloned().unwrap_or_default();
            if member["addr"] == addr && member["alive"] == true {
                Ok(())
            } else {
                Err(member.to_string())
            }
        });
    };
    stands_there(&cluster, 1);
    cluster.wait_for_voters(3);

    // All nodes change their addresses at once, and learn the new addresses from `--peers`.
    (0..3).for_each(|node| cluster.kill(&[node]));
    (0..3).for_each(|node| move_elsewhere(&mut cluster, node));
    tell_peers(&mut cluster, 3);
    (0..3).for_each(|node| cluster.restart(node));
    cluster.wait_for_voters(3);
    (0..3).for_each(|node| stands_there(&cluster, node));
    assert_eq!(ids(&cluster), bootstrapped);
    assert_eq!(cluster.ask::<String>(2, &["GET", "k"]), "v");

    // All nodes move again. It is enough that one node knows the new address of one other node.
    (0..3).for_each(|node| cluster.kill(&[node]));
    (0..3).for_each(|node| move_elsewhere(&mut cluster, node));
    let second = cluster.addr(1).to_owned();
    cluster.recipe_mut(0).flags = vec!["--peers".to_owned(), second.clone()];
    cluster.recipe_mut(1).flags = Vec::new();
    cluster.recipe_mut(2).flags = vec!["--peers".to_owned(), second];
    (0..3).for_each(|node| cluster.restart(node));
    (0..3).for_each(|node| stands_there(&cluster, node));
    cluster.tell(2, &["SET", "k", "w"]);
    cluster.wait_until_equal();
}

#[test]
fn a_node_behind_address_translation_is_reached_at_what_it_advertises() {
    let mut cluster = Cluster::of(1);
    let first = cluster.addr(0).to_owned();
    let node = cluster.plan(&["--join", &first]);
    let gate = GatedProxy::to(cluster.addr(node));
    cluster.recipe_mut(node).flags.extend(["--advertise".to_owned(), gate.addr.clone()]);
    cluster.restart(node);
    cluster.wait_for_voters(2);
    let status = cluster.status(0).unwrap();
    assert_eq!(status.member("n2").unwrap()["addr"], gate.addr);
    cluster.tell(0, &["SET", "k", "v"]);
    assert_eq!(cluster.ask::<String>(node, &["GET", "k"]), "v");
    // The node must be reachable only through the proxy.
    gate.shut();
    until("without the gate it is not reached", LONG, || {
        let status = cluster.status(0)?;
        if status.is_alive("n2") { Err("it is".to_owned()) } else { Ok(()) }
    });
}

#[test]
fn nodes_with_peers_but_without_bootstrap_expect_log_the_missing_setting() {
    let mut cluster = expecting(2);
    for node in 0..2 {
        cluster.recipe_mut(node).flags.drain(..2);
        cluster.restart(node);
    }
    cluster.wait_for_log(0, "bootstrap-expect");
    let log = cluster.log_text(0);
    let mut failures = log.lines().filter(|line| line.contains("not added yet"));
    assert!(failures.all(|line| !line.contains(cluster.addr(0))), "{log}");
}
