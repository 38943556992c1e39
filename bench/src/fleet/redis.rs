//! Starts redis-server or valkey-server, either as a single process or as a primary with replicas.

use std::path::Path;

use super::{Node, wait_until};
use crate::child::{Server, free_ports};
use crate::fault::{BenchError, Context};
use crate::resp::Connection;

pub(super) const NO_PERSISTENCE: &str = "--appendonly no";
/// Flags that fsync every write. AOF rewriting is disabled, because it would fork at unpredictable
/// times and slow Redis down.
pub(super) const APPENDFSYNC_ALWAYS: &str =
    "--appendonly yes --appendfsync always --auto-aof-rewrite-percentage 0";

/// Starts `count` servers. The first is the primary, which replicates asynchronously as usual.
pub(super) fn start(
    program: &str,
    dir: &Path,
    count: usize,
    persistence: &str,
) -> Result<Vec<Node>, BenchError> {
    let ports: [u16; 3] = free_ports()?;
    let mut nodes = Vec::new();
    for &port in ports.iter().take(count) {
        let primary = (!nodes.is_empty()).then(|| format!("--replicaof 127.0.0.1 {}", ports[0]));
        let flags = format!("{persistence} {}", primary.unwrap_or_default());
        nodes.push(start_one(program, dir, port, &flags)?);
    }
    // Wait for the replicas, because a replica that has not caught up would not replicate the
    // measured writes, which would make them look too cheap.
    if let [primary, _, ..] = nodes.as_mut_slice() {
        let replicas = (count - 1).to_string();
        let commands = ["SET replicas 1", &format!("WAIT {replicas} 100")];
        let all_have = |port| ask(port, &commands).is_ok_and(|count| count == replicas);
        wait_until(primary, "the replicas", all_have)?;
    }
    Ok(nodes)
}

pub(super) fn start_one(
    program: &str,
    dir: &Path,
    port: u16,
    flags: &str,
) -> Result<Node, BenchError> {
    let home = dir.join(port.to_string());
    std::fs::create_dir(&home).context("create a data directory")?;
    let flags = format!("--bind 127.0.0.1 --port {port} --repl-diskless-sync-delay 0 {flags}");
    let words = [program, "--save", ""].into_iter().chain(flags.split_whitespace());
    let command: Vec<_> = words.map(str::to_owned).collect();
    let mut node = Node { server: Server::start(&command, &home)?, port };
    wait_until(&mut node, program, |port| ask(port, &["PING"]).is_ok())?;
    Ok(node)
}

pub(super) fn ask(port: u16, commands: &[&str]) -> Result<String, BenchError> {
    Connection::open(port)?.ask(&Vec::from_iter(commands.iter().map(|&it| it.to_owned())))
}
