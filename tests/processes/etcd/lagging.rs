//! Tests logins on a follower that has not yet applied the creation of the user.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use serde_json::json;

use crate::cluster::Cluster;
use crate::http;
use crate::patience::LONG;

fn send(addr: &str, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

fn first_line(stream: TcpStream) -> String {
    BufReader::new(stream).lines().next().unwrap().unwrap()
}

fn post(path: &str, headers: &str, body: &str) -> String {
    let head = format!("Host: localhost\r\n{headers}Content-Length: {}\r\n", body.len());
    format!("POST /v3/{path} HTTP/1.1\r\n{head}\r\n{body}")
}

#[test]
fn a_lagging_follower_logs_in_a_new_user_and_answers_logins_without_a_majority() {
    let mut cluster = Cluster::of(3);
    let (leader, followers) = (cluster.leader(), cluster.followers());
    let addr = cluster.addr(followers[0]).to_owned();
    // Create a user first, because a follower without any user ignores unknown tokens.
    cluster.tell(followers[0], &["ACL", "SETUSER", "bob", "on", ">other", "+get"]);
    cluster.pause(followers[0]);
    // The follower needs several event loop iterations for this value, and reads the login requests
    // in the meantime.
    cluster.tell(leader, &["SET", "backlog", &"v".repeat(1 << 20)]);
    cluster.tell(leader, &["ACL", "SETUSER", "ann", "on", ">pw", "~*", "&*", "+@all"]);
    let login = json!({"name": "ann", "password": "pw"}).to_string();
    let issued =
        http::request(cluster.addr(leader), "POST /v3/auth/authenticate", &[], login.as_bytes());
    let issued = issued.unwrap().json();
    let token = format!("Authorization: {}\r\n", issued["token"].as_str().unwrap());
    let waiting = [
        (send(&addr, "AUTH ann pw\r\n"), "+OK"),
        (send(&addr, "HELLO 3 AUTH ann pw\r\n"), "%"),
        (send(&addr, "AUTH ann wrong\r\n"), "-WRONGPASS"),
        (send(&addr, &post("auth/authenticate", "", &login)), "HTTP/1.1 200"),
        (send(&addr, &post("kv/range", &token, r#"{"key":"aw=="}"#)), "HTTP/1.1 200"),
    ];
    cluster.resume(followers[0]);
    for (stream, expected) in waiting {
        let line = first_line(stream);
        assert!(line.starts_with(expected), "{line} instead of {expected}");
    }

    cluster.kill(&[leader, followers[1]]);
    assert!(first_line(send(&addr, "AUTH ann wrong\r\n")).starts_with("-WRONGPASS"));
    assert_eq!(first_line(send(&addr, "AUTH ann pw\r\n")), "+OK");
}
