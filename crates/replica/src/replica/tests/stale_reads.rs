//! Tests how soon the stale reads of a follower see the leader's writes.

use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_env::Mono;

use super::cluster::Cluster;
use super::world::{ReplicaSetup, TICK_MS};
use crate::encoding::frames::Frame;

const LEADER: usize = 0;
const READER: usize = 2;

fn cluster() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.start((0..3).map(|_| ReplicaSetup::new(3)).collect());
    cluster.nodes[READER].speak_as("reader");
    cluster.nodes[READER].read_stale();
    cluster
}

/// Runs `command` without letting time pass. Returns the reply that the client called `reader`
/// receives meanwhile, if any.
fn run(cluster: &mut Cluster, node: usize, command: &str) -> Option<String> {
    cluster.shown.clear();
    cluster.nodes[node].command(command);
    cluster.settle();
    reply(cluster)
}

fn reply(cluster: &Cluster) -> Option<String> {
    cluster.shown.lines().find_map(|line| line.strip_prefix("n3: reader < ")).map(str::to_owned)
}

/// Writes a key, and returns the followers that apply the write before the next heartbeat.
fn notified_followers(cluster: &mut Cluster) -> Vec<usize> {
    run(cluster, LEADER, "SET k v");
    let applied = |node: usize| cluster.nodes[node].replica.applied();
    (1..3).filter(|node| applied(*node) == applied(LEADER)).collect()
}

#[test]
fn even_the_first_stale_read_sees_the_write_that_was_just_acknowledged() {
    let mut cluster = cluster();
    for length in 1..=3 {
        run(&mut cluster, LEADER, "APPEND k x");
        assert_eq!(run(&mut cluster, READER, "STRLEN k"), Some(length.to_string()));
    }
}

#[test]
fn a_stale_read_that_arrives_before_the_commit_notification_sees_the_write() {
    let mut cluster = cluster();
    run(&mut cluster, READER, "GET k");
    // The leader forgets the subscription, so that the test can deliver the notification late.
    cluster.nodes[LEADER].replica.local.links.commits.on_tick(Mono(Duration::MAX));
    run(&mut cluster, LEADER, "SET k v");
    assert_eq!(run(&mut cluster, READER, "STRLEN k"), None);
    let leader = &cluster.nodes[LEADER].replica;
    let notification = Frame::Committed { index: leader.applied(), term: leader.term() };
    cluster.nodes[READER].replica.hear(NodeId(1), notification);
    cluster.settle();
    assert_eq!(reply(&cluster).as_deref(), Some("1"));
}

#[test]
fn a_stale_read_waits_for_the_latest_announced_commit_even_if_another_read_waits() {
    let mut cluster = cluster();
    run(&mut cluster, READER, "GET k");
    cluster.nodes[LEADER].replica.local.links.commits.on_tick(Mono(Duration::MAX));
    run(&mut cluster, LEADER, "SET k v");
    assert_eq!(run(&mut cluster, READER, "STRLEN k"), None);
    // The leader announces a second entry before the follower has applied the first one.
    let leader = &cluster.nodes[LEADER].replica;
    let (first, term) = (leader.applied(), leader.term());
    for index in [first, first.next()] {
        cluster.nodes[READER].replica.hear(NodeId(1), Frame::Committed { index, term });
    }
    assert_eq!(run(&mut cluster, READER, "STRLEN k"), None);
    assert_eq!(cluster.nodes[READER].replica.applied(), first);
}

#[test]
fn only_a_follower_with_recent_stale_reads_is_notified_of_commits() {
    let mut cluster = cluster();
    assert!(notified_followers(&mut cluster).is_empty());
    run(&mut cluster, READER, "GET k");
    cluster.pass(50_000);
    assert_eq!(notified_followers(&mut cluster), [READER]);
    cluster.pass(12_000);
    assert!(notified_followers(&mut cluster).is_empty());
}

#[test]
fn a_stale_read_is_served_if_the_leader_does_not_reply() {
    let mut cluster = cluster();
    cluster.isolated = Some(NodeId(3));
    assert_eq!(run(&mut cluster, READER, "STRLEN k"), None);
    cluster.pass(TICK_MS);
    assert_eq!(reply(&cluster).as_deref(), Some("0"));
}

#[test]
fn a_follower_that_stays_behind_serves_most_stale_reads_without_waiting() {
    let mut cluster = cluster();
    run(&mut cluster, READER, "GET k");
    let (index, term) = (quorate_consensus::Index(1000), cluster.nodes[LEADER].replica.term());
    cluster.nodes[READER].replica.hear(NodeId(1), Frame::Committed { index, term });
    let mut waits = 0;
    for _ in 0..100 {
        if run(&mut cluster, READER, "GET k").is_none() {
            waits += 1;
            cluster.pass(TICK_MS);
        }
        assert!(reply(&cluster).is_some());
    }
    assert!((1..=20).contains(&waits), "{waits} reads waited");
}
