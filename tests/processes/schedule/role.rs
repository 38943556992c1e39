//! Tests that the binary signs S3 requests with the credentials from a mock container agent.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;

use serde_json::json;

use super::s3::{KEY, PREFIX, SECRET, Server};
use crate::cluster::Cluster;
use crate::quorate;

/// Starts an agent that throttles its first request, and returns its URL.
fn start_agent() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/v1/credentials", listener.local_addr().unwrap());
    let keys = json!({"AccessKeyId": KEY, "SecretAccessKey": SECRET}).to_string();
    thread::spawn(move || {
        for (index, mut stream) in listener.incoming().flatten().enumerate() {
            let mut reader = BufReader::new(&stream);
            while reader.read_line(&mut String::new()).unwrap() > 2 {}
            let (status, body) = if index == 0 { (429, "") } else { (200, keys.as_str()) };
            let length = body.len();
            write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}")
                .unwrap();
        }
    });
    url
}

#[test]
fn backup_create_uses_aws_container_credentials_and_ignores_http_proxy_variables() {
    let Some(server) = Server::start(&[]) else { return };
    let cluster = Cluster::with_flags(1, &[]);
    cluster.tell(0, &["SET", "k", "v"]);
    // This proxy never responds.
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy_url = format!("http://{}", proxy.local_addr().unwrap());
    let mut create = quorate::command(&["backup", "create", &format!("{PREFIX}/a")]);
    create.args(["--addr", cluster.addr(0), "--s3-endpoint", &format!("http://{}", server.addr)]);
    // The mock is the only provider in this environment, whichever source the binary selects.
    create.env_clear().env("AWS_EC2_METADATA_DISABLED", "true");
    create.env("AWS_CONTAINER_CREDENTIALS_FULL_URI", start_agent());
    create.env("HTTP_PROXY", &proxy_url).env("http_proxy", &proxy_url);

    let refused = create.output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("needs credentials"), "{refused:?}");
    let created = create.args(["--s3-role-source", "container"]).output().unwrap();
    assert!(created.status.success() && server.objects().join("a").is_file(), "{created:?}");
}
