//! Tests the Unix socket of a node: its protocols, its permissions and the lifetime of its file.

use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;

use crate::cluster::Cluster;
use crate::patience::LONG;

fn send(path: &str, request: &str) -> UnixStream {
    let mut stream = UnixStream::connect(path).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

fn exchange(path: &str, request: &str) -> String {
    std::io::read_to_string(send(path, request)).unwrap()
}

#[test]
fn a_unix_socket_serves_all_protocols_after_a_crash_and_is_removed_at_shutdown() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let file = dir.path().join("socket");
    let path = file.to_str().unwrap();
    let flags = ["--unix-socket", path, "--unix-socket-access", "group", "--io-threads", "1"];
    let mut cluster = Cluster::with_flags(1, &flags);
    cluster.tell(0, &["SET", "k", "v"]);
    cluster.kill(&[0]);
    assert!(file.exists());
    cluster.restart(0);
    cluster.wait_until_ready();

    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o660);
    assert_eq!(cluster.ask::<Vec<String>>(0, &["CONFIG", "GET", "unixsocket"])[1], path);
    assert_eq!(exchange(path, "GET k\r\nQUIT\r\n"), "$1\r\nv\r\n+OK\r\n");
    let request = "GET /v1/node HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    assert!(exchange(path, request).starts_with("HTTP/1.1 200"));
    let mut frame = [0_u8; 9];
    send(path, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").read_exact(&mut frame).unwrap();
    assert_eq!(frame[3], 4, "the gRPC server begins with a SETTINGS frame");

    cluster.tell(0, &["ACL", "SETUSER", "default", ">secret"]);
    assert!(exchange(path, "GET k\r\nQUIT\r\n").starts_with("-NOAUTH"));
    assert!(cluster.terminate(0).success());
    assert!(!file.exists());
}
