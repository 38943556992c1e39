//! Starts an etcd cluster and builds requests for the HTTP/JSON gateway of its v3 API.

use std::fmt::Write as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::{Node, wait_until};
use crate::child::{Server, free_ports};
use crate::fault::{BenchError, Context};
use crate::http;
use crate::json;
use crate::resp::{VALUE_BYTES, key};

/// The most operations that etcd accepts in one transaction.
const TXN_OPERATIONS_MAX: u16 = 128;
/// etcd's storage quota. Old revisions would soon fill the default of 2 GB.
const QUOTA_BYTES: &str = "8589934592";

pub(crate) fn start(dir: &Path, count: usize) -> Result<Vec<Node>, BenchError> {
    let clients: [u16; 3] = free_ports()?;
    let peers: [u16; 3] = free_ports()?;
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let cluster: Vec<String> =
        (0..count).map(|at| format!("e{}={}", at + 1, url(peers[at]))).collect();
    let mut nodes = Vec::new();
    for at in 0..count {
        let name = format!("e{}", at + 1);
        let home = dir.join(&name);
        std::fs::create_dir(&home).context("create a data directory")?;
        let command: Vec<String> = [
            ("--name", name),
            ("--data-dir", home.join("data").display().to_string()),
            ("--listen-client-urls", url(clients[at])),
            ("--advertise-client-urls", url(clients[at])),
            ("--listen-peer-urls", url(peers[at])),
            ("--initial-advertise-peer-urls", url(peers[at])),
            ("--initial-cluster", cluster.join(",")),
            ("--initial-cluster-state", "new".to_owned()),
            ("--quota-backend-bytes", QUOTA_BYTES.to_owned()),
            ("--logger", "zap".to_owned()),
        ]
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .collect();
        let command = [vec!["etcd".to_owned()], command].concat();
        nodes.push(Node { server: Server::start(&command, &home)?, port: clients[at] });
    }
    for node in &mut nodes {
        wait_until(node, "etcd", is_healthy)?;
    }
    Ok(nodes)
}

fn is_healthy(port: u16) -> bool {
    http::get(port, "/health").is_ok_and(|(_, body)| json::text(&body, "health") == Some("true"))
}

pub(crate) fn is_leader(port: u16) -> bool {
    let Ok((_, body)) = http::post(port, "/v3/maintenance/status", "{}") else { return false };
    let leader = json::text(&body, "leader");
    leader.is_some() && leader == json::text(&body, "member_id")
}

/// Writes the initial keys, as `resp::fill` does for other servers.
pub(super) fn fill(port: u16, keys: u64) -> Result<(), BenchError> {
    let value = BASE64_STANDARD.encode([b'x'; VALUE_BYTES]);
    for first in (0..keys).step_by(TXN_OPERATIONS_MAX.into()) {
        let mut body = "{\"success\":[".to_owned();
        for number in first..keys.min(first + u64::from(TXN_OPERATIONS_MAX)) {
            let comma = if number == first { "" } else { "," };
            let key = BASE64_STANDARD.encode(key(number));
            write!(body, "{comma}{{\"requestPut\":{{\"key\":\"{key}\",\"value\":\"{value}\"}}}}")
                .context("write a request")?;
        }
        body.push_str("]}");
        let (status, answer) = http::post(port, "/v3/kv/txn", &body).context("fill etcd")?;
        if status != 200 {
            return Err(BenchError::new(format!("fill etcd: status {status}: {answer}")));
        }
    }
    Ok(())
}

pub(super) fn put_request(port: u16, key: &str, value: &str) -> String {
    let (key, value) = (BASE64_STANDARD.encode(key), BASE64_STANDARD.encode(value));
    let body = format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}");
    http::post_request(port, "/v3/kv/put", &body)
}

/// A linearizable read, which is etcd's default.
pub(super) fn get_request(port: u16, key: &str) -> String {
    let body = format!("{{\"key\":\"{}\"}}", BASE64_STANDARD.encode(key));
    http::post_request(port, "/v3/kv/range", &body)
}
