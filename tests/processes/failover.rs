//! Tests that unmodified client libraries fail over without missing a write when their node fails.
//! The client programs are in `failover/`.

use std::time::Duration;

use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::patience::{LONG, say, until};
use crate::quorate::binary;
use crate::tool;
use crate::wire::VirtualNet;

const TRIAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/failover/trial.py");
const CLIENTS: [&str; 3] = ["redis-py/sentinel", "django-redis/sentinel", "redis-py/cluster"];
const LIMIT: Duration = Duration::from_secs(400);

fn clients_go_on(fault: &str, security: &str) {
    let has_clients = tool::is_permitted(&["python3", "-c", "import redis, django_redis"]);
    if !has_clients || !tool::is_there(&["redis-cli", "-v"]) || VirtualNet::between(1, 0).is_none()
    {
        return;
    }
    let trial = ["python3", TRIAL, binary()];
    let options = ["--faults", fault, "--security", security, "--only"];
    say(&tool::output_of(&[&trial[..], &options, &CLIENTS].concat(), "", LIMIT));
}

#[test]
fn clients_with_tls_fail_over_when_their_node_is_killed() {
    clients_go_on("kill", "tls");
}

#[test]
fn clients_with_a_password_fail_over_when_their_node_is_cut_off() {
    clients_go_on("cut", "password");
}

#[test]
fn clients_fail_over_when_their_node_is_shut_down() {
    clients_go_on("shutdown", "plain");
}

#[test]
fn sentinel_get_master_addr_returns_the_leader_on_any_node_even_to_a_limited_user() {
    let cluster = Cluster::with_flags(3, &["--master-name", "sessions"]);
    cluster.tell(0, &["ACL", "SETUSER", "app", "on", ">secret", "~*", "+get"]);
    for node in 0..3 {
        let mut connection = connect(cluster.addr(node)).unwrap();
        command(&["AUTH", "app", "secret"]).query::<()>(&mut connection).unwrap();
        let mut ask = |name| {
            let asked = command(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name]);
            asked.query::<Option<Vec<String>>>(&mut connection).unwrap().map(|it| it.join(":"))
        };
        assert_eq!(ask("quorate"), None);
        until("it names the leader", LONG, || match ask("sessions") {
            Some(addr) if addr == cluster.addr(cluster.leader()) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

#[test]
fn with_always_primary_every_node_reports_itself_as_a_primary_and_accepts_writes() {
    let cluster = Cluster::with_flags(3, &["--always-primary"]);
    for node in 0..3 {
        let info: String = cluster.ask(node, &["INFO", "replication"]);
        assert!(info.contains("role:master\r\nconnected_slaves:0\r\n"), "{info}");
        cluster.tell(node, &["SET", "k", "v"]);
    }
}

#[test]
fn in_cluster_mode_every_node_knows_the_keys_of_a_slot() {
    let cluster = Cluster::with_flags(3, &["--cluster-mode"]);
    cluster.tell(0, &["MSET", "{bar}1", "v", "{bar}2", "v", "foo", "v"]);
    for node in 0..3 {
        assert_eq!(cluster.ask::<u16>(node, &["CLUSTER", "KEYSLOT", "bar"]), 5061);
        assert_eq!(cluster.ask::<u64>(node, &["CLUSTER", "COUNTKEYSINSLOT", "5061"]), 2);
        let keys: Vec<String> = cluster.ask(node, &["CLUSTER", "GETKEYSINSLOT", "12182", "9"]);
        assert_eq!(keys, ["foo"]);
    }
}

#[test]
fn a_node_without_a_majority_replies_clusterdown_before_it_closes_a_connection() {
    let mut cluster = Cluster::of(3);
    let mut idle = connect(cluster.addr(0)).unwrap();
    command(&["SET", "k", "v"]).query::<()>(&mut idle).unwrap();
    cluster.kill(&[1, 2]);
    cluster.wait_for_log(0, "cut off from the majority");
    let refused = command(&["SET", "k", "w"]).query::<()>(&mut idle).unwrap_err();
    assert_eq!(refused.code(), Some("CLUSTERDOWN"), "{refused}");
    let closed = command(&["PING"]).query::<()>(&mut idle).unwrap_err();
    assert!(closed.is_io_error(), "{closed}");
}
