//! Tests the topology that Redis clients see, and the default that a cluster stores for it.

use serde_json::Value;

use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, until};
use crate::{http, quorate};

const SHARDED: &[&str] = &["--cluster-mode", "--shards", "3"];
/// The environment variables in the output of `helm template`.
const CHART: &[(&str, &str)] = &[("QUORATE_INITIAL_ALWAYS_PRIMARY", "true")];
const CHART_OF_0_6: &[(&str, &str)] = &[CHART[0], ("QUORATE_ALWAYS_PRIMARY", "true")];

fn owned(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn start(flags: &[&str], variables: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::empty(flags);
    for mode in [JoinMode::Bootstrap, JoinMode::Join, JoinMode::Join] {
        cluster.add_as(mode, |recipe| recipe.variables = owned(variables));
    }
    cluster.wait_for_voters(3);
    cluster.wait_until_ready();
    cluster
}

fn restart(cluster: &mut Cluster, node: usize, variables: &[(&str, &str)]) {
    cluster.terminate(node);
    cluster.recipe_mut(node).variables = owned(variables);
    cluster.restart(node);
    cluster.wait_until_ready();
}

/// Returns true if the node's Cluster map contains exactly one master.
fn has_one_master(cluster: &Cluster, node: usize) -> bool {
    cluster.ask::<String>(node, &["CLUSTER", "NODES"]).matches("master").count() == 1
}

fn is_always_primary(cluster: &Cluster, node: usize) -> bool {
    let info: String = cluster.ask(node, &["INFO", "raft", "replication"]);
    info.contains("always_primary:1") && info.contains("role:master\r\nconnected_slaves:0\r\n")
}

/// Asserts that `observe` returns `expected` on every running node.
fn expect(cluster: &Cluster, observe: fn(&Cluster, usize) -> bool, expected: bool) {
    for node in cluster.running() {
        until("the node presents the expected topology", LONG, || {
            let is_expected = observe(cluster, node) == expected;
            is_expected.then_some(()).ok_or(format!("node {node} does not report {expected}"))
        });
    }
}

/// Returns the finding of `quorate doctor`, and checks that `/v1/doctor` agrees.
fn doctor_finding(cluster: &Cluster, what: &str) -> Option<String> {
    let finding_in = |json: &str| {
        let report: Value = serde_json::from_str(json).unwrap();
        let finding =
            report["findings"].as_array().unwrap().iter().find(|it| it["what"] == what)?;
        finding["found"].as_str().map(str::to_owned)
    };
    until("the command and the route agree", LONG, || {
        let ended = quorate::run(&["doctor", "--addr", cluster.addr(0), "--output", "json"]);
        let of_command = finding_in(&ended.out);
        let of_route = finding_in(&http::get(cluster.addr(0), "/v1/doctor").unwrap().text());
        if of_command == of_route {
            Ok(of_command)
        } else {
            Err(format!("{of_command:?}, but {of_route:?}"))
        }
    })
}

#[test]
fn doctor_names_the_member_whose_cluster_map_differs() {
    let mut cluster = start(SHARDED, &[("QUORATE_CLUSTER_DIRECT_ROUTING", "true")]);
    expect(&cluster, has_one_master, false);
    assert_eq!(doctor_finding(&cluster, "cluster-direct-routing"), None);
    restart(&mut cluster, 1, &[]);
    until("the member reports one master", LONG, || {
        has_one_master(&cluster, 1).then_some(()).ok_or("several masters".to_owned())
    });
    let found = doctor_finding(&cluster, "cluster-direct-routing").unwrap();
    assert!(found.ends_with("but disabled on n2"), "{found}");
}

#[test]
fn the_chart_does_not_enable_always_primary_in_an_existing_cluster() {
    let mut cluster = start(&[], &[]);
    restart(&mut cluster, 0, CHART);
    restart(&mut cluster, 1, CHART_OF_0_6);
    expect(&cluster, is_always_primary, false);
}

#[test]
fn a_cluster_keeps_its_stored_always_primary_unless_a_flag_disables_it() {
    let mut cluster = start(&[], CHART);
    restart(&mut cluster, 0, &[]);
    expect(&cluster, is_always_primary, true);
    let listed = quorate::done(&["config", "get", "always-primary", "--addr", cluster.addr(0)]);
    let words = Vec::from_iter(listed.split_whitespace()).join(" ");
    assert!(words.contains("always-primary restart all true the cluster"), "{listed}");

    cluster.recipe_mut(1).flags.push("--always-primary=false".to_owned());
    restart(&mut cluster, 1, CHART);
    let found = doctor_finding(&cluster, "always-primary").unwrap();
    assert!(found.ends_with("but disabled on n2"), "{found}");
}

#[test]
fn bootstrap_expect_stores_the_helm_charts_always_primary_default() {
    let mut cluster = Cluster::empty(&[]);
    let nodes = [(); 3].map(|()| cluster.plan(&["--bootstrap-expect", "3"]));
    let peers = format!("--peers={}", cluster.addrs().join(","));
    for node in nodes {
        cluster.recipe_mut(node).flags.push(peers.clone());
        cluster.recipe_mut(node).variables = owned(CHART);
        cluster.restart(node);
    }
    cluster.wait_for_voters(3);
    cluster.add(JoinMode::Join);
    cluster.wait_for_voters(4);
    expect(&cluster, is_always_primary, true);
}

#[test]
fn the_http_host_flag_accepts_a_url_and_ignores_a_wildcard_with_a_warning() {
    use std::io::{Read as _, Write as _};

    let cluster = Cluster::with_flags(1, &["--http-host", "https://kv.example/ui,*.example"]);
    cluster.wait_for_log(0, "\"*.example\", which is not a host name");
    for (host, status) in [("kv.example", "HTTP/1.1 200"), ("other.example", "HTTP/1.1 421")] {
        let mut stream = std::net::TcpStream::connect(cluster.addr(0)).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        let request = format!("GET /v1/node HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with(status), "{host}: {response}");
    }
}

#[test]
fn replicas_see_a_write_long_before_the_next_heartbeat() {
    const WRITES: usize = 60;
    for flags in [&[], SHARDED] {
        // Heartbeats are 450 ms apart.
        let cluster = Cluster::with_stable_leader(3, flags);
        cluster.wait_until_ready();
        let leader = cluster.leader();
        let mut reader = connect(cluster.addr((leader + 1) % 3)).unwrap();
        command(&["READONLY"]).exec(&mut reader).unwrap();
        let mut late = 0;
        for number in 0..WRITES {
            let key = format!("k{number}");
            cluster.tell(leader, &["SET", &key, "v"]);
            let written = std::time::Instant::now();
            while !command(&["EXISTS", &key]).query::<bool>(&mut reader).unwrap() {
                assert!(written.elapsed() < LONG, "{key} never appears");
            }
            late += usize::from(written.elapsed().as_millis() > 150);
        }
        assert!(late <= WRITES / 5, "{late} of {WRITES} writes appeared late with {flags:?}");
    }
}
