//! Tests what happens to a command if one of its frames is lost while the links stay up.

use quorate_consensus::NodeId;

use super::cluster::Cluster;
use super::world::ReplicaSetup;

const LEADER: usize = 0;
const WORKER: usize = 2;

fn cluster() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.start((0..3).map(|_| ReplicaSetup::new(3)).collect());
    cluster.nodes[WORKER].speak_as("worker");
    cluster
}

/// Runs `command` on `node`, and drops all resulting frames from and to n3, the node of the client
/// called `worker`.
fn run_with_lost_frames(cluster: &mut Cluster, node: usize, command: &str) {
    cluster.isolated = Some(NodeId(3));
    cluster.nodes[node].command(command);
    cluster.settle();
    cluster.isolated = None;
}

fn reply(cluster: &Cluster) -> Option<&str> {
    cluster.shown.lines().find_map(|line| line.strip_prefix("n3: worker < "))
}

#[test]
fn an_idle_follower_finds_out_that_its_forwarded_pop_was_lost_and_sends_it_again() {
    let mut cluster = cluster();
    cluster.nodes[LEADER].command("RPUSH q job");
    cluster.pass(500);
    run_with_lost_frames(&mut cluster, WORKER, "BLPOP q 0");
    cluster.pass(1000);
    assert_eq!(reply(&cluster), None);
    cluster.pass(2000);
    assert!(reply(&cluster).is_some_and(|reply| reply.contains("job")), "{}", cluster.shown);
}

#[test]
fn a_blocked_blpop_is_served_later_if_the_frames_after_a_push_are_lost() {
    let mut cluster = cluster();
    cluster.nodes[WORKER].command("BLPOP q 0");
    cluster.pass(500);
    run_with_lost_frames(&mut cluster, LEADER, "RPUSH q job");
    cluster.pass(1000);
    assert_eq!(reply(&cluster), None);
    cluster.pass(5000);
    assert!(reply(&cluster).is_some_and(|reply| reply.contains("job")), "{}", cluster.shown);
}

#[test]
fn a_lost_write_is_sent_again_unless_it_is_a_script_that_may_have_been_killed() {
    for (command, is_retried) in
        [("INCR n", true), ("EVAL return(redis.call('INCR','n')) 0", false)]
    {
        let mut cluster = cluster();
        run_with_lost_frames(&mut cluster, WORKER, command);
        cluster.pass(2500);
        let reply = reply(&cluster).expect("a later batch proves the loss");
        assert_eq!(
            (reply == "1", reply.contains("interrupted")),
            (is_retried, !is_retried),
            "{reply}"
        );
    }
}
