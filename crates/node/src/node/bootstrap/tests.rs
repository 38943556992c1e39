//! Tests individual bootstrap decisions, and model-checks all interleavings of three nodes.

use std::collections::BTreeSet;

use quorate_consensus::peers::{Formats, NodeShardingRole};

use super::*;

fn info(number: u64) -> NodeInfo {
    NodeInfo {
        name: format!("n{number}"),
        instance: number,
        peer_addr: format!("n{number}:1"),
        expect: 3,
        formats: Formats { lowest: 1, highest: 1 },
        ..NodeInfo::default()
    }
}

fn seen(infos: &[NodeInfo]) -> Vec<ProbedNode> {
    infos
        .iter()
        .map(|info| ProbedNode { addr: info.peer_addr.clone(), info: info.clone() })
        .collect()
}

fn waits_for(own: &NodeInfo, others: &[NodeInfo]) -> String {
    match decide(own, &seen(others), 3) {
        Step::Wait(text) => text,
        step => panic!("{step:?}"),
    }
}

#[test]
fn a_node_waits_for_the_expected_number_of_nodes() {
    assert_eq!(waits_for(&info(1), &[info(3)]), "2 of 3 nodes found: n1, n3");
    assert!(waits_for(&info(1), &[info(2), info(3), info(4)]).contains("4 nodes found"));
    let waiting = NodeInfo { expect: 0, ..info(2) };
    assert_eq!(waits_for(&info(1), &[waiting]), "1 of 3 nodes found: n1");
}

#[test]
fn mismatched_node_counts_duplicate_names_and_conflicting_cluster_ids_are_reported() {
    let five = NodeInfo { expect: 5, ..info(2) };
    assert!(
        waits_for(&info(1), &[five, info(3)])
            .contains("n2 expects 5 nodes, but this node expects 3")
    );
    let duplicate = NodeInfo { name: "n1".to_owned(), ..info(2) };
    assert!(waits_for(&info(1), &[duplicate, info(3)]).contains("same id as this node, \"n1\""));
    let bound = NodeInfo { pledge: ClusterId(77), ..info(2) };
    assert!(
        waits_for(&info(1), &[bound.clone(), info(3)]).contains("empty their data directories")
    );
    let pledged = NodeInfo { pledge: ClusterId(9), ..info(1) };
    assert!(waits_for(&pledged, &[bound, info(3)]).contains("empty their data directories"));
}

#[test]
fn a_node_joins_an_existing_cluster() {
    let member = NodeInfo { cluster: ClusterId(5), node: NodeId(1), ..info(2) };
    assert_eq!(decide(&info(1), &seen(&[info(3), member]), 3), Step::Join("n2:1".to_owned()));
}

#[test]
fn nodes_that_see_the_same_nodes_compute_the_same_plan() {
    let plan = |infos: [u64; 3]| Plan::of(&infos.map(info).iter().collect::<Vec<_>>(), 1);
    assert_eq!(plan([1, 2, 3]), plan([3, 1, 2]));
    let moved = NodeInfo { peer_addr: "x:9".to_owned(), ..info(2) };
    let cluster = Plan::of(&[&info(1), &moved, &info(3)], 1).cluster();
    assert_eq!(cluster, plan([1, 2, 3]).cluster(), "addresses are no part of it");
    let other = NodeInfo { instance: 99, ..info(2) };
    assert_ne!(cluster, Plan::of(&[&info(1), &other, &info(3)], 1).cluster());
}

#[test]
fn initial_members_of_mixed_versions_start_with_the_newest_common_format() {
    let knows =
        |number, highest| NodeInfo { formats: Formats { lowest: 1, highest }, ..info(number) };
    let pledge = |own: &NodeInfo, others: &[NodeInfo]| match decide(own, &seen(others), 3) {
        Step::Pledge(cluster) => cluster,
        step => panic!("{step:?}"),
    };
    let plan = |format| Plan::of(&[&info(1), &info(2), &info(3)], format).cluster();
    assert_eq!(pledge(&knows(1, 2), &[knows(2, 2), knows(3, 2)]), plan(2));
    let new = knows(1, 2);
    let old = knows(2, 1);
    assert_eq!(pledge(&new, &[old.clone(), knows(3, 2)]), plan(1));
    assert_eq!(pledge(&old, &[new, knows(3, 2)]), plan(1));

    // All nodes were upgraded after pledging to a plan, but before starting the cluster.
    let pledged = |number| NodeInfo { pledge: plan(1), ..knows(number, 2) };
    assert_eq!(pledge(&knows(1, 2), &[pledged(2), knows(3, 2)]), plan(1));
    let Step::Start(started) = decide(&pledged(1), &seen(&[pledged(2), pledged(3)]), 3) else {
        panic!("it does not start")
    };
    assert_eq!(started.format, 1);
}

/// One state of the model: the state of every node, and each node's latest probe results.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ModelState {
    /// For each node: (data directory ID, pledged cluster ID, actual cluster ID).
    nodes: Vec<(u64, u64, u64)>,
    /// `views[a][b]` is the state of node `b` when node `a` last probed it.
    views: Vec<Vec<Option<(u64, u64, u64)>>>,
    /// The number of disk losses so far.
    lost: usize,
    /// Every cluster that ever started.
    started: BTreeSet<u64>,
}

const NODES: usize = 3;

impl ModelState {
    fn new() -> Self {
        let nodes = (1..=NODES as u64).map(|instance| (instance, 0, 0)).collect();
        Self { nodes, views: vec![vec![None; NODES]; NODES], lost: 0, started: BTreeSet::new() }
    }

    fn info(&self, node: usize, (instance, pledge, cluster): (u64, u64, u64)) -> NodeInfo {
        let base = info(node as u64 + 1);
        NodeInfo { instance, pledge: ClusterId(pledge), cluster: ClusterId(cluster), ..base }
    }

    /// Returns all states that follow from one event: a probe, a decision based on possibly stale
    /// probe results, or a disk loss.
    fn next(&self, losses: usize) -> Vec<Self> {
        let mut all = Vec::new();
        for node in 0..NODES {
            for other in (0..NODES).filter(|other| *other != node) {
                let mut world = self.clone();
                world.views[node][other] = Some(self.nodes[other]);
                all.push(world);
            }
            all.extend(self.decided(node));
            if self.lost < losses {
                let mut world = self.clone();
                world.lost += 1;
                world.nodes[node] = (10 * (world.lost as u64) + node as u64, 0, 0);
                world.views[node] = vec![None; NODES];
                all.push(world);
            }
        }
        all
    }

    fn decided(&self, node: usize) -> Option<Self> {
        let (instance, _, cluster) = self.nodes[node];
        if cluster != 0 {
            return None;
        }
        let own = self.info(node, self.nodes[node]);
        let views = self.views[node].iter().enumerate();
        let others: Vec<_> =
            views.filter_map(|(other, view)| view.map(|view| self.info(other, view))).collect();
        let mut world = self.clone();
        match decide(&own, &seen(&others), NODES) {
            Step::Pledge(cluster) => world.nodes[node] = (instance, cluster.0, 0),
            Step::Start(plan) => {
                let cluster = plan.cluster().0;
                world.nodes[node] = (instance, cluster, cluster);
                world.started.insert(cluster);
            }
            // Waiting and joining never create a cluster, so the model ignores these steps.
            Step::Wait(_) | Step::Join(_) => return None,
        }
        Some(world)
    }
}

/// Returns all model states that are reachable with at most `losses` disk losses.
fn explore(losses: usize) -> BTreeSet<ModelState> {
    let mut known = BTreeSet::from([ModelState::new()]);
    let mut open = vec![ModelState::new()];
    while let Some(world) = open.pop() {
        for next in world.next(losses) {
            if known.insert(next.clone()) {
                open.push(next);
            }
        }
    }
    known
}

#[test]
fn in_every_order_of_events_one_cluster_at_most_is_bootstrapped() {
    let worlds = explore(1);
    assert!(worlds.iter().any(|world| world.started.len() == 1));
    assert!(worlds.iter().all(|world| world.started.len() <= 1));
    println!("{} worlds", worlds.len());
}

#[test]
fn without_disk_loss_all_nodes_can_start_from_every_reachable_state() {
    for world in explore(0) {
        let mut world = world;
        // Let each node probe all other nodes and decide, for enough rounds to converge.
        for _ in 0..4 {
            for node in 0..NODES {
                for other in (0..NODES).filter(|other| *other != node) {
                    world.views[node][other] = Some(world.nodes[other]);
                }
                world = world.decided(node).unwrap_or(world);
            }
        }
        assert!(world.nodes.iter().all(|(_, _, cluster)| *cluster != 0), "{:?}", world.nodes);
    }
}

#[test]
fn nodes_must_agree_on_the_number_of_shards_before_committing_to_a_cluster_id() {
    let with =
        |number, shards| NodeInfo { sharding: NodeShardingRole::Root { shards }, ..info(number) };
    assert!(
        waits_for(&with(1, 4), &[with(2, 4), with(3, 8)]).starts_with("n3 is configured with 8")
    );
    assert!(waits_for(&info(1), &[with(2, 4), info(3)]).starts_with("n2 is configured with 4"));
    let pledge = |shards| decide(&with(1, shards), &seen(&[with(2, shards), with(3, shards)]), 3);
    assert!(matches!(pledge(4), Step::Pledge(_)) && pledge(4) != pledge(8));
}
