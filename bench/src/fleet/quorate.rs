//! Starts a Quorate cluster and builds HTTP requests for it. The first node bootstraps the cluster,
//! and the other nodes join.

use std::path::Path;

use super::{Node, relay, wait_until};
use crate::child::{Server, free_ports};
use crate::fault::{BenchError, Context};
use crate::http;
use crate::json;
use crate::tools::Binaries;

pub(super) fn start(
    tools: &Binaries,
    dir: &Path,
    count: usize,
    flags: &[&str],
) -> Result<Vec<Node>, BenchError> {
    let mut all = shared_flags(tools, dir)?;
    all.extend(flags.iter().map(|&flag| flag.to_owned()));
    start_with(&tools.quorate, dir, count, &all)
}

/// Starts nodes with the binary of `--before`.
pub(super) fn start_before(
    tools: &Binaries,
    dir: &Path,
    count: usize,
) -> Result<Vec<Node>, BenchError> {
    let before = tools.before.as_ref().ok_or_else(|| BenchError::new("no --before"))?;
    start_with(before, dir, count, &shared_flags(tools, dir)?)
}

/// The flags that all Quorate contenders use.
fn shared_flags(tools: &Binaries, dir: &Path) -> Result<Vec<String>, BenchError> {
    if tools.secret { secret_flags(dir) } else { Ok(Vec::new()) }
}

/// Starts nodes that encrypt their connections to each other.
pub(super) fn start_with_secret(
    tools: &Binaries,
    dir: &Path,
    count: usize,
) -> Result<Vec<Node>, BenchError> {
    start_with(&tools.quorate, dir, count, &secret_flags(dir)?)
}

/// Writes a cluster secret to `dir`, and returns the flags that select it.
fn secret_flags(dir: &Path) -> Result<Vec<String>, BenchError> {
    let secret = dir.join("secret");
    std::fs::write(&secret, "it protects nothing but numbers").context("write a secret")?;
    Ok(vec!["--cluster-secret-file".to_owned(), secret.display().to_string()])
}

/// The CA certificate for nodes with TLS.
pub(crate) const CA: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/tls/tests/data/authority.pem");

/// Starts nodes that also accept TLS clients.
pub(super) fn start_with_tls(
    tools: &Binaries,
    dir: &Path,
    count: usize,
) -> Result<Vec<Node>, BenchError> {
    let [cert, key] = ["server.pem", "server.key"].map(|name| CA.replace("authority.pem", name));
    start(tools, dir, count, &["--tls", "allow", "--tls-cert", &cert, "--tls-key", &key])
}

/// Starts nodes whose messages to each other are delayed.
pub(super) fn start_apart(
    tools: &Binaries,
    dir: &Path,
    count: usize,
) -> Result<Vec<Node>, BenchError> {
    let shared = shared_flags(tools, dir)?;
    start_each(&tools.quorate, dir, count, |port| {
        let mut all = shared.clone();
        all.extend(["--peer-advertise".to_owned(), format!("127.0.0.1:{}", relay::start(port)?)]);
        Ok(all)
    })
}

/// Starts nodes with these flags, besides their names, addresses and directories.
pub(crate) fn start_with(
    quorate: &Path,
    dir: &Path,
    count: usize,
    flags: &[String],
) -> Result<Vec<Node>, BenchError> {
    start_each(quorate, dir, count, |_| Ok(flags.to_vec()))
}

/// Starts nodes with flags that depend on each node's port.
fn start_each(
    quorate: &Path,
    dir: &Path,
    count: usize,
    flags: impl Fn(u16) -> Result<Vec<String>, BenchError>,
) -> Result<Vec<Node>, BenchError> {
    let ports: [u16; 3] = free_ports()?;
    let mut nodes: Vec<Node> = Vec::new();
    for (number, &port) in ports.iter().enumerate().take(count) {
        let id = format!("n{}", number + 1);
        let home = dir.join(&id);
        std::fs::create_dir(&home).context("create a data directory")?;
        let mut all = flags(port)?;
        match number {
            0 => all.push("--bootstrap".to_owned()),
            _ => all.extend(["--join".to_owned(), format!("127.0.0.1:{}", ports[0])]),
        }
        let mut node = start_one(quorate, &id, &home, port, &all)?;
        wait_until(&mut node, "quorate", is_ready)?;
        nodes.push(node);
    }
    // A member joins as a learner. Until all members vote, a SET needs a smaller quorum and would
    // look too fast.
    if let Some(node) = nodes.first_mut() {
        wait_until(node, "quorate's last vote", |port| voters(port) == count)?;
    }
    Ok(nodes)
}

/// Starts one node, without waiting for it.
pub(crate) fn start_one(
    quorate: &Path,
    id: &str,
    home: &Path,
    port: u16,
    flags: &[String],
) -> Result<Node, BenchError> {
    let mut command = vec![quorate.display().to_string(), "serve".to_owned()];
    command.extend(["--id".to_owned(), id.to_owned()]);
    command.extend(["--listen".to_owned(), format!("127.0.0.1:{port}")]);
    command.extend(["--data-dir".to_owned(), home.join("data").display().to_string()]);
    command.extend_from_slice(flags);
    Ok(Node { server: Server::start(&command, home)?, port })
}

fn is_ready(port: u16) -> bool {
    http::get(port, "/readyz").is_ok_and(|(status, _)| status == 200)
}

/// Returns the average number of voters per Raft group.
fn voters(port: u16) -> usize {
    let Ok((_, body)) = http::get(port, "/v1/cluster") else { return 0 };
    body.matches("\"voter\":true").count() / (1 + body.matches("\"shard\":").count())
}

pub(crate) fn is_leader(port: u16) -> bool {
    http::get(port, "/v1/node").is_ok_and(|(_, body)| json::text(&body, "role") == Some("leader"))
}

pub(super) fn put_request(port: u16, key: &str, value: &str) -> String {
    format!(
        "PUT /v1/kv/{key} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nContent-Length: {}\r\n\r\n{value}",
        value.len()
    )
}

pub(super) fn get_request(port: u16, key: &str) -> String {
    format!("GET /v1/kv/{key} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n\r\n")
}
