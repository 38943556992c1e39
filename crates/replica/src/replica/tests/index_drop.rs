//! Tests FT.DROPINDEX with DD on an index that needs three steps.

use quorate_consensus::NodeId;

use super::cluster::Cluster;
use super::world::ReplicaSetup;

/// Starts three nodes with 5,000 documents, and one invalid document that DD must keep.
fn indexed() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.start(Vec::from_iter((0..3).map(|_| ReplicaSetup::new(3))));
    let fill = "for n = 1, 5000 do redis.call('HSET', 'd' .. n, 'n', n) end";
    cluster.nodes[0].submit(vec!["EVAL", fill, "0"]);
    send(&mut cluster, 0, &["HSET d3x n x", "FT.CREATE i PREFIX 1 d SCHEMA n NUMERIC"]);
    cluster.pass(90);
    cluster.nodes[2].speak_as("b");
    cluster.shown.clear();
    cluster
}

fn send(cluster: &mut Cluster, node: usize, lines: &[&str]) {
    lines.iter().for_each(|line| cluster.nodes[node].command(line));
}

fn replies<'a>(cluster: &'a Cluster, prefix: &str) -> Vec<&'a str> {
    cluster.shown.lines().filter_map(|line| line.strip_prefix(prefix)).collect()
}

/// Starts the command on n3, and stops the log of n3, so that n3 cannot send the second step.
fn after_first_step() -> Cluster {
    let mut cluster = indexed();
    cluster.nodes[2].outside.held.lock().unwrap().insert("log".to_owned());
    send(&mut cluster, 2, &["FT.DROPINDEX i DD", "DBSIZE"]);
    cluster.pass(90);
    send(&mut cluster, 0, &["DBSIZE"]);
    cluster.pass(90);
    assert_eq!(replies(&cluster, "n1: a < "), ["2953"], "{}", cluster.shown);
    cluster
}

fn resume(cluster: &mut Cluster, ms: u64) {
    cluster.nodes[2].outside.held.lock().unwrap().clear();
    cluster.pass(ms);
}

#[test]
fn dropindex_continues_under_a_new_leader_and_later_commands_wait_for_it() {
    let mut cluster = after_first_step();
    cluster.isolated = Some(NodeId(1));
    resume(&mut cluster, 2000);
    assert_eq!(replies(&cluster, "n3: b < "), ["OK", "1"], "{}", cluster.shown);
}

#[test]
fn an_interrupted_command_reports_an_unknown_outcome_and_can_be_repeated() {
    let mut cluster = after_first_step();
    cluster.disconnect(NodeId(3));
    resume(&mut cluster, 10_000);
    assert!(replies(&cluster, "n3: b < ")[0].contains("outcome unknown"), "{}", cluster.shown);
    send(&mut cluster, 0, &["FT.DROPINDEX i DD", "DBSIZE"]);
    cluster.pass(300);
    assert_eq!(replies(&cluster, "n1: a < "), ["2953", "OK", "1"]);
}

#[test]
fn an_unfinished_dropindex_does_not_continue_on_a_new_index_of_the_same_name() {
    let mut cluster = after_first_step();
    send(&mut cluster, 0, &["FT.DROPINDEX i", "FT.CREATE i SCHEMA n NUMERIC"]);
    cluster.pass(90);
    resume(&mut cluster, 300);
    let replies = replies(&cluster, "n3: b < ");
    assert!(replies[0].contains("Unknown index name") && replies[1] == "2953", "{replies:?}");
    assert!(replies[0].contains("only some documents") && !replies[0].contains("repeat"));
}

#[test]
fn a_transaction_deletes_all_documents_atomically() {
    let mut cluster = indexed();
    send(&mut cluster, 2, &["MULTI", "FT.DROPINDEX i DD", "DBSIZE", "EXEC"]);
    cluster.pass(90);
    assert_eq!(replies(&cluster, "n3: b < "), ["[OK, 1]"]);
}
