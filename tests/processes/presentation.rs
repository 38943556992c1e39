//! Tests that an upgrade does not change what clients see. The binary under test represents earlier
//! releases by supporting only their cluster formats.

use serde_json::Value;

use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, until};
use crate::{http, quorate};

const SHARDED: &[&str] = &["--cluster-mode", "--shards", "3"];
const FORMATS_OF_0_4: (&str, &str) = ("QUORATE_TEST_FORMATS", "1-4");
const FORMATS_OF_0_5: (&str, &str) = ("QUORATE_TEST_FORMATS", "1-5");
const CHART_OF_0_5: (&str, &str) = ("QUORATE_ALWAYS_PRIMARY", "true");
/// The environment variables in the output of `helm template`.
const CHART: &[(&str, &str)] = &[("QUORATE_INITIAL_ALWAYS_PRIMARY", "true"), CHART_OF_0_5];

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

/// Upgrades the cluster by a full restart, and then adds a node without variables. Calls `check`
/// after each step, also while the last node is still down.
fn upgrade(cluster: &mut Cluster, variables: &[(&str, &str)], check: impl Fn(&Cluster)) {
    check(cluster);
    cluster.kill(&[0, 1, 2]);
    for nodes in [&[0, 1][..], &[2]] {
        for &node in nodes {
            cluster.recipe_mut(node).variables = owned(variables);
            cluster.restart(node);
        }
        cluster.wait_until_ready();
        check(cluster);
    }
    for node in 0..3 {
        until("the format is raised", LONG, || match cluster.status(node)?.number("/format") {
            6.. => Ok(()),
            format => Err(format!("format {format}")),
        });
    }
    check(cluster);
    cluster.add(JoinMode::Join);
    cluster.wait_for_voters(4);
    check(cluster);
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
fn a_sharded_cluster_of_0_4_keeps_its_map_after_an_upgrade_and_a_restore() {
    let mut cluster = start(SHARDED, &[FORMATS_OF_0_4]);
    upgrade(&mut cluster, &[], |cluster| expect(cluster, has_one_master, false));
    let log = cluster.log_text(0);
    let mut root_lines = log.lines().filter(|line| !line.contains("shard="));
    assert!(!root_lines.any(|line| line.contains("writes format 5")), "the map changed briefly");

    assert_eq!(doctor_finding(&cluster, "cluster-direct-routing"), None);
    restart(&mut cluster, 1, &[("QUORATE_CLUSTER_DIRECT_ROUTING", "false")]);
    until("the explicit setting wins", LONG, || {
        has_one_master(&cluster, 1).then_some(()).ok_or("several masters".to_owned())
    });
    let found = doctor_finding(&cluster, "cluster-direct-routing").unwrap();
    assert!(found.ends_with("but disabled on n2"), "{found}");

    let path = |name| cluster.dir().join(name).to_str().unwrap().to_owned();
    let (file, data) = (path("backup"), path("restored"));
    quorate::done(&["backup", "create", &file, "--addr", cluster.addr(0)]);
    quorate::done(&[
        "backup",
        "restore",
        &file,
        "--data-dir",
        &data,
        "--id",
        "n1",
        "--engine",
        "memory",
    ]);
    let mut restored = Cluster::empty(&["--cluster-mode", "--engine", "memory"]);
    restored.add_as(JoinMode::Wait, |recipe| recipe.data_dir = data.into());
    restored.wait_until_ready();
    assert!(restored.ask::<String>(0, &["INFO", "raft"]).contains("direct_routing:1"));
}

#[test]
fn a_sharded_cluster_of_0_5_keeps_one_master() {
    let mut cluster = start(SHARDED, &[FORMATS_OF_0_5]);
    upgrade(&mut cluster, &[], |cluster| expect(cluster, has_one_master, true));
}

#[test]
fn the_chart_does_not_enable_always_primary_in_an_existing_cluster() {
    for before in [&[FORMATS_OF_0_4][..], &[]] {
        let mut cluster = start(&[], before);
        upgrade(&mut cluster, CHART, |cluster| expect(cluster, is_always_primary, false));
    }
}

#[test]
fn always_primary_stays_enabled_if_the_image_is_upgraded_before_the_chart() {
    let mut cluster = start(&[], &[CHART_OF_0_5]);
    restart(&mut cluster, 1, CHART);
    expect(&cluster, is_always_primary, true);
}

#[test]
fn a_cluster_from_the_chart_of_0_5_keeps_always_primary_unless_a_flag_disables_it() {
    let mut cluster = start(&[], &[FORMATS_OF_0_5, CHART_OF_0_5]);
    upgrade(&mut cluster, CHART, |cluster| expect(cluster, is_always_primary, true));
    let listed = quorate::done(&["config", "get", "always-primary", "--addr", cluster.addr(0)]);
    let words = Vec::from_iter(listed.split_whitespace()).join(" ");
    assert!(words.contains("always-primary restart all true the cluster"), "{listed}");

    cluster.recipe_mut(1).flags.push("--always-primary=false".to_owned());
    restart(&mut cluster, 1, CHART);
    let found = doctor_finding(&cluster, "always-primary").unwrap();
    assert!(found.ends_with("but disabled on n2"), "{found}");
}

#[test]
fn nodes_that_create_a_cluster_together_store_the_default_of_the_chart() {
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
fn a_node_starts_with_urls_and_patterns_in_http_host() {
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
