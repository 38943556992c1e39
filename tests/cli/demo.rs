//! Tests that `quorate demo` starts three nodes, reports changes, stops all nodes, and resumes.

use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};

pub(crate) use crate::launcher::{free_ports, is_free};
use crate::process::{Process, TestDir, ask, quorate, run, until};

pub(crate) fn start(dir: &Path, port: u16, log: &str) -> Process {
    let mut command = quorate();
    command.args(["demo", "--port", &port.to_string(), "--dir"]).arg(dir.join("demo"));
    Process::start(&mut command, dir.join(log))
}

/// Returns the leader's process ID, which the demo prints in its `kill -9` suggestion.
fn leader(text: &str) -> Pid {
    let pid = text.split("kill -9 ").nth(1).and_then(|rest| rest.split_whitespace().next());
    Pid::from_raw(pid.unwrap().parse().unwrap()).unwrap()
}

#[test]
fn the_demo_reports_member_changes_and_a_failover_and_keeps_data_across_a_restart() {
    let dir = TestDir::new();
    let port = free_ports();
    let mut demo = start(dir.path(), port, "first.log");
    let text = demo.says("Ctrl-C stops all nodes");
    assert!(text.contains("Starting 3 nodes"), "{text}");
    for words in ["n1", "n2", "n3", "leader", "redis-cli -p", "curl ", " status --addr "] {
        assert!(text.contains(words), "{text}");
    }
    let addr = |at: u16| format!("127.0.0.1:{}", port + at);
    until("a write", || ask(&addr(0), "SET k v").filter(|reply| reply == "+OK"));
    // Add a node as the README's tour describes.
    let mut join = quorate();
    join.args(["serve", "--id", "n4", "--listen", &addr(3), "--join", &addr(1), "--data-dir"]);
    let mut n4 = Process::start(join.arg(dir.path().join("demo/n4")), dir.path().join("n4.log"));
    demo.says("n4 is now a voter");
    let removed = run(&["member", "remove", "n4", "--addr", &addr(1)]);
    assert_eq!(removed.code, Some(0), "{removed:?}");
    demo.says("n4 is no longer a member");
    n4.signal(Signal::KILL);
    n4.wait();
    kill_process(leader(&text), Signal::KILL).unwrap();
    demo.says("was killed by signal 9");
    demo.says("to start it again:");
    // On a busy machine, the new leader may have missed the demo's previous status request.
    until("the demo reports a new leader", || {
        let text = demo.text();
        (text.contains("is leader now") || text.contains("answers again: leader")).then_some(())
    });
    assert_eq!(demo.terminate(), Some(0), "{}", demo.text());
    assert!((0..3).all(|at| is_free(port + at)), "a node is left behind");

    let mut demo = start(dir.path(), port, "second.log");
    let text = demo.says("Ctrl-C stops all nodes");
    assert!(text.contains("Resuming "), "{text}");
    assert!(!text.contains("n4  127"), "one that was removed is left out: {text}");
    until("the read", || ask(&addr(2), "GET k").filter(|reply| reply == "v"));
    // A killed demo cannot stop its nodes, so the nodes must notice its death and exit.
    demo.signal(Signal::KILL);
    demo.wait();
    until("the nodes end", || (0..3).all(|at| is_free(port + at)).then_some(()));
}
