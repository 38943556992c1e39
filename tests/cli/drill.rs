//! Tests the API of the demo's web page without a browser, including its request checks and limits.
//! Also verifies that `quorate serve` exposes none of the demo's fault injection.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::demo::{free_ports, is_free, start};
use crate::process::{Node, Process, TestDir, ask, quorate, run, until};

/// Sends the request `line`, such as `GET /`, and returns the status and the full response text.
fn request(addr: &str, line: &str, headers: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(addr).unwrap();
    let host = if headers.contains("Host:") { String::new() } else { format!("Host: {addr}\r\n") };
    write!(stream, "{line} HTTP/1.1\r\n{host}{headers}Connection: close\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    (text.split(' ').nth(1).unwrap().parse().unwrap(), text)
}

struct Demo {
    process: Process,
    port: u16,
    /// The address of the demo's web page.
    page: String,
    dir: TestDir,
}

impl Demo {
    fn start() -> Self {
        let (dir, port) = (TestDir::new(), free_ports());
        let mut process = start(dir.path(), port, "demo.log");
        let text = process.says("Ctrl-C stops all nodes");
        let page = text.split("http://").nth(1).unwrap().split('/').next().unwrap().to_owned();
        assert!(page.starts_with("127.0.0.1:"), "{text}");
        let demo = Self { process, port, page, dir };
        demo.act("speed/real");
        demo
    }

    fn act(&self, path: &str) {
        let (status, text) = request(&self.page, &format!("POST /drill/{path}"), "");
        assert_eq!(status, 200, "{text}");
    }

    fn refusal(&self, path: &str) -> String {
        let (status, text) = request(&self.page, &format!("POST /drill/{path}"), "");
        assert_eq!(status, 409, "{text}");
        text
    }

    /// Polls the demo's state as the web page does, until the state meets `condition`.
    fn watch(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        until(what, || {
            let (_, text) = request(&self.page, "POST /drill/watch/0", "");
            let state = serde_json::from_str(text.split_once("\r\n\r\n").unwrap().1).unwrap();
            condition(&state).then_some(state)
        })
    }

    fn addr(&self, at: u16) -> String {
        format!("127.0.0.1:{}", self.port + at)
    }
}

#[test]
fn the_demo_refuses_cross_origin_requests_and_leaves_no_paused_node_behind() {
    // The kernel resumes a stopped process whose parent dies, unless a subreaper such as this
    // process adopts it.
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).unwrap();
    let mut demo = Demo::start();
    let (status, text) = request(&demo.page, "GET /", "");
    assert_eq!(status, 200);
    assert!(text.contains("content-security-policy: default-src 'none'"), "{text}");
    for path in ["/drill/watch/0", "/drill/nodes/n1/kill", "/drill/nodes"] {
        let status = |method, headers| request(&demo.page, &format!("{method} {path}"), headers).0;
        assert_eq!(status("POST", "Origin: http://other.example\r\n"), 403);
        assert_eq!(status("POST", "Sec-Fetch-Site: same-site\r\n"), 403);
        assert_eq!(status("POST", "Host: other.example\r\n"), 421);
        assert_eq!(status("GET", ""), 404);
    }
    assert_eq!(request(&demo.page, "GET /", "Host: other.example\r\n").0, 421);
    assert_eq!(request(&demo.addr(0), "POST /drill/nodes/n1/kill", "").0, 404);
    assert!(demo.refusal("count-again").contains("no write is lost"));
    assert!(demo.refusal("nodes/n9/kill").contains("no node n9"));
    assert!(demo.refusal("nodes/n1/restart").contains("kill it first"));

    let state = demo.watch("a sample", |state| state["nodes"][1]["raft"].is_object());
    assert_eq!(state["nodes"].as_array().unwrap().len(), 3);
    assert_eq!(state["nodes"][0]["process"], "running");
    demo.act("nodes/n2/pause");
    demo.watch("the pause", |state| state["nodes"][1]["process"] == "paused");
    demo.process.signal(Signal::KILL);
    demo.process.wait();
    until("the nodes end", || (0..3).all(|at| is_free(demo.port + at)).then_some(()));
}

#[test]
fn the_demo_removes_its_test_key_and_adds_nodes_up_to_seven_voters() {
    let mut demo = Demo::start();
    let keys = |demo: &Demo| until("INFO", || ask(&demo.addr(0), "INFO keyspace"));
    assert!(!keys(&demo).contains("db"), "nothing is written before a page is open");
    demo.watch("a verified write", |state| state["writes"]["verified"].as_u64() > Some(0));
    until("the writer's key", || keys(&demo).contains("db15:keys=1,").then_some(()));
    assert!(!keys(&demo).contains("db0"));
    assert_eq!(demo.process.terminate(), Some(0));

    demo.process = start(demo.dir.path(), demo.port, "again.log");
    let text = demo.process.says("Ctrl-C stops all nodes");
    demo.page = text.split("http://").nth(1).unwrap().split('/').next().unwrap().to_owned();
    until("no key", || (!keys(&demo).contains("db")).then_some(()));
    demo.act("speed/real");
    (0..4).for_each(|_| demo.act("nodes"));
    assert!(demo.refusal("nodes").contains("at most 7 voters"));
    demo.watch("seven voters", |state| {
        state["voters"] == 7 && state["nodes"][6]["raft"].is_object()
    });
    demo.act("nodes/n7/pause");
    assert_eq!(demo.process.terminate(), Some(0));
    assert!((0..7).all(|at| is_free(demo.port + at)), "a node is left behind");
}

#[test]
fn a_manually_started_node_appears_in_the_demo_and_ends_slow_motion_and_partitions() {
    let demo = Demo::start();
    demo.act("speed/slow");
    demo.watch("slow motion", |state| state["is_slow"] == true);
    demo.act("nodes/n3/kill");
    demo.act("nodes/n2/cut-off");
    let last = |state: &Value| state["nodes"][2]["raft"]["last"].as_u64();
    let killed = demo.watch("the end of n3", |state| state["nodes"][2]["process"] == "down");
    let mut serve = quorate();
    serve.args(["serve", "--id", "n3", "--listen", &demo.addr(2), "--data-dir"]);
    let mut n3 =
        Process::start(serve.arg(demo.dir.path().join("demo/n3")), demo.dir.path().join("n3"));
    let state = demo.watch("n3", |state| state["nodes"][2]["process"] == "foreign");
    assert_eq!(state["is_slow"], false);
    assert_eq!(state["nodes"][1]["is_cut_off"], false);
    for path in ["nodes/n3/restart", "nodes/n1/cut-off"] {
        assert!(demo.refusal(path).contains("n3 was started by hand"));
    }

    let grown = demo.watch("a longer log", |state| last(state) > last(&killed));
    n3.signal(Signal::KILL);
    n3.wait();
    let state = demo.watch("its end", |state| state["nodes"][2]["process"] == "down");
    assert!(last(&state) >= last(&grown), "the log of the earlier process is shown: {state}");
    demo.act("nodes/n3/restart");
    demo.watch("the log of the new process", |now| last(now) > last(&state));
}

#[test]
fn a_leader_hands_over_on_sigterm_but_not_when_the_whole_demo_stops() {
    let mut demo = Demo::start();
    let leader = |state: &Value| {
        let mut nodes = state["nodes"].as_array().unwrap().iter();
        nodes.find(|it| it["process"] == "running" && it["raft"]["role"] == "leader").cloned()
    };
    let first = leader(&demo.watch("a leader", |state| leader(state).is_some())).unwrap();
    let pid = Pid::from_raw(first["pid"].as_i64().unwrap().try_into().unwrap());
    kill_process(pid.unwrap(), Signal::TERM).unwrap();
    let state = demo.watch("the next leader", |state| {
        state["nodes"].as_array().unwrap().iter().any(|node| node["process"] == "down")
            && leader(state).is_some()
    });
    let log = |node: &Value| {
        let name = format!("demo/{}.log", node["id"].as_str().unwrap());
        std::fs::read_to_string(demo.dir.path().join(name)).unwrap()
    };
    let second = leader(&state).unwrap();
    assert_eq!(demo.process.terminate(), Some(0));

    // A node that is stopped alone waits for the other nodes and keeps running Raft, so it logs
    // that it has become a follower. Nodes that the demo stops together must not log a role change.
    let after_the_signal = |node| log(node).split_once("SIGTERM").unwrap().1.to_owned();
    let (alone, together) = (after_the_signal(&first), after_the_signal(&second));
    assert!(alone.contains("role=Follower"), "{alone}");
    assert!(!together.contains("role=") && !together.contains("ERROR"), "{together}");
    assert!(together.contains("serve: shut down"), "{together}");
}

#[test]
fn serve_exposes_no_fault_injection() {
    let dir = TestDir::new();
    let mut serve = quorate();
    serve.args(["serve", "--bootstrap", "--listen", "127.0.0.1:0", "--stop-on-eof", "--data-dir"]);
    serve.arg(dir.path().join("n1")).env("QUORATE_DEMO_DRILL_PORT", free_ports().to_string());
    let (input, mut orders) = std::io::pipe().unwrap();
    writeln!(orders, r#"{{"is_watched":true,"is_slow":true,"unreachable":[]}}"#).unwrap();
    let mut node = Node::start_command(serve.stdin(Stdio::from(input)), &dir.path().join("n1"));
    assert_eq!(node.ask("SET k v"), "+OK");
    for line in ["POST /drill/watch/0", "POST /drill/nodes/n1/kill", "GET /drill/drill.js"] {
        assert!(matches!(request(&node.addr, line, "").0, 404 | 405), "{line}");
    }
    drop(orders);
    assert_eq!(node.process.wait(), Some(0));
    assert!(!node.process.text().contains("at_us"), "it has printed a sample");

    for args in [["serve", "demo-node"], ["serve", "--drill-port=1"]] {
        assert_eq!(run(&args).code, Some(2), "{args:?}");
    }
    assert!(!run(&["--help"]).out.contains("demo-node"));
    let alone = run(&["demo-node"]);
    assert!(alone.code == Some(1) && alone.err.contains("only `quorate demo`"), "{alone:?}");
}
