//! Tests JSON documents on real nodes: both protocols, transactions, scripts, shards and upgrades.

use crate::client::connect;
use crate::cluster::{Cluster, ENGINES, JoinMode, SHARDS};
use crate::patience::{LONG, until};
use crate::tracking::{Connection, play};

/// With four shards, each of these keys is in a different shard.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// `old` uses RESP2, and the other connections use RESP3.
const SCRIPT: &str = r#"
a: JSON.SET a $ '{"n":1,"s":"x"}'; JSON.SET b $ '{"n":2}' => OK; OK
far: JSON.MGET a c b a $.n => [[1] nil [2] [1]]
old: JSON.TYPE a; JSON.TYPE c; JSON.NUMINCRBY a $.* 1 => object; nil; [2,null]
far: JSON.TYPE a; JSON.TYPE c; JSON.NUMINCRBY a $.* 1 => [object]; [nil]; [3 nil]
far: MULTI; JSON.NUMMULTBY a n 1.5; JSON.TYPE a $.n => OK; QUEUED; QUEUED
far: EXEC => [[4.5] [[number]]]
far: EVAL "return redis.call('JSON.NUMINCRBY', KEYS[1], '$.*', 1)" 1 a => [5.5,null]
far: EVAL "redis.setresp(3) return redis.call('JSON.TYPE', KEYS[1])" 1 a => [object]
a: JSON.GET a => {"n":5.5,"s":"x"}
"#;

/// Waits until the groups of all [`KEYS`] accept JSON commands from `node`.
fn wait_for_format(cluster: &Cluster, node: usize) {
    let mut connection = Connection::open(cluster.addr(node), "3");
    for key in KEYS {
        until("the cluster format is raised", LONG, || {
            connection.send(&format!("JSON.GET {key}"));
            let reply = connection.receive();
            if reply == "nil" { Ok(()) } else { Err(reply) }
        });
    }
}

#[test]
fn json_commands_reply_correctly_in_resp2_and_resp3_on_both_engines_and_with_shards() {
    for flags in ENGINES.into_iter().chain([SHARDS]) {
        let cluster = Cluster::with_stable_leader(3, flags);
        (0..2).for_each(|node| wait_for_format(&cluster, node));
        play(SCRIPT, [cluster.addr(0), cluster.addr(1)]);
    }
}

#[test]
fn documents_and_their_acl_rules_are_refused_until_the_cluster_is_upgraded() {
    let source = Cluster::of(1);
    source.tell(0, &["JSON.SET", "a", "$", "[1]"]);
    let dump: Vec<u8> = source.ask(0, &["DUMP", "a"]);
    let restore = |cluster: &Cluster| {
        let mut connection = connect(cluster.addr(0)).unwrap();
        redis::cmd("RESTORE").arg(&["a", "0"]).arg(&dump).exec(&mut connection)
    };

    let mut cluster = Cluster::empty(&[]);
    cluster.add_as(JoinMode::Bootstrap, |recipe| {
        recipe.variables = vec![("QUORATE_TEST_FORMATS".to_owned(), "1-4".to_owned())];
    });
    cluster.wait_for_voters(1);
    let mut connection = Connection::open(cluster.addr(0), "3");
    for (line, expected) in [
        ("JSON.SET a $ 1", "'json.set' is unavailable"),
        ("ACL SETUSER ann +@all -@json", "'@json' is unavailable"),
        (r#"EVAL "return redis.call('JSON.SET', 'a', '$', 1)" 0"#, "Unknown Redis command"),
    ] {
        connection.send(line);
        let reply = connection.receive();
        assert!(reply.contains(expected), "{line}: {reply}");
    }
    assert!(restore(&cluster).unwrap_err().to_string().contains("is unavailable"));

    cluster.terminate(0);
    cluster.recipe_mut(0).variables.clear();
    cluster.restart(0);
    cluster.wait_until_ready();
    wait_for_format(&cluster, 0);
    restore(&cluster).unwrap();
    assert_eq!(cluster.ask::<String>(0, &["JSON.GET", "a"]), "[1]");
}
