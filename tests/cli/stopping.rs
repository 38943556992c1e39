//! Tests that a node shuts down on request with exit code 0.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;

use rustix::process::Signal;

use crate::process::{DEADLINE, Node, TestDir, quorate};

#[test]
fn sigterm_and_sigint_end_a_node_with_0() {
    for signal in [Signal::TERM, Signal::INT] {
        let dir = TestDir::new();
        let mut node = Node::start(&dir.path().join("n1"), &["--bootstrap"]);
        assert_eq!(node.ask("SET k v"), "+OK");
        node.process.signal(signal);
        assert_eq!(node.process.wait(), Some(0), "{}", node.process.text());
        assert!(node.process.text().contains("shut down"), "{}", node.process.text());
    }
}

#[test]
fn sigterm_ends_a_node_that_is_waiting_to_join_with_exit_code_0() {
    let dir = TestDir::new();
    let mut node = Node::start(&dir.path().join("n1"), &[]);
    assert_eq!(node.process.terminate(), Some(0), "{}", node.process.text());
}

#[test]
fn stop_on_eof_stops_a_node_when_its_standard_input_closes() {
    let dir = TestDir::new();
    let data = dir.path().join("n1");
    let mut command = quorate();
    command.args([
        "serve",
        "--id",
        "n1",
        "--listen",
        "127.0.0.1:0",
        "--bootstrap",
        "--stop-on-eof",
    ]);
    command.arg("--data-dir").arg(&data).stdin(Stdio::piped());
    let mut node = Node::start_command(&mut command, &data);
    assert_eq!(node.ask("SET k v"), "+OK");
    node.process.close_stdin();
    assert_eq!(node.process.wait(), Some(0), "{}", node.process.text());
}

#[test]
fn a_second_signal_ends_a_node_at_once() {
    let dir = TestDir::new();
    let mut node = Node::start(&dir.path().join("n1"), &["--bootstrap"]);
    assert_eq!(node.ask("SET k v"), "+OK");
    // WAIT blocks for replicas that do not exist, so this client delays the shutdown.
    let mut client = std::net::TcpStream::connect(&node.addr).unwrap();
    client.write_all(b"PING\r\nWAIT 5 0\r\n").unwrap();
    let mut pong = [0; 7];
    client.read_exact(&mut pong).unwrap();
    node.process.signal(Signal::TERM);
    node.process.says("a second one ends this process at once");
    node.process.signal(Signal::INT);
    assert_eq!(node.process.wait(), Some(130), "{}", node.process.text());
}

#[test]
fn sighup_puts_the_log_level_of_the_file_into_force() {
    let dir = TestDir::new();
    let config = dir.path().join("q.toml");
    std::fs::write(&config, "log-level = \"info\"\n").unwrap();
    let config_arg = config.display().to_string();
    let mut node = Node::start(&dir.path().join("n1"), &["--bootstrap", "--config", &config_arg]);
    std::fs::write(&config, "log-level = \"warning\"\n").unwrap();
    node.process.signal(Signal::HUP);
    node.process.says("SIGHUP: nothing was changed: log-level in ");
    std::fs::write(&config, "log-level = \"info,quorate=debug\"\n").unwrap();
    node.process.signal(Signal::HUP);
    node.process.says("SIGHUP: log-level is now \"info,quorate=debug\"");
    std::fs::write(&config, "log-level = \"error\"\n").unwrap();
    node.process.signal(Signal::HUP);
    // The new log level applies before the reload is logged, so neither the reload nor the shutdown
    // appears in the log.
    assert_eq!(node.ask("SET k v"), "+OK");
    assert_eq!(node.process.terminate(), Some(0), "{}", node.process.text());
}

#[test]
fn logs_can_be_formatted_as_json() {
    let dir = TestDir::new();
    let mut node = Node::start(&dir.path().join("n1"), &["--bootstrap", "--log-format", "json"]);
    assert_eq!(node.process.terminate(), Some(0));
    for line in node.process.text().lines() {
        let object: serde_json::Value = serde_json::from_str(line).unwrap();
        assert!(object["message"].is_string() && object["level"].is_string(), "{line}");
    }
}

#[test]
fn a_service_takes_its_password_from_systemd_and_tells_it_when_it_is_ready_and_when_it_stops() {
    let dir = TestDir::new();
    let (socket, credentials) = (dir.path().join("notify"), dir.path().join("credentials"));
    std::fs::create_dir(&credentials).unwrap();
    std::fs::write(credentials.join("quorate_password"), "s3cret\n").unwrap();
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(DEADLINE)).unwrap();
    let heard = || {
        let mut buffer = [0; 64];
        let bytes = systemd.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..bytes]).into_owned()
    };
    let data = dir.path().join("n1");
    let mut command = quorate();
    command.args(["serve", "--id", "n1", "--bootstrap", "--listen", "127.0.0.1:0", "--data-dir"]);
    command.arg(&data).env("NOTIFY_SOCKET", &socket).env("CREDENTIALS_DIRECTORY", &credentials);
    let mut node = Node::start_command(&mut command, &data);
    assert_eq!(heard(), "READY=1");
    assert_eq!(node.ask("GET k"), "-NOAUTH Authentication required.");
    assert_eq!(node.process.terminate(), Some(0));
    assert_eq!(heard(), "STOPPING=1");
}
