//! Tests that a development build prints one notice at startup, and an optimized build prints none.

use crate::demo::{free_ports, start};
use crate::process::{Node, TestDir, run};

const NOTICE: &str = "is a development build";

/// Cargo builds the binary and this test with the same profile.
#[track_caller]
fn assert_notice(text: &str, command: &str) {
    let notices: Vec<_> = text.lines().filter(|line| line.contains(NOTICE)).collect();
    assert_eq!(notices.len(), usize::from(cfg!(debug_assertions)), "{text}");
    assert!(notices.iter().all(|line| line.contains(command)), "{text}");
}

#[test]
fn serve_logs_the_notice_once_in_the_configured_format() {
    let dir = TestDir::new();
    let mut node = Node::start(&dir.path().join("n1"), &["--bootstrap", "--log-format", "json"]);
    assert_eq!(node.process.terminate(), Some(0));
    let log = node.process.text();
    assert_notice(&log, "`cargo build --release`");
    for line in log.lines() {
        assert!(serde_json::from_str::<serde_json::Value>(line).is_ok(), "{line}");
    }
}

#[test]
fn the_demo_prints_the_notice_once_for_all_nodes() {
    let dir = TestDir::new();
    let mut demo = start(dir.path(), free_ports(), "demo.log");
    assert_notice(&demo.says("Ctrl-C stops all nodes"), "`cargo run --release -- demo`");
    assert_eq!(demo.terminate(), Some(0));
    let log = std::fs::read_to_string(dir.path().join("demo/n1.log")).unwrap();
    assert!(!log.contains(NOTICE), "{log}");
}

#[test]
fn printing_the_configuration_omits_the_notice() {
    let ended = run(&["serve", "--print-config"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(!ended.out.contains(NOTICE) && !ended.err.contains(NOTICE), "{ended:?}");
}
