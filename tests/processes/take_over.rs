//! Tests disaster recovery in which a region fails and a learner 80 ms away takes over as a new
//! cluster. The old cluster must stop when its region returns.

use std::fs;

use crate::client::Outcome;
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::patience::LONG;
use crate::quorate::{done, json};
use crate::users::nodes::wait_until_serving;
use crate::wire::{LinkRule, VirtualNet};

const OLD: [usize; 3] = [0, 1, 2];
const STANDBY: usize = 3;
const FAR: LinkRule = LinkRule { delay_ms: 40, jitter_ms: 0, loss_percent: 0 };

fn between_regions(wire: &mut VirtualNet, rule: LinkRule) {
    for node in OLD {
        wire.set(node, STANDBY, rule);
        wire.set(STANDBY, node, rule);
    }
}

fn two_regions(wire: &mut VirtualNet, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::empty(flags);
    let secret = cluster.dir().join("secret");
    fs::write(&secret, "the secret of both regions, long enough").unwrap();
    cluster.give_all(&["--cluster-secret-file", secret.to_str().unwrap()]);
    between_regions(wire, FAR);
    for _ in OLD {
        wire.add(&mut cluster, |_| ());
    }
    cluster.wait_for_voters(3);
    wire.add(&mut cluster, |recipe| recipe.flags.push("--learner".to_owned()));
    cluster.wait_until_ready();
    for at in 0..20 {
        cluster.tell(at % 3, &["SET", &format!("k{at}"), "v"]);
    }
    cluster.wait_until_equal();
    cluster
}

fn dir(cluster: &Cluster, node: usize) -> String {
    cluster.recipe(node).data_dir.display().to_string()
}

/// Recovers the standby as a new cluster, and returns that cluster's ID. The standby keeps its old
/// `--join` flag.
fn take_over(cluster: &mut Cluster) -> String {
    cluster.kill(&[STANDBY]);
    let made = json(&["recover", "--data-dir", &dir(cluster, STANDBY), "--take-over", "--yes"]);
    assert_eq!(made["recovered"]["stops"].as_array().map(Vec::len), Some(4), "{made}");
    cluster.restart(STANDBY);
    assert_eq!(cluster.ask::<u64>(STANDBY, &["DBSIZE"]), 20);
    cluster.tell(STANDBY, &["SET", "new", "v"]);
    made["recovered"]["cluster"].as_str().unwrap().to_owned()
}

fn assert_the_old_region_ends(cluster: &mut Cluster, new: &str) {
    for node in OLD {
        assert_eq!(cluster.wait_for_end(node, LONG).code(), Some(3));
        cluster.wait_for_log(
            node,
            &format!("taken over by cluster {new}, so this node no longer serves requests"),
        );
    }
    let (outcome, _) = cluster.try_once(STANDBY, &["SET", "new", "still"]);
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    assert!(!cluster.log_text(STANDBY).contains("another cluster"));
}

#[test]
fn a_partitioned_old_region_stops_on_reconnect_and_its_lost_writes_are_recoverable() {
    let Some(mut wire) = VirtualNet::between(4, crate::seed::get()) else { return };
    wire.run(|wire| {
        let mut cluster = two_regions(wire, ENGINES[0]);
        between_regions(wire, LinkRule::CUT);
        let new = take_over(&mut cluster);
        let leader = cluster.leader_among(&OLD);
        cluster.tell(leader, &["SET", "lost", "v"]);
        between_regions(wire, FAR);
        assert_the_old_region_ends(&mut cluster, &new);

        between_regions(wire, LinkRule::CUT);
        cluster.restart(leader);
        assert_eq!(cluster.wait_for_end(leader, LONG).code(), Some(3));
        let old = dir(&cluster, leader);
        let said = done(&["recover", "--data-dir", &old, "--yes"]);
        assert!(said.contains(&format!("taken over by cluster {new}")), "{said}");
        let said = done(&["recover", "--data-dir", &old, "--take-over", "--dry-run"]);
        assert!(said.contains("the original cluster is not stopped"), "{said}");
        cluster.restart(leader);
        assert_eq!(cluster.ask::<String>(leader, &["GET", "lost"]), "v");
        assert_eq!(cluster.ask::<Option<String>>(STANDBY, &["GET", "lost"]), None);
    });
}

#[test]
fn restarted_nodes_of_the_old_region_exit_and_can_join_the_new_cluster_once_wiped() {
    let Some(mut wire) = VirtualNet::between(4, crate::seed::get()) else { return };
    wire.run(|wire| {
        let mut cluster = two_regions(wire, ENGINES[1]);
        cluster.kill(&OLD);
        let new = take_over(&mut cluster);
        OLD.into_iter().for_each(|node| cluster.restart(node));
        assert_the_old_region_ends(&mut cluster, &new);

        let standby = cluster.addr(STANDBY).to_owned();
        for node in [1, 2] {
            fs::remove_dir_all(dir(&cluster, node)).unwrap();
            cluster.recipe_mut(node).set(&["--join", &standby]);
            cluster.restart(node);
        }
        cluster.wait_for_voters(3);
        assert_eq!(cluster.ask::<String>(1, &["GET", "new"]), "still");
    });
}

#[test]
fn take_over_without_a_cluster_secret_stops_the_old_cluster_after_a_password_change() {
    let mut cluster = Cluster::empty(&[]);
    let file = cluster.dir().join("password");
    fs::write(&file, "old").unwrap();
    let flags = ["--password-file", file.to_str().unwrap()];
    let old = cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    let standby = cluster.add_with_flags(JoinMode::Join, &[&flags[..], &["--learner"]].concat());
    wait_until_serving(&cluster, standby, "old");
    assert!(cluster.terminate(standby).success());

    let made = json(&["recover", "--data-dir", &dir(&cluster, standby), "--take-over", "--yes"]);
    // The old member keeps the old password, because it read the file when it started.
    fs::write(&file, "new").unwrap();
    cluster.restart(standby);
    assert_eq!(cluster.wait_for_end(old, LONG).code(), Some(3));
    let new = made["recovered"]["cluster"].as_str().unwrap();
    cluster.wait_for_log(old, &format!("taken over by cluster {new}"));
}
