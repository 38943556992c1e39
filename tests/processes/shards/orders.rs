//! Tests the `quorate` commands with which an operator splits shards and balances them across
//! nodes.

use super::wait_for_members;
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, until};
use crate::quorate::{done, json, run};

#[test]
fn an_operator_shards_one_node_balances_over_four_nodes_and_removes_the_first() {
    let mut cluster = Cluster::of(1);
    let first = cluster.addr(0).to_owned();
    let at = |words: &'static str| Vec::from_iter(words.split(' ').chain(["--addr", &first]));
    cluster.tell(0, &["MSET", "foo", "1", "bar", "2"]);
    let refused = until("the format allows shards", LONG, || {
        let ended = run(&at("shard grow 2"));
        if ended.err.contains("MSET") { Ok(ended) } else { Err(ended.err) }
    });
    assert!(refused.code == Some(1) && refused.err.contains("--force"), "{refused:?}");
    let grown = run(&at("shard grow 2 --force"));
    assert!(grown.err.contains("can't be undone"), "{}", grown.err);
    assert_eq!((grown.code, grown.out.trim()), (Some(0), "the cluster has 2 shards"));
    assert_eq!(done(&at("shard split --key foo")).trim(), "shard 3 has the slots 12182-12182");
    assert_eq!(run(&at("shard cancel")).code, Some(1));
    assert_eq!(run(&at("shard adopt")).code, Some(2));

    for _ in 0..3 {
        cluster.add(JoinMode::Join);
    }
    wait_for_members(&cluster, "n1 n2 n3 n4");
    let planned = json(&at("shard balance --dry-run"));
    assert_eq!(planned["moves"].as_array().unwrap().len(), 3, "{planned}");
    assert!(done(&at("shard balance")).ends_with("no move is left\n"));
    until("the node without a vote in the root is not called a spare", LONG, || {
        let tables = ["status", "member list"].map(|command| run(&at(command)).out);
        let is_right = |it: &String| it.contains(" shard-voter ") && !it.contains("  spare ");
        if tables.iter().all(is_right) { Ok(()) } else { Err(tables.concat()) }
    });
    assert!(done(&at("member remove n1 --dry-run")).contains("holds a voting replica of"));
    assert!(done(&at("member remove n1")).contains("no longer a member"));
    assert_eq!(cluster.wait_for_end(0, LONG).code(), Some(3));
    wait_for_members(&cluster, "n2 n3 n4");
    assert_eq!(cluster.ask::<[String; 2]>(3, &["MGET", "foo", "bar"]), ["1", "2"]);
}
