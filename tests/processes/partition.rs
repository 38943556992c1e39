//! Tests a cluster under network delay, packet loss and partitions. Each node runs in its own
//! network namespace.

use std::time::Instant;

use crate::cluster::Cluster;
use crate::patience::measured;
use crate::wire::{LinkRule, VirtualNet};
use crate::writer::WriteLoad;

const NODES: usize = 3;
const CLIENTS: usize = 4;
const WARM: usize = 60;

/// Starts a three-node cluster on its own virtual network, and runs `test` on it.
fn on_a_wire(test: fn(&mut Cluster, &mut VirtualNet)) {
    let Some(mut wire) = VirtualNet::between(NODES, crate::seed::get()) else { return };
    wire.run(|wire| {
        let mut cluster = Cluster::empty(&[]);
        for _ in 0..NODES {
            wire.add(&mut cluster, |_| ());
        }
        cluster.wait_for_voters(NODES);
        test(&mut cluster, wire);
    });
}

/// Blocks the leader's packets in one direction under load. The other nodes must elect a new
/// leader, and the old leader must rejoin afterwards.
fn cut_the_leader(
    cluster: &mut Cluster,
    wire: &mut VirtualNet,
    cut: fn(&mut VirtualNet, usize, usize, LinkRule),
) {
    let load = WriteLoad::judged(cluster, CLIENTS);
    load.go_on(WARM);
    for _ in 0..2 {
        let (leader, followers) = (cluster.leader(), cluster.followers());
        let moment = Instant::now();
        followers.iter().for_each(|&follower| cut(wire, leader, follower, LinkRule::CUT));
        let next = cluster.leader_among(&followers);
        measured("the others agreed on a new leader after", &moment.elapsed());
        assert_ne!(next, leader);
        measured("writes went on after", &load.resumed_after(moment));
        load.go_on(WARM);
        let (_, lost) = match wire.counts(leader, next) {
            (_, 0) => wire.counts(next, leader),
            counts => counts,
        };
        assert!(lost > 0, "nothing was lost: the wire was not cut");
        let moment = Instant::now();
        followers.iter().for_each(|&follower| cut(wire, leader, follower, LinkRule::default()));
        cluster.wait_until_ready();
        measured("healed after", &moment.elapsed());
    }
    load.go_on(WARM);
    load.prove(cluster);
}

#[test]
fn a_leader_that_cannot_receive_packets_is_replaced() {
    on_a_wire(|cluster, wire| {
        cut_the_leader(cluster, wire, |wire, leader, other, rule| wire.set(other, leader, rule));
    });
}

#[test]
fn a_leader_that_cannot_send_packets_is_replaced() {
    on_a_wire(|cluster, wire| {
        cut_the_leader(cluster, wire, |wire, leader, other, rule| wire.set(leader, other, rule));
    });
}

#[test]
fn a_follower_cut_off_in_one_direction_does_not_depose_the_leader() {
    on_a_wire(|cluster, wire| {
        let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
        let load = WriteLoad::judged(cluster, CLIENTS);
        for (from, to) in [(leader, follower), (follower, leader)] {
            wire.set(from, to, LinkRule::CUT);
            load.go_on(2 * WARM);
            let others: Vec<_> = (0..NODES).filter(|&node| node != follower).collect();
            assert_eq!(cluster.leader_among(&others), leader);
            wire.set(from, to, LinkRule::default());
            cluster.wait_until_ready();
        }
        load.prove(cluster);
    });
}

#[test]
fn packet_delay_and_loss_only_slow_the_cluster_down() {
    on_a_wire(|cluster, wire| {
        wire.set_all(LinkRule { delay_ms: 15, jitter_ms: 30, loss_percent: 3 });
        let started = Instant::now();
        let load = WriteLoad::judged(cluster, CLIENTS);
        load.go_on(3 * WARM);
        let took = started.elapsed();
        measured(&format!("{} writes over bad wires", 3 * WARM), &took);
        wire.set_all(LinkRule::default());
        load.prove(cluster);
        let lost: u64 = (0..NODES).map(|node| wire.counts(node, (node + 1) % NODES).1).sum();
        assert!(lost > 0, "nothing was lost: the wire is too good");
    });
}
