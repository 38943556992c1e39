//! Starts a Valkey Cluster in which every primary has two replicas, and writes the initial keys.

use std::net::Ipv4Addr;
use std::path::Path;

use super::redis::{self, APPENDFSYNC_ALWAYS, ask};
use super::{Node, wait_until};
use crate::child::free_ports;
use crate::fault::BenchError;
use crate::resp;
use crate::resp_load::connection::{Connection, Credentials};
use crate::resp_load::{self, Partition, Request};

const SLOTS: usize = 16_384;
/// A primary and its replicas store as many copies as a shard of Quorate.
const COPIES: usize = 3;

pub(crate) struct ValkeyCluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) partitions: Vec<Partition>,
}

pub(crate) fn start(dir: &Path, primaries: usize, keys: u64) -> Result<ValkeyCluster, BenchError> {
    let mut nodes: Vec<Node> = Vec::new();
    let mut meetings = Vec::new();
    for number in 0..primaries * COPIES {
        let [port, bus] = free_ports()?;
        let flags = format!("{APPENDFSYNC_ALWAYS} --cluster-enabled yes --cluster-port {bus}");
        nodes.push(redis::start_one("valkey-server", dir, port, &flags)?);
        ask(port, &[&format!("CLUSTER SET-CONFIG-EPOCH {}", number + 1)])?;
        if number % COPIES == 0 {
            let [first, end] = [0, 1].map(|next| (number / COPIES + next) * SLOTS / primaries);
            ask(port, &[&format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1)])?;
        }
        // Sending CLUSTER MEET for every earlier node is faster than waiting for gossip.
        resp::Connection::open(port)?.ask(&meetings)?;
        meetings.push(format!("CLUSTER MEET 127.0.0.1 {port} {bus}"));
    }
    for shard in nodes.chunks_mut(COPIES) {
        let replicate = format!("CLUSTER REPLICATE {}", ask(shard[0].port, &["CLUSTER MYID"])?);
        for replica in &mut shard[1..] {
            wait_until(replica, "a replica", |port| ask(port, &[&replicate]).is_ok())?;
        }
    }
    // The state is the first line of the reply, which is all that `ask` returns.
    let is_up = |port| ask(port, &["CLUSTER INFO"]).is_ok_and(|line| line == "cluster_state:ok");
    for node in &mut nodes {
        wait_until(node, "Valkey Cluster", is_up)?;
    }
    let partitions = resp_load::runtime()?.block_on(fill(nodes[0].port, keys))?;
    Ok(ValkeyCluster { nodes, partitions })
}

async fn fill(port: u16, keys: u64) -> Result<Vec<Partition>, BenchError> {
    let (credentials, keys) = (Credentials::default(), Vec::from_iter((0..keys).map(resp::key)));
    let mut primary = Connection::open((Ipv4Addr::LOCALHOST, port).into(), &credentials).await?;
    let partitions = resp_load::locate(&mut primary, &keys).await?;
    // Waits for all replicas, because a replica that has not caught up would make the measured
    // writes look too cheap.
    Request::set(Some(COPIES as u32 - 1)).send_to_all(&partitions, &credentials).await?;
    Ok(partitions)
}
