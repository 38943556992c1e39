//! Tests that nodes join a cluster, and that `quorate status` reports their state.

use std::path::Path;

use crate::process::{ExitOutput, Node, TestDir, ask, quorate, run, run_command, until};

fn status(addr: &str, args: &[&str]) -> ExitOutput {
    run(&[&["status", "--addr", addr], args].concat())
}

/// Waits until the node at `addr` knows of three voters and of a leader.
fn wait_for_three_voters(addr: &str) {
    until("three voters", || {
        let ended = status(addr, &["--output", "json"]);
        let found: serde_json::Value = serde_json::from_str(&ended.out).ok()?;
        let members = found["members"].as_array()?;
        let voters = members.iter().filter(|member| member["role"] != "learner").count();
        (ended.code == Some(0) && voters == 3 && found["leader"].is_string()).then_some(())
    });
}

/// Three nodes, the first of which has bootstrapped the cluster.
fn three(dir: &Path) -> [Node; 3] {
    let first = Node::start_as("n1", &dir.join("n1"), &["--bootstrap"]);
    let join = first.addr.clone();
    let others = ["n2", "n3"].map(|id| Node::start_as(id, &dir.join(id), &["--join", &join]));
    let [second, third] = others;
    [first, second, third]
}

#[test]
fn status_on_every_node_lists_all_nodes_that_have_joined() {
    let dir = TestDir::new();
    let nodes = three(dir.path());
    for node in &nodes {
        wait_for_three_voters(&node.addr);
        let ended = status(&node.addr, &[]);
        for words in ["ID", "ADDRESS", "n1", "n2", "n3", "follower"] {
            assert!(ended.out.contains(words), "{}", ended.out);
        }
    }
    assert_eq!(nodes[2].ask("SET k v"), "+OK");
    assert_eq!(nodes[1].ask("GET k"), "v");
}

#[test]
fn a_node_without_a_cluster_is_reported_by_status_and_can_be_added_over_http() {
    let dir = TestDir::new();
    let first = Node::start_as("n1", &dir.path().join("n1"), &["--bootstrap"]);
    let second = Node::start_as("n2", &dir.path().join("n2"), &[]);
    let ended = status(&second.addr, &[]);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains("n2 is in no cluster yet"), "{ended:?}");
    let body = format!("{{\"addr\":\"{}\"}}", second.addr);
    let request = format!(
        "POST /join HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    assert_eq!(first.ask("SET k v"), "+OK");
    assert_eq!(ask(&first.addr, &request).unwrap(), "HTTP/1.1 200 OK");
    until("the second node is a member", || {
        (status(&second.addr, &[]).code == Some(0)).then_some(())
    });
}

#[test]
fn the_health_command_distinguishes_a_live_node_from_a_ready_node() {
    let dir = TestDir::new();
    let alone = Node::start_as("n2", &dir.path().join("n2"), &[]);
    let health = |args: &[&str]| run(&[&["health", "--addr", &alone.addr], args].concat());
    assert_eq!(health(&[]).code, Some(0));
    let by_variable = run_command(quorate().arg("health").env("QUORATE_LISTEN", &alone.addr));
    assert_eq!(by_variable.code, Some(0), "{by_variable:?}");
    let waits = health(&["--ready"]);
    assert_eq!((waits.code, waits.err.contains("no cluster")), (Some(1), true), "{waits:?}");
    let first_node = Node::start_as("n1", &dir.path().join("n1"), &["--bootstrap"]);
    until("the first node is ready", || {
        let ended = run(&["health", "--ready", "--addr", &first_node.addr]);
        (ended.code == Some(0)).then_some(())
    });
    let gone = first_node.addr.clone();
    drop(first_node);
    let ended = run(&["health", "--addr", &gone]);
    assert_eq!((ended.code, ended.err.contains("--addr")), (Some(1), true), "{ended:?}");
}

#[test]
fn status_reports_a_cluster_without_a_majority_as_unhealthy() {
    let dir = TestDir::new();
    let [first, second, third] = three(dir.path());
    wait_for_three_voters(&third.addr);
    drop((first, second));
    let ended = until("no leader is known", || {
        let ended = status(&third.addr, &[]);
        (ended.code == Some(1)).then_some(ended)
    });
    assert!(ended.err.contains("n3 knows of no leader"), "{ended:?}");
}

#[test]
fn status_reports_a_learner_whose_leader_has_died_as_unhealthy() {
    let dir = TestDir::new();
    let leader = Node::start_as("n1", &dir.path().join("n1"), &["--bootstrap"]);
    let flags = ["--join", &leader.addr, "--learner"];
    let learner = Node::start_as("n2", &dir.path().join("n2"), &flags);
    until("it has joined", || (learner.ask("SET k v") == "+OK").then_some(()));
    drop(leader);
    let ended =
        until("it says so", || Some(status(&learner.addr, &[])).filter(|it| it.code == Some(1)));
    assert!(ended.err.contains("n2 knows of no leader"), "{ended:?}");
}

#[test]
fn an_unreachable_node_is_named_in_the_error() {
    let free =
        std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let ended = status(&free, &[]);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains(&free) && ended.err.contains("--addr"), "{ended:?}");
    assert_eq!(status("non sense", &[]).code, Some(2));
    assert_eq!(status(&free, &["--output", "xml"]).code, Some(2));
}

#[test]
fn a_password_is_asked_for_and_taken_from_a_file() {
    let dir = TestDir::new();
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let (right, wrong) = (write("right", "s3cret\n"), write("wrong", "guess\n"));
    let node = Node::start(&dir.path().join("n1"), &["--bootstrap", "--password-file", &right]);
    let ended = status(&node.addr, &[]);
    assert_eq!(ended.code, Some(1));
    assert!(ended.err.contains("NOAUTH") && ended.err.contains("--password-file"), "{ended:?}");
    let ended = status(&node.addr, &["--password-file", &wrong]);
    assert!(ended.code == Some(1) && ended.err.contains("WRONGPASS"), "{ended:?}");
    until("the node leads", || {
        (status(&node.addr, &["--password-file", &right]).code == Some(0)).then_some(())
    });
}
