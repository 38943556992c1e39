//! Tests commands that a new user might try without reading the manual. Each command must either
//! work or explain the correct usage.

use std::path::Path;
use std::process::Command;

use crate::process::{Node, Process, TestDir, quorate, run_command, until};

/// Builds `quorate serve` with only `args` and a free port. The working and home directories are in
/// `dir`.
fn serve(dir: &Path, args: &[&str]) -> Command {
    let mut command = quorate();
    command.args(["serve", "--listen", "127.0.0.1:0"]).args(args);
    command.current_dir(dir).env("HOME", dir.join("home"));
    command
}

fn start(dir: &Path, args: &[&str]) -> Node {
    Node::start_command(&mut serve(dir, args), &dir.join("said"))
}

#[test]
fn serve_without_flags_bootstraps_a_node_and_keeps_its_data_across_restarts() {
    let dir = TestDir::new();
    let mut node = start(dir.path(), &[]);
    assert_eq!(node.ask("SET k v"), "+OK");
    let said = node.process.text();
    let data = dir.path().canonicalize().unwrap().join("quorate-data");
    assert!(said.contains(&data.display().to_string()), "the log says where the data are: {said}");
    assert_eq!(node.process.terminate(), Some(0), "{}", node.process.text());
    for args in [&[][..], &["--data-dir", "quorate-data"], &["--join", "127.0.0.1:1"]] {
        let node = start(dir.path(), args);
        assert_eq!(node.ask("GET k"), "v", "{args:?}");
    }
}

#[test]
fn a_node_that_was_meant_to_join_never_bootstraps_a_cluster() {
    let dir = TestDir::new();
    // The join target is unreachable, so the user retries without the --join flag.
    let mut node = start(dir.path(), &["--id", "n4", "--join", "127.0.0.1:1"]);
    assert_eq!(node.process.terminate(), Some(0));
    for args in [&[][..], &["--data-dir", "elsewhere"]] {
        let mut node = start(dir.path(), args);
        let said = node.process.says("this node is in no cluster and waits");
        assert!(said.contains("quorate member add ") && said.contains("--bootstrap"), "{said}");
        assert!(!said.contains("bootstrapped"), "{said}");
    }
    let mut misspelt = serve(dir.path(), &["--print-config"]);
    let ended = run_command(misspelt.env("QUORATE_JION", "127.0.0.1:1").env("PWD", "/"));
    assert!(ended.out.contains("# ignored: QUORATE_JION\n"), "{ended:?}");
    assert!(ended.out.contains("# bootstrap is not set\n"), "{ended:?}");
}

#[test]
fn the_home_directory_is_expanded_in_flags_and_in_the_configuration_file() {
    let dir = TestDir::new();
    let mut node = start(dir.path(), &["--bootstrap", "--data-dir=~/q"]);
    assert_eq!(node.ask("SET k v"), "+OK");
    assert_eq!(node.process.terminate(), Some(0));
    assert!(dir.path().join("home/q/identity").exists() && !dir.path().join("~").exists());
    std::fs::write(dir.path().join("q.toml"), "data-dir = \"$HOME/q\"\n").unwrap();
    assert_eq!(start(dir.path(), &["--config", "q.toml"]).ask("GET k"), "v");
}

#[test]
fn an_existing_data_dir_relative_to_the_working_directory_is_still_used() {
    let dir = TestDir::new();
    let config = dir.path().join("etc");
    std::fs::create_dir(&config).unwrap();
    for (literal, setting) in [("./~/q", "~/q"), ("./data", "data")] {
        let mut node = start(dir.path(), &["--bootstrap", "--data-dir", literal]);
        assert_eq!(node.ask("SET k v"), "+OK");
        assert_eq!(node.process.terminate(), Some(0));
        // The path is relative to the node's working directory, not to the configuration file.
        std::fs::write(config.join("q.toml"), format!("data-dir = \"{setting}\"\n")).unwrap();
        assert_eq!(start(dir.path(), &["--config", "etc/q.toml"]).ask("GET k"), "v", "{setting}");
    }
}

#[test]
fn a_byte_order_mark_and_crlf_in_the_cluster_secret_file_are_ignored() {
    let dir = TestDir::new();
    let secret = "0123456789abcdef";
    for (name, text) in
        [("plain", format!("{secret}\n")), ("marked", format!("\u{feff}{secret}\r\n"))]
    {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let args = ["--bootstrap", "--id", "n1", "--cluster-secret-file", "marked", "--data-dir", "n1"];
    let first = start(dir.path(), &args);
    let args = ["--id", "n2", "--cluster-secret-file", "plain", "--data-dir", "n2", "--join"];
    let mut join = serve(dir.path(), &[&args[..], &[&first.addr]].concat());
    let second = Node::start_command(&mut join, &dir.path().join("second"));
    until("both vote and see each other", || {
        let seen = first.ask("INFO raft");
        (seen.matches("voter=1").count() == 2 && seen.matches("alive=1").count() == 2).then_some(())
    });
    // This exercises both directions: the write is forwarded to the leader, and its entry is
    // replicated back.
    assert_eq!(second.ask("SET k v"), "+OK");
}

#[test]
fn an_unusable_join_address_is_reported_promptly() {
    let dir = TestDir::new();
    // Like a redis-server, this listener accepts the connection and waits for more input.
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = other.local_addr().unwrap().to_string();
    let mut process =
        Process::start(&mut serve(dir.path(), &["--join", &addr]), dir.path().join("said"));
    process.says("is a Quorate node there?");
}

#[test]
fn serve_rejects_an_hraftd_flag_and_suggests_the_equivalent_flag() {
    for (args, advice) in [
        (&["serve", "-haddr", ":11001"][..], "use --listen"),
        (&["serve", "--id", "n1", "-raddr=:12001"], "use --peer-listen"),
        (&["-join", ":11000", "node1"], "use --join"),
    ] {
        let ended = run_command(quorate().args(args));
        assert!(ended.code == Some(2) && ended.err.contains(advice), "{args:?}: {ended:?}");
    }
}
