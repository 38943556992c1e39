//! Tests that a node reports an error and modifies nothing if its data directory or port is
//! unusable.

use std::collections::BTreeMap;
use std::path::Path;

use crate::process::{ExitOutput, Node, TestDir, quorate, run_command};

/// Every file below `dir` with its content.
fn content(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(content(&path));
        } else {
            files.insert(path.display().to_string(), std::fs::read(&path).unwrap());
        }
    }
    files
}

/// Starts a node that must refuse to start with exit code 1.
fn refused(id: &str, addr: &str, dir: &Path) -> ExitOutput {
    let mut command = quorate();
    command.args(["serve", "--bootstrap", "--id", id, "--listen", addr, "--data-dir"]).arg(dir);
    let ended = run_command(&mut command);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    ended
}

#[test]
fn serve_creates_no_data_directory_if_its_port_is_in_use() {
    let dir = TestDir::new();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap().to_string();
    let ended = refused("n1", &addr, &dir.path().join("new"));
    assert!(ended.err.contains(&format!("can't listen on {addr}")), "{}", ended.err);
    assert!(!dir.path().join("new").exists());
}

#[test]
fn serve_refuses_a_directory_with_unrelated_files_and_leaves_it_unchanged() {
    let dir = TestDir::new();
    std::fs::write(dir.path().join("thesis.txt"), "years of work").unwrap();
    let before = content(dir.path());
    let ended = refused("n1", "127.0.0.1:0", dir.path());
    assert!(ended.err.contains("not a Quorate data directory"), "{}", ended.err);
    assert_eq!(content(dir.path()), before);
}

#[test]
fn serve_refuses_a_regular_file_as_its_data_directory() {
    let dir = TestDir::new();
    let file = dir.path().join("thesis.txt");
    std::fs::write(&file, "years of work").unwrap();
    for place in [file.clone(), file.join("below")] {
        let ended = refused("n1", "127.0.0.1:0", &place);
        assert!(ended.err.contains("thesis.txt"), "{}", ended.err);
        assert!(ended.err.contains("a file; specify a directory"), "{}", ended.err);
    }
}

#[test]
fn a_missing_or_empty_identity_file_next_to_a_raft_log_is_reported_as_damage() {
    let dir = TestDir::new();
    let mut node = Node::start(dir.path(), &["--bootstrap"]);
    assert_eq!(node.process.terminate(), Some(0), "{}", node.process.text());
    let identity = dir.path().join("identity");
    for (spoil, what) in [
        (&(|| std::fs::write(&identity, "").unwrap()) as &dyn Fn(), "its 0 bytes do not start"),
        (
            &|| std::fs::remove_file(&identity).unwrap(),
            "the file is missing, although a Raft log exists",
        ),
    ] {
        spoil();
        let before = content(dir.path());
        let ended = refused("n1", "127.0.0.1:0", dir.path());
        assert!(ended.err.contains("/identity is damaged"), "{}", ended.err);
        assert!(ended.err.contains(what), "{}", ended.err);
        assert!(!ended.err.contains("not a Quorate data directory"), "{}", ended.err);
        assert_eq!(content(dir.path()), before);
    }
}

#[test]
fn missing_parts_of_a_log_are_named() {
    let dir = TestDir::new();
    let mut node = Node::start(dir.path(), &["--bootstrap"]);
    assert_eq!(node.process.terminate(), Some(0), "{}", node.process.text());
    let log = dir.path().join("log");
    std::fs::remove_file(log.join("manifest")).unwrap();
    let ended = refused("n1", "127.0.0.1:0", dir.path());
    assert!(ended.err.contains("/log/manifest is missing"), "{}", ended.err);
    std::fs::remove_dir_all(&log).unwrap();
    let ended = refused("n1", "127.0.0.1:0", dir.path());
    assert!(ended.err.contains("/log is missing"), "{}", ended.err);
}

#[test]
fn a_directory_of_a_newer_version_stays_as_it_is() {
    let dir = TestDir::new();
    std::fs::write(dir.path().join("lock"), "").unwrap();
    std::fs::write(dir.path().join("identity"), b"QUORNODE\x63what this means is not known yet")
        .unwrap();
    let before = content(dir.path());
    let ended = refused("n1", "127.0.0.1:0", dir.path());
    assert!(ended.err.contains("has format 99"), "{}", ended.err);
    assert_eq!(content(dir.path()), before);
}

#[test]
fn a_directory_in_use_is_refused_and_its_node_keeps_running() {
    let dir = TestDir::new();
    let data = dir.path().join("n1");
    let node = Node::start(&data, &["--bootstrap"]);
    assert_eq!(node.ask("SET k v"), "+OK");
    let ended = refused("n1", "127.0.0.1:0", &data);
    assert!(ended.err.contains("in use by another process"), "{}", ended.err);
    assert_eq!(node.ask("GET k"), "v");
}

#[test]
fn a_restarted_node_keeps_its_data_and_ignores_the_join_flag() {
    let dir = TestDir::new();
    let data = dir.path().join("n1");
    let mut node = Node::start(&data, &["--bootstrap"]);
    assert_eq!(node.ask("SET k v"), "+OK");
    assert_eq!(node.process.terminate(), Some(0), "{}", node.process.text());
    // A node that is already a member ignores --join.
    let node = Node::start(&data, &["--join", "127.0.0.1:1"]);
    assert_eq!(node.ask("GET k"), "v");
}

/// systemd restarts a node after exit code 1, but not after exit code 2.
#[test]
fn serve_exits_with_code_2_if_its_flags_conflict_with_the_data_directory() {
    let dir = TestDir::new();
    let data = dir.path().join("n1");
    let mut node = Node::start(&data, &["--bootstrap"]);
    assert_eq!(node.process.terminate(), Some(0), "{}", node.process.text());
    let before = content(&data);
    for (args, why) in [
        (&["--id", "n2"][..], "belongs to node \"n1\""),
        (&["--engine", "disk"], "was created with the memory engine"),
        (&["--tls-cert", "no.pem", "--tls-key", "no.key"], "no.pem"),
    ] {
        let mut command = quorate();
        command.args(["serve", "--listen", "127.0.0.1:0", "--data-dir"]).arg(&data).args(args);
        let ended = run_command(&mut command);
        assert!(ended.code == Some(2) && ended.err.contains(why), "{ended:?}");
        assert_eq!(content(&data), before);
    }
}
