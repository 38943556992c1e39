//! Tests a rolling upgrade to a version that supports a newer cluster format, and the rejection of
//! incompatible versions. The same binary plays every version, because test builds allow overriding
//! the supported formats.

use std::ops::RangeInclusive;

use crate::cluster::{Cluster, JoinMode, SHARDS};
use crate::patience::{LONG, until};
use crate::writer::WriteLoad;

/// The newest format that the binary supports unless a test overrides its formats.
const CURRENT: u64 = quorate_node::FORMATS.highest;
/// The newest format of the simulated next version.
const NEXT: u64 = CURRENT + 1;

fn knows(cluster: &mut Cluster, node: usize, formats: RangeInclusive<u64>) {
    let range = format!("{}-{}", formats.start(), formats.end());
    cluster.recipe_mut(node).variables = vec![("QUORATE_TEST_FORMATS".to_owned(), range)];
}

fn format(cluster: &Cluster, node: usize) -> u64 {
    cluster.status(node).unwrap().number("/format")
}

/// Returns the earliest log line in which any node reports that `shard` writes the new format.
/// Shard 0 is the root group. The line starts with its timestamp.
fn raised(cluster: &Cluster, shard: usize) -> Option<String> {
    let is_of_group = |line: &&str| match shard {
        0 => !line.contains("shard="),
        _ => line.contains(&format!("shard={shard}}}")),
    };
    let logs: String = (0..3).map(|node| cluster.log_text(node)).collect();
    let lines =
        logs.lines().filter(|line| line.contains(&format!("the cluster writes format {NEXT}")));
    lines.filter(is_of_group).min().map(str::to_owned)
}

#[test]
fn a_cluster_before_0_6_0_refuses_a_rolling_upgrade_and_upgrades_by_a_full_restart() {
    const ADVICE: &str = "either upgrade all nodes to 0.6.0 first, or stop all nodes";
    let mut cluster = Cluster::empty(&[]);
    for mode in [JoinMode::Bootstrap, JoinMode::Join, JoinMode::Join] {
        let old = ("QUORATE_TEST_FORMATS".to_owned(), "1-5".to_owned());
        cluster.add_as(mode, |recipe| recipe.variables = vec![old]);
    }
    cluster.wait_for_voters(3);
    cluster.terminate(2);
    knows(&mut cluster, 2, 1..=CURRENT);
    cluster.restart(2);
    (0..3).for_each(|node| cluster.wait_for_log(node, ADVICE));
    cluster.tell(0, &["SET", "key", "written by the old majority"]);
    let joining = cluster.add(JoinMode::Join);
    cluster.wait_for_log(joining, ADVICE);

    cluster.kill(&cluster.running());
    for node in 0..3 {
        knows(&mut cluster, node, 1..=CURRENT);
        cluster.restart(node);
    }
    cluster.wait_until_ready();
    // If the old leader had added the joining node, the format upgrade would wait for that node.
    until("the format is raised", LONG, || match format(&cluster, 2) {
        CURRENT => Ok(()),
        format => Err(format!("format {format}")),
    });
    assert_eq!(cluster.ask::<String>(2, &["GET", "key"]), "written by the old majority");
}

#[test]
fn each_shard_upgrades_its_format_version_after_the_root_group() {
    let mut cluster = Cluster::with_flags(3, SHARDS);
    upgrade(&mut cluster);
    for shard in 1..=4 {
        let line = until("the shard follows", LONG, || {
            raised(&cluster, shard).ok_or_else(|| format!("not {shard}"))
        });
        assert!(raised(&cluster, 0).is_some_and(|of_root| of_root < line), "{line}");
    }
}

/// Upgrades three nodes to the next format under load, with one rollback along the way.
#[track_caller]
fn upgrade(cluster: &mut Cluster) {
    let load = WriteLoad::start(cluster, 3);
    load.go_on(30);
    for node in [0, 1] {
        knows(cluster, node, 1..=NEXT);
        assert_eq!(cluster.terminate(node).code(), Some(0));
        cluster.restart(node);
        cluster.wait_until_ready();
        load.go_on(30);
        assert_eq!(
            (0..3).map(|node| format(cluster, node)).max(),
            Some(CURRENT),
            "one member knows only the old one"
        );
    }
    // A rollback is still possible at this point.
    knows(cluster, 1, 1..=CURRENT);
    cluster.terminate(1);
    cluster.restart(1);
    cluster.wait_until_ready();
    load.go_on(30);
    for node in [1, 2] {
        knows(cluster, node, 1..=NEXT);
        cluster.terminate(node);
        cluster.restart(node);
        cluster.wait_until_ready();
    }
    until("all write the new format", LONG, || {
        let found: Vec<_> = (0..3).map(|node| format(cluster, node)).collect();
        if found == [NEXT; 3] { Ok(()) } else { Err(format!("{found:?}")) }
    });
    load.go_on(30);
    let ledger = load.stop();
    assert!(ledger.in_doubt.is_empty(), "an upgrade leaves no doubt: {:?}", ledger.in_doubt);
    ledger.verify(cluster);
}

#[test]
fn a_rolling_upgrade_raises_the_format_when_the_last_member_knows_it_and_not_before() {
    let mut cluster = Cluster::with_stable_leader(3, &[]);
    upgrade(&mut cluster);

    // After the format is raised, the old version can neither restart as a member nor join.
    cluster.terminate(2);
    knows(&mut cluster, 2, 1..=CURRENT);
    cluster.restart(2);
    assert_eq!(cluster.wait_for_end(2, LONG).code(), Some(1));
    let text = cluster.log_text(2);
    assert!(
        text.contains(&format!("the cluster writes format {NEXT}"))
            && text.contains("run a newer version"),
        "{text}"
    );
    let old = cluster.add(JoinMode::Join);
    cluster.wait_for_log(old, &format!("supports formats up to {CURRENT}: run a newer version"));
    assert_eq!(cluster.status(old).unwrap().text("/role"), "waiting");
    cluster.kill(&[old]);
    // A node that is too new is told that an intermediate version is needed.
    let first = cluster.addr(0).to_owned();
    let new = cluster.plan(&["--join", &first]);
    knows(&mut cluster, new, NEXT + 1..=NEXT + 2);
    cluster.restart(new);
    cluster.wait_for_log(new, &format!("at least format {}", NEXT + 1));
    cluster.kill(&[new]);
    knows(&mut cluster, 2, 1..=NEXT);
    cluster.restart(2);
    cluster.wait_for_voters(3);
}
